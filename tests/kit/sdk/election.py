"""Helpers that observe contenders and detectors on real ZooKeeper servers."""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import select
import socket
import time
from collections.abc import AsyncIterator, Callable, Iterator
from typing import Any, Final, Self, cast

from kazoo.client import KazooClient
from kazoo.exceptions import NoNodeError

from mesos_py.election import Contender, Standing, parse_contender
from mesos_py.election.zookeeper.candidacy import Candidacy
from mesos_py.election.zookeeper.contender import ZooKeeperContender
from tests.kit.proxy import Proxy
from tests.kit.sdk.candidate import info_of

LIMIT_S: Final = 90.0
_POLL_S: Final = 0.005


async def until(done: Callable[[], object], limit_s: float = LIMIT_S) -> None:
    """Wait like `waiting.until`, without blocking the event loop."""
    end_s = time.monotonic() + limit_s
    while not done():
        assert time.monotonic() < end_s, f"not within {limit_s:g} s"
        await asyncio.sleep(_POLL_S)


@contextlib.contextmanager
def operator_of(hosts: str, credentials: str | None = None) -> Iterator[KazooClient]:
    """Open a ZooKeeper client with which the test can inspect and modify nodes."""
    auth = [("digest", credentials)] if credentials else []
    client = KazooClient(hosts, timeout=30.0, auth_data=auth)
    client.start(LIMIT_S)
    try:
        yield client
    finally:
        client.stop()
        client.close()


def candidates(client: KazooClient, path: str) -> list[dict[str, Any]]:
    """Return the data of the candidates at `path`, the leader first."""

    def read() -> list[dict[str, Any]]:
        children = client.get_children(path)
        names = sorted(name for name in children if name.startswith("json.info_"))
        return [json.loads(client.get(f"{path}/{name}")[0]) for name in names]

    while True:
        try:
            # Servers that were just paused may drop connections again.
            return cast(list[dict[str, Any]], client.retry(read))
        except NoNodeError:
            client.get_children(path)  # raises if the path itself is missing


class WatchedContender:
    """A contender with a record of its standings. Use it in an `async with` block."""

    def __init__(self, contender: Contender, port: int = 5050) -> None:
        self.contender = contender
        self.port = port
        self.standings: list[Standing] = []
        # When each standing was observed.
        self.observed_s: list[float] = []
        self.elected_s: float | None = None
        self._certain_until_s = -math.inf
        self._tasks: list[asyncio.Task[None]] = []

    async def __aenter__(self) -> Self:
        self._tasks = [asyncio.create_task(self._stand()), asyncio.create_task(self._poll())]
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.contender.resign()
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _stand(self) -> None:
        await self.contender.elected(info_of(self.port))
        self.elected_s = time.monotonic()
        async for standing in self.contender.watch():
            self.standings.append(standing)
            self.observed_s.append(time.monotonic())

    async def _poll(self) -> None:
        while True:
            self._note()
            await asyncio.sleep(_POLL_S)

    @property
    def certain_until_s(self) -> float:
        """The latest lease expiry that it has had."""
        self._note()
        return self._certain_until_s

    def _note(self) -> None:
        self._certain_until_s = max(self._certain_until_s, self.contender.certain_until_s())

    @property
    def leads(self) -> bool:
        return bool(self.standings) and self.standings[-1] is Standing.LEADING

    async def wait_for(self, standing: Standing) -> float:
        """Wait until the current standing is `standing`, and return when it was observed."""
        await until(lambda: self.standings[-1:] == [standing] or self._tasks[0].done())
        assert self.standings[-1:] == [standing], self._tasks[0]
        return self.observed_s[-1]

    @property
    def session(self) -> tuple[int, bytes]:
        """The session ID and password, for `expire_session`."""
        candidacy = self._candidacy
        assert candidacy is not None
        client = candidacy._session._client
        return client._session_id, client._session_passwd

    @property
    def lease_s(self) -> float | None:
        """The timeout of its leader lease, or None without a session."""
        candidacy = self._candidacy
        if candidacy is None or candidacy._lease is None:
            return None
        return candidacy._lease.timeout_s

    @property
    def _candidacy(self) -> Candidacy | None:
        return cast(ZooKeeperContender, self.contender)._candidacy


@contextlib.asynccontextmanager
async def contending(
    url: str, timeout_s: float = 10.0, port: int = 5050
) -> AsyncIterator[WatchedContender]:
    async with WatchedContender(parse_contender(url, session_timeout_s=timeout_s), port) as watched:
        yield watched


class ResponseDroppingProxy(Proxy):
    """A proxy that forwards the first request to create a candidate and drops the response."""

    lost = 0

    def _forward(self, source: socket.socket, sink: socket.socket) -> None:
        if not self.lost and any(source is near for near, _ in self._pairs):
            data = source.recv(1 << 16, socket.MSG_PEEK)
            if b"json.info_" in data:
                self.lost += 1
                sink.sendall(data)
                select.select([sink], [], [], LIMIT_S)
                self._break_off()
                return
        super()._forward(source, sink)
