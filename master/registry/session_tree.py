"""The registry's ZooKeeper client, which replaces expired sessions automatically."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from mesos_py.election.zookeeper.session import Link, Session, SessionLost
from mesos_py.election.zookeeper.steps import Step
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import InternalError


class SessionTree:
    """A `Tree` that connects lazily and opens a new session when one expires.

    That is safe because the registry uses no ephemeral nodes. With a password, only its holders can
    read new nodes, and existing nodes at and below `root` are restricted likewise on first use.
    """

    def __init__(self, url: ZooKeeperUrl, timeout_s: float, root: str | None = None) -> None:
        self._unchecked_root = root
        self._url = url
        self._timeout_s = timeout_s
        self._session: Session | None = None
        self._changed = asyncio.Event()
        self._closed = False
        self._expiry: asyncio.TimerHandle | None = None
        self._expired = False

    async def make(self, path: str) -> None:
        await (await self._connected()).make_path(path)

    async def read(self, path: str) -> tuple[bytes, int]:
        return await (await self._connected()).read_versioned(path)

    async def children(self, path: str) -> list[str]:
        return await (await self._connected()).children(path, self._changed.set)

    async def commit(self, steps: Sequence[Step]) -> None:
        await (await self._connected()).commit(steps)

    async def catch_up(self) -> None:
        await (await self._connected()).catch_up("/")

    async def close(self) -> None:
        self._closed = True
        session, self._session = self._session, None
        if session is not None:
            await session.close()

    def _link_changed(self) -> None:
        session = self._session
        if session is not None and session.link is Link.SUSPENDED:
            # Expire the session locally after its timeout. A restored or wiped ZooKeeper server
            # drops clients that have seen a newer transaction ID (zxid), but never reports their
            # sessions as expired. Only a new client can connect.
            loop = asyncio.get_running_loop()
            self._expiry = self._expiry or loop.call_later(session.timeout_s, self._expire)
        elif self._expiry is not None:
            self._expiry.cancel()
            self._expiry, self._expired = None, False
        self._changed.set()

    def _expire(self) -> None:
        self._expired = True
        self._changed.set()

    async def _connected(self) -> Session:
        """Wait for a connected session. Raises the session's error if it ends first."""
        if self._closed:
            raise InternalError("the registry was closed")
        session = self._session
        if session is None or self._expired or isinstance(session.over, SessionLost):
            old, self._expired = session, False
            session = self._session = Session(
                self._url, self._timeout_s, self._link_changed, private=True
            )
            session.open()
            if old is not None:
                await old.close()
        while session.link is not Link.CONNECTED:
            if session.over is not None:
                raise session.over
            if self._expired:
                raise SessionLost("disconnected for longer than the session timeout")
            self._changed.clear()
            await self._changed.wait()
        if self._unchecked_root is not None:
            await session.restrict(self._unchecked_root, recursive=True)
            self._unchecked_root = None
        return session
