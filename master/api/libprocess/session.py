"""The session of one v0 scheduler: a link of the core, and the connection that carries its events.

There are no heartbeats. The scheduler is connected for as long as that connection is open.
"""

from __future__ import annotations

import asyncio
import contextlib
from functools import partial
from typing import Final

from google.protobuf.message import Message

from master.api.http.compat_fields import supports_refinement
from master.api.http.scheduler import run_queued
from master.api.libprocess.callbacks import Connection, Dialer, Peer
from master.api.libprocess.translation import EventTranslator, error_event
from master.api.runtime.link import Link
from master.api.stream_handler import Streams
from mesos_py.errors import Unavailable
from mesos_py.http.stream import MAX_BATCH_BYTES, MAX_BATCH_RECORDS, MAX_STALL_S
from mesos_py.security.caller import Caller
from mesos_py.telemetry import logs
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

log = logs.get("v0")

Call = sched.Call
Event = sched.Event

# Schedulers compare these texts, which are those of Mesos.
REMOVED: Final = "Framework has been removed"
FAILED_OVER: Final = "Framework failed over"
DISCONNECTED: Final = "Framework disconnected"
# Calls arrive on another connection, so the last ones can trail the disconnect.
LINGER_S: Final = 0.1
_MAX_LINGERS: Final = 50


class DriverLink(Link):
    """A link that queues events as libprocess messages."""

    def __init__(
        self, number: int, name: str, queue: Outbox[bytes], to: Peer, translator: EventTranslator
    ) -> None:
        super().__init__(number, name, queue)
        self._to = to
        self.translator = translator
        # Whether the driver needs no ERROR, because it has one or is done with this session.
        self.is_informed = False

    def put(self, event: Message) -> None:
        assert isinstance(event, Event)
        message = self.translator.translate(event)
        if message is None:
            return
        if isinstance(message, Event) and message.type == Event.ERROR:
            if self.is_informed:
                return
            self.is_informed = True
        data = self._to.encode(message)
        self.queue.put(data, len(data))


class Session:
    """One subscription of a driver. The link exists until `run` returns."""

    def __init__(
        self,
        streams: Streams,
        peer: Peer,
        connection: Connection,
        caller: Caller,
        info: pb.FrameworkInfo,
    ) -> None:
        self.streams, self.peer = streams, peer
        self._connection = connection
        self._cluster = streams.schedulers.shell.core.cluster
        translator = EventTranslator(peer.master_pid, self._agent_of, supports_refinement(info))
        make = partial(DriverLink, to=peer, translator=translator)
        self.link = streams.schedulers.links.open_as(make, f"v0:{peer.address}", connection.abort)
        streams.schedulers.attach(self.link, caller, self._revoked)
        self._calls_started = self._calls_finished = 0

    @property
    def framework_id(self) -> str:
        return self.link.translator.framework_id

    @property
    def is_open(self) -> bool:
        return self.link.queue.closed is None

    async def call(self, call: Call) -> None:
        """Pass a call to the core. Raises Unavailable."""
        self._calls_started += 1
        try:
            handle = partial(self.streams.schedulers.handle_call, self.link.number, call)
            if not await run_queued(self.streams, handle):
                self.link.queue.close("a call failed; see the master's log")
        finally:
            self._calls_finished += 1

    def offer_ids(self) -> list[pb.OfferID]:
        """Return the framework's outstanding offers."""
        framework = self._cluster.frameworks.get(self.framework_id)
        return [pb.OfferID(value=each) for each in (framework.offers if framework else ())]

    async def run(self, dialer: Dialer, *, standalone: bool) -> None:
        """Send events until either side ends the session, and tell the driver if it must abort."""
        connection, schedulers = self._connection, self.streams.schedulers
        try:
            try:
                is_intact = await self._serve()
            finally:
                self.link.queue.close("the connection to the scheduler was lost", drain=False)
                schedulers.disconnect(self.link, schedulers.shell.rearm)
            why = self.link.queue.closed
            log.info("v0 scheduler disconnected", framework=self.framework_id, why=why)
            # A driver subscribes again only if ZooKeeper reports a new leader. In all other cases
            # it would wait forever.
            will_return = schedulers.closing_error() is not None and not standalone
            error = None
            if not (self.link.is_informed or will_return):
                is_removed = self.framework_id in self._cluster.completed_frameworks
                error = error_event(REMOVED if is_removed else f"{DISCONNECTED}: {why}")
            if is_intact:
                if error is not None:
                    connection.writer.write(self.peer.encode(error))
                await connection.finish()
            elif error is not None:
                with contextlib.suppress(Unavailable):
                    await dialer.send(self.peer, error)
        finally:
            connection.abort()

    async def _serve(self) -> bool:
        """Wait for the end of the session, and return whether the connection is still usable."""
        sending = asyncio.create_task(self._send())
        watching = asyncio.create_task(self._connection.wait_for_eof())
        try:
            await asyncio.wait({sending, watching}, return_when=asyncio.FIRST_COMPLETED)
            if not watching.done() and sending.result():
                return True
        finally:
            sending.cancel()
            watching.cancel()
            await asyncio.wait({sending, watching})
        for _ in range(_MAX_LINGERS):
            finished = self._calls_finished
            await asyncio.sleep(LINGER_S)
            if finished == self._calls_started:
                break
        return False

    async def _send(self) -> bool:
        """Write the queue until it closes. Return False if the connection failed."""
        writer, lease = self._connection.writer, self.streams.schedulers.shell.lease
        try:
            async for batch in self.link.queue.batches(MAX_BATCH_RECORDS, MAX_BATCH_BYTES):
                if not await lease.wait():
                    break
                writer.write(b"".join(batch))
                async with asyncio.timeout(MAX_STALL_S):
                    await writer.drain()
        except OSError, Unavailable:
            return False
        return True

    def _revoked(self) -> None:
        self.link.queue.close("the secret was changed or removed", drain=False)

    def _agent_of(self, agent_id: str) -> pb.AgentInfo | None:
        agent = self._cluster.agents.get(agent_id)
        return agent.info if agent is not None else None
