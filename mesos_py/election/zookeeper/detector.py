"""The ZooKeeper implementation of `Detector`."""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import AsyncIterator, Iterator
from typing import Final

from mesos_py.base.address import Address, MasterAddress
from mesos_py.election.base import Detector
from mesos_py.election.zookeeper import layout
from mesos_py.election.zookeeper.security import with_identity
from mesos_py.election.zookeeper.session import Link, Session, SessionLost
from mesos_py.election.zookeeper.sockets import CLOSED
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import (
    InvalidValue,
    MasterUnreachable,
    MesosPyError,
    NotFound,
    Unavailable,
)
from mesos_py.telemetry import logs

log = logs.get("election.detector")

_RETRY_S: Final = 1.0


class ZooKeeperDetector(Detector):
    """A detector that watches the candidate nodes in ZooKeeper, connecting on first use.

    After a disconnect, it keeps reporting the last leader for one session timeout.
    """

    def __init__(self, url: ZooKeeperUrl, session_timeout_s: float) -> None:
        self._url = with_identity(url)
        self._timeout_s = session_timeout_s
        self._leader: Address | None = None
        # The node that `_leader` was read from.
        self._node: str | None = None
        # The leader's node and address, which differ after every election. `_node` cannot serve for
        # this, because it is also cleared to force another read of the same node.
        self._term: tuple[str | None, Address | None] = (None, None)
        # The ZooKeeper node of the master that is next in line to lead, and that master's address
        # once it has been read.
        self._next_node: str | None = None
        self._next_address: Address | None = None
        self._watchers: set[asyncio.Event] = set()
        self._detect_task: asyncio.Task[None] | None = None
        self._session: Session | None = None
        self._stale = asyncio.Event()
        self._needs_sync = False
        self._expiry_timer: asyncio.TimerHandle | None = None
        self._logged_skips: set[str] = set()
        # Number of candidate nodes that failed to parse.
        self.unreadable = 0

    async def leader(self) -> Address:
        with self._watching() as changed:
            while self._leader is None:
                changed.clear()
                await changed.wait()
            return self._leader

    async def watch(self) -> AsyncIterator[Address | None]:
        with self._watching() as changed:
            seen: Address | None = None
            while True:
                changed.clear()
                if self._leader != seen:
                    seen = self._leader
                    yield seen
                else:
                    await changed.wait()

    async def candidates(self) -> list[MasterAddress]:
        """Return the addresses of all masters in the election. Raises Unavailable."""
        session, found = self._session, []
        if session is None:
            raise Unavailable("leader detection has not started")
        for name in await session.children(self._url.path, self._stale.set):
            if layout.sequence_of(name) is not None:
                with contextlib.suppress(NotFound, InvalidValue):
                    found.append(layout.decode(await session.read(f"{self._url.path}/{name}")))
        return found

    async def successors(self) -> list[Address]:
        session, node, address = self._session, self._next_node, self._next_address
        if address is None and node is not None and session is not None:
            with contextlib.suppress(NotFound, InvalidValue):
                address = layout.decode(await session.read(f"{self._url.path}/{node}"))
            if node == self._next_node:
                self._next_address = address
        return [] if address is None else [address]

    async def news(self, left: Address) -> None:
        with self._watching() as changed:
            # A restarted master can replace its own node between two reads, so the address alone
            # does not show an election.
            term = self._term
            while self._leader == left and self._term == term:
                changed.clear()
                await changed.wait()
            while self._leader is None:
                changed.clear()
                await changed.wait()

    @contextlib.contextmanager
    def _watching(self) -> Iterator[asyncio.Event]:
        """Provide an event that is set on every leader change, starting detection if necessary."""
        if self._detect_task is None:
            self._detect_task = asyncio.create_task(self._detect())
        changed = asyncio.Event()
        self._watchers.add(changed)
        try:
            yield changed
        finally:
            self._watchers.discard(changed)

    @property
    def problem(self) -> str | None:
        return "; ".join(self._tls_failures().values()) or None

    def _tls_failures(self) -> dict[Address, str]:
        return {} if self._session is None else self._session.tls_failures

    def _rejections(self) -> int:
        # Do not count a closed connection as a TLS rejection, because the server may just be
        # restarting.
        return sum(not each.endswith(CLOSED) for each in self._tls_failures().values())

    async def _leader_unless_rejected(self) -> Address | None:
        """Wait for the leader, or return None once TLS has failed with every server."""
        with self._watching() as changed:
            while self._leader is None and self._rejections() < len(self._url.hosts):
                changed.clear()
                await changed.wait()
            return self._leader

    def hint(self, address: Address) -> None:
        log.debug("ignoring leader hint in favor of zookeeper", hinted=str(address))

    def failed(self, address: Address) -> None:
        if address == self._leader:
            self._needs_sync = True
            self._stale.set()

    async def close(self) -> None:
        task, self._detect_task = self._detect_task, None
        if task is not None:
            task.cancel()
            await asyncio.gather(task, return_exceptions=True)
        self._cancel_expiry()

    # --- Reading ZooKeeper -----------------------------------------------------------------------

    async def _detect(self) -> None:
        """Watch the election indefinitely, opening a new session whenever one ends."""
        while True:
            session = self._session = Session(self._url, self._timeout_s, self._link_changed)
            try:
                session.open()
                await self._follow(session)
            except SessionLost as lost:
                log.info("restarting leader detection with a new session", why=lost.message)
            except MesosPyError as error:
                log.error("cannot detect the leader", why=error.message, again_in_s=_RETRY_S)
                await asyncio.sleep(_RETRY_S)
            except Exception:
                log.exception("leader detection failed", again_in_s=_RETRY_S)
                await asyncio.sleep(_RETRY_S)
            finally:
                await session.close()

    async def _follow(self, session: Session) -> None:
        """Track the leader until the session ends, then raise the cause."""
        loop = asyncio.get_running_loop()
        deadline_s: float | None = None
        # A rebuilt ensemble reuses node names.
        self._node = self._next_address = None
        while True:
            self._stale.clear()
            if session.over is not None:
                raise session.over
            within_s: float | None = None
            if session.link is Link.SUSPENDED:
                # A restored server drops clients that have seen a newer zxid, and never
                # reports their session as expired. Only a new client can connect.
                if deadline_s is None:
                    deadline_s = loop.time() + session.timeout_s
                within_s = deadline_s - loop.time()
                if within_s <= 0:
                    raise SessionLost("disconnected for longer than the session timeout")
            elif session.link is Link.CONNECTED:
                deadline_s = None
                try:
                    await self._read(session)
                    self._cancel_expiry()
                except SessionLost:
                    raise
                except Unavailable as error:
                    log.debug("reading the candidates failed", why=error.message)
                    within_s = _RETRY_S
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(within_s):
                    await self._stale.wait()

    async def _read(self, session: Session) -> None:
        path = self._url.path
        if self._needs_sync:
            self._needs_sync = False
            self._node = None
            with contextlib.suppress(NotFound):
                await session.catch_up(path)
        try:
            names = await session.children(path, self._stale.set)
        except NotFound:
            # No master has created the path yet, so watch for its creation.
            if await session.owner(path, self._stale.set) is not None:
                self._stale.set()
            names = []
        self._log_skipped(names)
        node = layout.leader_of(names)
        next_node = layout.leader_of(name for name in names if name != node)
        if next_node != self._next_node:
            self._next_node, self._next_address = next_node, None
        if node is None:
            self._set_leader(None, None)
        elif node != self._node:
            await self._read_candidate(session, node)

    async def _read_candidate(self, session: Session, node: str) -> None:
        address: Address | None = None
        try:
            address = layout.decode(await session.read(f"{self._url.path}/{node}"))
        except NotFound:
            # The node was deleted after the listing; list again.
            self._stale.set()
            return
        except InvalidValue as error:
            self.unreadable += 1
            log.error("cannot parse the leader's candidate node", node=node, why=str(error))
        self._set_leader(node, address)

    def _log_skipped(self, names: list[str]) -> None:
        for name in names:
            reason = layout.why_skipped(name)
            if reason is not None and reason not in self._logged_skips:
                self._logged_skips.add(reason)
                log.warning(
                    "ignoring non-candidate node", path=self._url.path, node=name, why=reason
                )

    # --- Current leader --------------------------------------------------------------------------

    def _set_leader(self, node: str | None, leader: Address | None) -> None:
        self._node = node
        if (node, leader) == self._term:
            return
        self._term = (node, leader)
        self._leader = leader
        log.info("leader changed", leader=str(leader) if leader is not None else None, node=node)
        for changed in self._watchers:
            changed.set()

    def _link_changed(self) -> None:
        session = self._session
        if session is not None and session.link is not Link.CONNECTED and not self._expiry_timer:
            # The timer runs from the first disconnect; reconnect attempts do not reset it.
            loop = asyncio.get_running_loop()
            self._expiry_timer = loop.call_later(session.timeout_s, self._set_leader, None, None)
        if self._tls_failures():
            for changed in self._watchers:
                changed.set()
        self._stale.set()

    def _cancel_expiry(self) -> None:
        if self._expiry_timer is not None:
            self._expiry_timer.cancel()
            self._expiry_timer = None


def find_leader(url: ZooKeeperUrl, session_timeout_s: float, within_s: float) -> Address:
    """Block until the leader is known and return its address, or raise MasterUnreachable.

    The lookup runs in its own thread, so it also works when the caller has an event loop.
    """
    found: Address | None = None
    detector = ZooKeeperDetector(url, session_timeout_s)

    async def detect() -> None:
        nonlocal found
        try:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(within_s):
                    found = await detector._leader_unless_rejected()
        finally:
            await detector.close()

    thread = threading.Thread(target=asyncio.run, args=(detect(),), daemon=True)
    thread.start()
    # Limit the wait. Closing a session with a hung server takes seconds, and can finish in the
    # background.
    thread.join(max(0.0, within_s) + 0.25)
    if found is None:
        reason = detector.problem or f"no leading master found within {within_s:.1f} s"
        if not url.tls and detector._session is not None and not detector._session.session_id:
            reason += "; no ZooKeeper server responded (a TLS port needs zk+tls://)"
        raise MasterUnreachable(f"{url}: {reason}")
    return found
