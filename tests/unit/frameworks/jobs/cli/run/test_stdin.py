"""Stdin forwarding, with the client, the agent's service and the relay's socket in one process."""

import asyncio
import copy
import os
import random
from functools import partial

import pytest

from agent.api.access.logins import Logins
from agent.api.stdin import InputService
from agent.containers.stdin import StdinSockets
from agent.core.state.records import SandboxLocation
from agent.os_level.stdin_socket import StdinServer
from frameworks.jobs.cli.run import stdin
from frameworks.jobs.cli.run.stdin_buffer import StdinBuffer
from frameworks.jobs.cli.run.terminals import has_data
from mesos_py.errors import Forbidden, InvalidValue, NotLeader
from mesos_py.v1.transfer_pb2 import InputRequest

KEEP = 300_000


class World:
    """A run's tasks, and an agent whose replies are replaced by `error()` if that is set."""

    instances = 2
    agent_of = str

    def __init__(self, directory):
        self.sockets = StdinSockets(str(directory))
        self.sockets.prepare()
        self.service = InputService(self.find, [self.sockets], print, Logins())
        self.servers, self.failures, self.error = {}, {}, lambda: None
        self.fed = []
        self.stdin, self.producer = os.pipe()
        self.forwarder = stdin.StdinForwarder(
            self, self.write, self.fail, self.fed.append, is_session=False, fd=self.stdin
        )

    def fail(self, task_id, index, reason):
        self.failures[task_id] = reason

    def is_live(self, task_id):
        return task_id in self.servers

    def find(self, key):
        return SandboxLocation((key[1],), True, not self.is_live(key[1]), user="ann")

    async def write(self, request):
        response = await self.service.write(copy.copy(request))
        if error := self.error():
            raise error
        return response

    def start(self, task_id, index=0):
        server = self.servers[task_id] = StdinServer(self.sockets.reserve(task_id))
        asyncio.get_running_loop().add_reader(server.fileno(), server.serve)
        self.forwarder.forward("F", task_id, index)
        return os.fdopen(server.open_pipe(), "rb")

    async def consume(self, task_id, size=-1, index=0):
        with self.start(task_id, index) as file:
            return await asyncio.to_thread(file.read, size)

    async def produce(self, data):
        with os.fdopen(self.producer, "wb") as file:
            await asyncio.to_thread(lambda: (file.write(data), file.flush()))


@pytest.fixture
async def world(tmp_path, monkeypatch):
    monkeypatch.setattr(stdin, "RETRY_S", 0)
    monkeypatch.setattr(stdin, "StdinBuffer", partial(StdinBuffer, keep_bytes=KEEP))
    yield (made := World(tmp_path))
    await made.forwarder.close()
    os.close(made.stdin)
    for server in made.servers.values():
        asyncio.get_running_loop().remove_reader(server.fileno())
        server._listener.close()
        if server.fd >= 0:
            os.close(server.fd)


@pytest.mark.parametrize("seed", range(4))
async def test_lost_replies_neither_drop_nor_repeat_input(world, seed):
    rng = random.Random(seed)
    data = rng.randbytes(rng.randrange(KEEP, 6 * KEEP))
    world.error = lambda: NotLeader(None) if rng.random() < 0.4 else None
    readers = world.consume("a"), world.consume("b"), world.consume("head", 5)
    assert await asyncio.gather(*readers, world.produce(data)) == [data, data, data[:5], None]
    assert not world.failures


async def test_retry_gets_the_input_from_its_start(world):
    await world.produce(b"data")
    assert [await world.consume(each) for each in ("first", "retry")] == [b"data"] * 2


async def test_retry_after_the_input_was_discarded_fails_without_an_eof(world):
    await asyncio.gather(world.consume("first"), world.produce(bytes(KEEP + 1)))
    with world.start("retry"):
        await world.forwarder.finish()
    assert "it started after more than" in world.failures["retry"]
    assert world.servers["retry"].fd >= 0


async def test_refused_input_fails_the_run_even_if_the_task_has_already_finished(world):
    await world.produce(b"data")
    world.error = lambda: Forbidden("may not write")
    world.forwarder.forward("F", "t", 0)
    await world.forwarder.finish()
    assert world.failures == {"t": "may not write"}
    assert (world.forwarder.incomplete, world.fed) == (True, [])


async def test_input_counts_as_sent_once_every_index_has_had_all_of_it(world):
    await world.produce(b"data")
    for task_id, index, expected in (("first", 0, False), ("retry", 0, False), ("last", 1, True)):
        await world.consume(task_id, index=index)
        await world.forwarder.finish()
        assert (world.fed[-1], world.forwarder.has_sent_all) == (task_id, expected)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"only_users": ["bob"]}, Forbidden),
        ({"offset": 9}, InvalidValue),
        ({"rows": 1 << 16}, InvalidValue),
    ],
)
async def test_agent_refuses_input_of_another_user_or_with_bad_fields(world, fields, error):
    with world.start("t") as file:
        with pytest.raises(error):
            await world.service.write(InputRequest(task_id="t", data=b"bad", **fields))
        await world.produce(b"good")
        assert await asyncio.to_thread(file.read) == b"good"


async def test_unread_data_is_detected_without_consuming_it(world):
    assert not has_data(world.stdin)
    await world.produce(b"x")
    assert has_data(world.stdin)
    assert os.read(world.stdin, 9) == b"x"
    assert not has_data(world.stdin)
