"""The channel between srun and a step in another job."""

import asyncio
import random

import pytest

from frameworks.slurm.node.link import Link
from tests.kit.seeds import seeds


class End:
    """One end of a connection that breaks after it has delivered some messages."""

    def __init__(self, inbox, outbox, messages):
        self._inbox, self._outbox, self._left = inbox, outbox, messages

    def post(self, kind, value):
        self._outbox.put_nowait((kind, value))

    async def receive(self):
        self._left -= 1
        if self._left < 0 or (message := await self._inbox.get()) is None:
            raise ConnectionError
        return message

    def close(self):
        self._outbox.put_nowait(None)


@pytest.mark.parametrize("seed", seeds(10))
async def test_messages_arrive_once_and_in_order_over_breaking_connections(seed):
    rng, a, b = random.Random(seed), Link(), Link()
    messages = [("data", number) for number in range(200)]

    async def reconnect():
        while True:
            x, y = asyncio.Queue(), asyncio.Queue()
            ends = End(x, y, rng.randrange(40)), End(y, x, rng.randrange(40))
            await asyncio.gather(a.use(ends[0]), b.use(ends[1]))

    async def send(link):
        for each in messages:
            await link.send(*each)

    async def receive(link):
        return [await link.receive() for _ in messages]

    connecting = asyncio.create_task(reconnect())
    found = await asyncio.gather(receive(a), receive(b), send(a), send(b))
    connecting.cancel()
    await asyncio.wait([connecting])
    assert found[:2] == [messages, messages]
