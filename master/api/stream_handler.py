"""Transport-independent handling of scheduler and agent streams.

`master.api.grpc_streams` (grpcio) and `master.api.http2.handlers` (built-in server) move the bytes.
This module decides what reaches the core, and how a stream ends.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from master.api.runtime.link import Link
from master.api.runtime.links import Links
from master.api.runtime.shell import Shell
from master.api.runtime.throttle import Throttle
from mesos_py.base.clock import Now
from mesos_py.errors import MesosPyError, NotLeader
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard
from mesos_py.telemetry import logs
from mesos_py.v1 import agent_pb2, scheduler_pb2

log = logs.get("master.streams")

type OnCall = Callable[[int, Any, Now], None]
type OnEnd = Callable[[int, Now], None]


class StreamHandler:
    """The transport-independent handler for one kind of stream: scheduler or agent."""

    def __init__(
        self,
        name: str,
        shell: Shell,
        links: Links,
        on_call: OnCall,
        on_end: OnEnd,
        parse: Callable[[bytes], Any],
        guard: Guard,
    ) -> None:
        self._guard = guard
        # By link: the function that stops watching the peer's credentials.
        self._untrack: dict[int, Callable[[], None]] = {}
        self.name = name
        self.shell = shell
        self.links = links
        # Decodes a serialized batch of calls.
        self.parse = parse
        self.on_call = on_call
        self._on_end = on_end
        # Serialized fields appended to each outgoing batch.
        self.tail = b""
        self._on_call_step = f"{name} call"
        self._on_end_step = f"{name} disconnect"

    def attach(self, link: Link, caller: Caller, cut: Callable[[], object] | None = None) -> None:
        """Tell the core who is on a new link. `cut` is called if the login is revoked."""
        self.shell.core.link_opened(link.number, caller)
        if cut is not None:
            self._untrack[link.number] = self._guard.track(caller, lambda _: cut())

    def handle_batch(self, link: Link, batch: Any, rearm: Callable[[], None]) -> bool:
        """Pass a batch of calls to the core, or close the link and return False.

        `rearm` is `Shell.rearm` or `Shell.rearm_soon`, whichever suits the transport.
        """
        shell = self.shell
        if not shell.lease.is_valid():
            # The lease expired while the batch was queued. The peer sees a lost connection.
            link.queue.close("this master cannot confirm its leadership")
            return False
        succeeded = self._run_calls(link, batch)
        rearm()
        return succeeded

    def handle_message(self, link: Link, message: bytes) -> None:
        """Decode a batch and pass it to the core. The caller must have just checked the lease."""
        try:
            batch = self.parse(message)
        except Exception:
            self.handle_read_error(link)
        else:
            self._run_calls(link, batch)
            self.shell.rearm_soon()

    def _run_calls(self, link: Link, batch: Any) -> bool:
        on_call, number, now = self.on_call, link.number, self.shell.now()
        # This is `Shell.guarded`, inlined. Slicing a repeated field is faster than iterating.
        try:
            for call in batch.calls[:]:
                on_call(number, call, now)
        except Exception:
            self.shell.report_failure(self._on_call_step)
            link.queue.close("a call failed; see the master's log")
            return False
        return True

    def handle_call(self, link: int, call: Any) -> bool:
        """Pass a single call to the core. Return False if it raised."""
        return self.shell.guarded(self._on_call_step, self.on_call, link, call, self.shell.now())

    def handle_eof(self, link: Link) -> None:
        """Close a link whose peer has stopped sending, discarding its queued events."""
        link.queue.close("the peer ended the stream", drain=False)

    def handle_read_error(self, link: Link) -> None:
        """Close a link after a malformed message or an abrupt disconnect."""
        log.warning("stream broken", link=link.number, peer=link.peer, kind=self.name)
        self.handle_eof(link)

    def closing_error(self) -> MesosPyError | None:
        """Return the error to finish streams with, or None while the term continues."""
        if self.links.ended is None and self.shell.lease.ended.is_set():
            return NotLeader(None)
        return self.links.ended

    def disconnect(self, link: Link, rearm: Callable[[], None]) -> None:
        """Remove a finished stream's link and notify the core."""
        self.links.forget(link)
        if (untrack := self._untrack.pop(link.number, None)) is not None:
            untrack()
        self.report_end(link.number, rearm)

    def report_end(self, link: int, rearm: Callable[[], None]) -> None:
        """Tell the master's core that a scheduler or agent stream has closed."""
        shell = self.shell
        # The core must not run after the term has ended.
        if not shell.lease.ended.is_set():
            shell.guarded(self._on_end_step, self._on_end, link, shell.now())
            rearm()


class Streams:
    """The scheduler and agent stream handlers of one leader term."""

    def __init__(
        self, shell: Shell, links: Links, epoch: int, guard: Guard, throttle: Throttle | None = None
    ) -> None:
        core = shell.core
        self.throttle = throttle
        self.schedulers = StreamHandler(
            "framework",
            shell,
            links,
            core.framework_call if throttle is None else throttle.on_call,
            core.framework_disconnected if throttle is None else throttle.on_end,
            scheduler_pb2.Calls.FromString,
            guard,
        )
        self.agents = StreamHandler(
            "agent",
            shell,
            links,
            core.agent_call,
            core.agent_disconnected,
            agent_pb2.Calls.FromString,
            guard,
        )
        self.set_epoch(epoch)

    def set_epoch(self, epoch: int) -> None:
        """Set the leader epoch that is attached to every batch sent to agents."""
        self.agents.tail = agent_pb2.Events(epoch=epoch).SerializeToString()
