"""A channel that outlives its connections, so that a step survives a restart of a daemon."""

from __future__ import annotations

import asyncio
from collections import deque
from typing import Any

from frameworks.slurm.node.channel import Channel

# How long both ends of a step wait for a new connection before they give up.
OUTAGE_S = 900
HEARTBEAT_S = 20
# The number of messages that may be on their way. Each has up to 64 KB of data.
_WINDOW = 16


class Link:
    """One end of the channel.

    Messages are numbered. The sender keeps each message until the receiver has confirmed it, and
    sends the unconfirmed messages again on every new connection.
    """

    def __init__(self) -> None:
        self.channel: Channel | None = None
        self.has_heard = False
        self._kinds: set[str] = set()
        self._sent = self._arrived = self._taken = 0
        self._unconfirmed: deque[tuple[int, str, object]] = deque()
        self._inbox: asyncio.Queue[tuple[str, Any]] = asyncio.Queue()
        self._confirmed = asyncio.Event()

    def post(self, kind: str, value: object = None) -> None:
        """Queue a small message."""
        self._sent += 1
        self._unconfirmed.append((self._sent, kind, value))
        self._write("message", self._unconfirmed[-1])

    async def send(self, kind: str, value: object = None) -> None:
        """Send a message, and wait if the receiver has fallen behind."""
        self.post(kind, value)
        while len(self._unconfirmed) > _WINDOW:
            self._confirmed.clear()
            await self._confirmed.wait()

    async def receive(self) -> tuple[str, Any]:
        """Return the kind and value of the next message."""
        message = await self._inbox.get()
        self._taken += 1
        self._write("taken", self._taken)
        return message

    def has_arrived(self, kind: str) -> bool:
        """Return whether a message of this kind has arrived, even if it is still unread."""
        return kind in self._kinds

    async def use(self, channel: Channel, silence_s: float | None = None) -> None:
        """Carry the messages over a connection until it breaks, is replaced or falls silent."""
        if self.channel is not None:
            self.channel.close()
        self.channel, self.has_heard = channel, False
        for message in self._unconfirmed:
            self._write("message", message)
        beating = asyncio.create_task(self._beat())
        try:
            while True:
                async with asyncio.timeout(silence_s):
                    self._handle(*await channel.receive())
        except OSError:
            pass
        finally:
            beating.cancel()
            channel.close()
            if self.channel is channel:
                self.channel = None

    def _handle(self, kind: str, value: Any) -> None:
        self.has_heard = True
        if kind == "taken":
            while self._unconfirmed and self._unconfirmed[0][0] <= value:
                self._unconfirmed.popleft()
            self._confirmed.set()
        elif value[0] == self._arrived + 1:
            self._arrived += 1
            self._kinds.add(value[1])
            self._inbox.put_nowait((value[1], value[2]))

    def _write(self, kind: str, value: object) -> None:
        if self.channel is not None:
            self.channel.post(kind, value)

    async def _beat(self) -> None:
        while True:
            self._write("taken", self._taken)
            await asyncio.sleep(HEARTBEAT_S)
