"""The handler of v0 scheduler messages. A driver's PID takes the place of the v1 stream ID."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import itertools
import time
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass
from typing import Final

from master.api.libprocess import translation
from master.api.libprocess.callbacks import Dialer, Network, Peer, callback_address
from master.api.libprocess.logins import MECHANISM, Logins
from master.api.libprocess.session import DISCONNECTED, FAILED_OVER, REMOVED, Session
from master.api.libprocess.translation import CALL, INTERNAL, error_event
from master.api.server import LeaderState
from master.api.stream_handler import Streams
from master.core.state.cluster import Cluster
from mesos_py.base.address import Address
from mesos_py.errors import InvalidValue, MesosPyError, Refused, Unauthenticated, Unavailable
from mesos_py.http import binary
from mesos_py.http.libprocess.framing import Pid, parse_pid
from mesos_py.http.libprocess.receiver import Message
from mesos_py.security.guard import Guard
from mesos_py.telemetry import logs
from mesos_py.v1 import libprocess_pb2 as v0
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

log = logs.get("v0")

Call = sched.Call
Event = sched.Event
type Handler = Callable[[Streams, Peer, bytes], Awaitable[None]]

# Time for sessions to deliver their last message at shutdown.
_CLOSE_S: Final = 0.5
_FIRST_MESSAGES: Final = ("RegisterFrameworkMessage", "ReregisterFrameworkMessage")


@dataclass(frozen=True, slots=True)
class Settings:
    """The master's settings that concern v0 schedulers."""

    callback_networks: tuple[Network, ...] = ()
    # Whether the master runs without ZooKeeper.
    standalone: bool = True
    max_sessions: int = 10_000
    silence_s: float = 0.0


class DriverApi:
    """The v0 scheduler protocol, on leaders and standbys alike. Use from a single event loop."""

    def __init__(self, leader_state: LeaderState, guard: Guard, settings: Settings) -> None:
        self._leader_state, self._guard, self._settings = leader_state, guard, settings
        self._logins = Logins(guard)
        self._dialer = Dialer(settings.silence_s)
        self._sessions: dict[Pid, Session] = {}
        self._subscribing: set[Pid] = set()
        self._tasks: set[asyncio.Task[None]] = set()
        self._attempts = itertools.count(1)
        self._handlers: dict[str, Handler] = {
            CALL: self._on_call,
            INTERNAL + "FrameworkToExecutorMessage": self._on_executor_message,
            INTERNAL + "DeactivateFrameworkMessage": self._on_deactivate,
            INTERNAL + "AuthenticateMessage": self._on_authenticate,
            INTERNAL + "AuthenticationStartMessage": self._on_authentication_start,
            INTERNAL + "AuthenticationStepMessage": self._on_authentication_step,
        }

    async def handle(self, message: Message) -> None:
        """Handle one message. Raises MesosPyError if it is rejected."""
        handler = self._handlers.get(message.type)
        if handler is None:
            raise InvalidValue("type", message.type, _why_unsupported(message.type))
        try:
            streams = await self._leader_state.wait_for_streams()
        except MesosPyError:
            # The protocol has no redirect, and an ERROR would abort a driver that is about to
            # learn the new leader from ZooKeeper.
            raise Unavailable(
                "this master is not the leader; v0 schedulers find the leader with a zk:// URL"
            ) from None
        master_pid = _master_pid(_cluster(streams).info, message.local)
        peer = self._peer(message.sender, message.source_ip, master_pid)
        if (tls := self._guard.tls) and not tls.allows_plaintext(
            peer.address.host, message.local.host
        ):
            raise Refused(f"--tls-allow-plaintext does not allow connecting to {peer.address}")
        await handler(streams, peer, message.body)

    def is_trusted(self, pid: Pid, source_ip: str) -> bool:
        """Return whether a sender has authenticated, or authentication is optional."""
        session = self._sessions.get(pid)
        if session is not None and session.peer.source_ip == source_ip:
            return True
        return self._logins.is_complete(pid, source_ip, time.monotonic())

    async def close(self) -> None:
        """End all sessions. Call after the term has ended."""
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=_CLOSE_S)
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _peer(self, pid: Pid, source_ip: str, master_pid: str) -> Peer:
        """Describe an actor. Raises Refused if its session came from another address."""
        session = self._sessions.get(pid)
        if session is not None and session.peer.source_ip != source_ip:
            raise Refused(f"the session of the scheduler at {pid.address} is from another address")
        address = callback_address(pid, source_ip, self._settings.callback_networks)
        return Peer(pid, source_ip, address, master_pid)

    async def _abort(self, peer: Peer, error: MesosPyError) -> MesosPyError:
        """Pass an error to the scheduler's `error` callback, and return it."""
        with contextlib.suppress(Unavailable):
            await self._dialer.send(peer, error_event(error.message))
        return error

    # --- Calls -----------------------------------------------------------------------------------

    async def _on_call(self, streams: Streams, peer: Peer, body: bytes) -> None:
        call, force = translation.parse_call(body)
        if call.type == Call.SUBSCRIBE:
            # The driver repeats SUBSCRIBE until it is answered, possibly on other connections.
            if peer.pid not in self._subscribing:
                with self._subscription_of(peer.pid):
                    await self._subscribe(streams, peer, call, force)
            return
        session = await self._require_session(streams, peer, call.framework_id.value)
        if call.type == Call.TEARDOWN:
            session.link.is_informed = True
        await session.call(call)

    async def _on_executor_message(self, streams: Streams, peer: Peer, body: bytes) -> None:
        call = translation.parse_executor_message(body)
        session = await self._require_session(streams, peer, call.framework_id.value)
        await session.call(call)

    async def _on_deactivate(self, streams: Streams, peer: Peer, body: bytes) -> None:
        """Stop offers to an aborted driver. It stays connected, because TEARDOWN may follow."""
        framework_id = binary.loads(v0.DeactivateFrameworkMessage, body).framework_id
        session = self._open_session(streams, peer)
        # A driver also sends this after an ERROR, such as when it has been replaced.
        if session is None or session.framework_id != framework_id.value:
            return
        await session.call(Call(type=Call.SUPPRESS, framework_id=framework_id))
        if offer_ids := session.offer_ids():
            decline = Call.Decline(offer_ids=offer_ids, filters=pb.Filters(refuse_seconds=0))
            await session.call(Call(type=Call.DECLINE, framework_id=framework_id, decline=decline))

    def _open_session(self, streams: Streams, peer: Peer) -> Session | None:
        session = self._sessions.get(peer.pid)
        is_open = session is not None and session.is_open and session.streams is streams
        return session if is_open else None

    async def _require_session(self, streams: Streams, peer: Peer, framework_id: str) -> Session:
        session = self._open_session(streams, peer)
        if session is not None:
            if session.framework_id != framework_id:
                reason = f"this scheduler belongs to {session.framework_id}"
                raise InvalidValue("framework_id", framework_id, reason)
            return session
        cluster = _cluster(streams)
        if framework_id in cluster.completed_frameworks:
            raise await self._abort(peer, Refused(REMOVED))
        known = cluster.frameworks.get(framework_id)
        if not self._settings.standalone and (known is None or known.recovered):
            # The driver has yet to notice the new term, and will then subscribe.
            raise Unavailable(f"framework {framework_id} has not subscribed to this leader")
        reason = "restart the scheduler with its framework ID"
        raise await self._abort(peer, Refused(f"{DISCONNECTED}: {reason}"))

    # --- Subscription ----------------------------------------------------------------------------

    @contextlib.contextmanager
    def _subscription_of(self, pid: Pid) -> Iterator[None]:
        self._subscribing.add(pid)
        try:
            yield
        finally:
            self._subscribing.discard(pid)

    async def _subscribe(self, streams: Streams, peer: Peer, call: Call, force: bool) -> None:
        framework_id = call.framework_id.value
        old = self._open_session(streams, peer)
        if old is not None and framework_id not in ("", old.framework_id):
            reason = f"this scheduler belongs to {old.framework_id}"
            raise InvalidValue("framework_id", framework_id, reason)
        if old is not None and (force or not framework_id):
            # Only a driver that has not seen SUBSCRIBED yet sends this.
            _repeat_subscribed(old)
            return
        try:
            caller = self._logins.caller(peer, time.monotonic())
        except Unauthenticated as error:
            raise await self._abort(peer, error) from None
        known = _cluster(streams).frameworks.get(framework_id)
        is_taken = known and not known.recovered and known.stream_attempt.instance != str(peer.pid)
        if is_taken and not force:
            raise await self._abort(peer, Refused(FAILED_OVER))
        if len(self._tasks) >= self._settings.max_sessions:
            raise Unavailable(f"{len(self._tasks)} v0 schedulers reach --http-max-connections")
        # Connect first, so that an unreachable driver changes nothing.
        connection = await self._dialer.connect(peer)
        session = Session(streams, peer, connection, caller, call.subscribe.framework_info)
        self._start(session)
        call.subscribe.instance, call.subscribe.attempt = str(peer.pid), next(self._attempts)
        try:
            await (session.call(call) if old is None else _resubscribe(old, session, call))
        except Unavailable as error:
            session.link.is_informed = True  # The driver retries.
            session.link.queue.close(error.message)
            raise
        if session.framework_id:
            write = log.info if self._guard.tls is None else log.warning
            write(
                "v0 scheduler subscribed, without encryption",
                framework=session.framework_id,
                address=str(peer.address),
                master_pid=peer.master_pid,
            )

    def _start(self, session: Session) -> None:
        pid = session.peer.pid

        def finished(task: asyncio.Task[None]) -> None:
            self._tasks.discard(task)
            if self._sessions.get(pid) is session:
                del self._sessions[pid]
            if not task.cancelled() and task.exception() is not None:
                log.error("v0 session failed", error=task.exception())

        self._sessions[pid] = session
        task = asyncio.create_task(session.run(self._dialer, standalone=self._settings.standalone))
        self._tasks.add(task)
        task.add_done_callback(finished)

    # --- Authentication --------------------------------------------------------------------------

    async def _on_authenticate(self, _: Streams, peer: Peer, body: bytes) -> None:
        pid = parse_pid("pid", binary.loads(v0.AuthenticateMessage, body).pid)
        if pid.address != peer.pid.address:
            raise InvalidValue("pid", str(pid), f"must be at the sender's {peer.pid.address}")
        scheduler = self._peer(pid, peer.source_ip, peer.master_pid)
        try:
            self._logins.begin(peer, pid, time.monotonic())
        except Unauthenticated as error:
            raise await self._abort(scheduler, error) from None
        await self._dialer.send(peer, v0.AuthenticationMechanismsMessage(mechanisms=[MECHANISM]))

    async def _on_authentication_start(self, _: Streams, peer: Peer, body: bytes) -> None:
        mechanism = binary.loads(v0.AuthenticationStartMessage, body).mechanism
        challenge = self._logins.challenge(peer, mechanism, time.monotonic())
        await self._dialer.send(peer, v0.AuthenticationStepMessage(data=challenge))

    async def _on_authentication_step(self, _: Streams, peer: Peer, body: bytes) -> None:
        response = binary.loads(v0.AuthenticationStepMessage, body).data
        try:
            self._logins.verify(peer, response, time.monotonic())
        except Unauthenticated:
            await self._dialer.send(peer, v0.AuthenticationFailedMessage())
            raise
        await self._dialer.send(peer, v0.AuthenticationCompletedMessage())


def _cluster(streams: Streams) -> Cluster:
    return streams.schedulers.shell.core.cluster


def _master_pid(info: pb.MasterInfo, local: Address) -> str:
    """Return the advertised PID, or the one that the driver used if that is a wildcard."""
    if ipaddress.ip_address(info.address.ip).is_unspecified:
        return f"master@{Address(local.host, info.port)}"
    return info.pid


def _repeat_subscribed(session: Session) -> None:
    subscribed = Event.Subscribed(
        framework_id=pb.FrameworkID(value=session.framework_id),
        master_info=_cluster(session.streams).info,
    )
    session.link.put(Event(type=Event.SUBSCRIBED, subscribed=subscribed))


async def _resubscribe(old: Session, new: Session, call: Call) -> None:
    """Replace the session of a driver that detected this master again and may have lost events."""
    offer_ids = old.offer_ids()
    old.link.is_informed = True
    try:
        await new.call(call)
    finally:
        old.link.queue.close("the scheduler subscribed again", drain=False)
    # The core drops them silently, as for a new scheduler, but this one still holds them.
    for each in offer_ids:
        new.link.put(Event(type=Event.RESCIND, rescind=Event.Rescind(offer_id=each)))


def _why_unsupported(message_type: str) -> str:
    name = message_type.removeprefix(INTERNAL)
    if name in _FIRST_MESSAGES:
        return f"is from a driver that is too old; only drivers that send {CALL} are supported"
    if name.endswith("SlaveMessage"):
        return "is from an Apache Mesos agent, which cannot join; run `mesos-py agent` instead"
    return "is not a supported v0 message"
