"""Warden support for command probes and nested containers.

A probe starts like a container's main process, but has its own session and id, so it does not delay
the container's exit. The warden reports its wait status and the tail of its output.

A nested container starts in the same way. Its output is not captured, and its root container's exit
is reported only after it has exited too.

The warden imports this module, so it may only depend on the standard library.
"""

from __future__ import annotations

import os
import selectors
import time
from typing import Final, cast

from agent.os_level.spawn import Spawner, StartRequest

# Size of the reported output tail, and the output limit at which a probe is killed.
_TAIL_BYTES: Final = 1024
LIMIT_BYTES: Final = 1024 * 1024


class Probe:
    """A running probe or nested container."""

    __slots__ = (
        *("container_id", "deadline_s", "id", "output", "pipe", "kill_reason", "nested", "written"),
    )

    def __init__(
        self,
        id: str,
        container_id: str,
        pipe: int,
        deadline_s: float | None,
        *,
        nested: bool = False,
    ) -> None:
        """Create the record. `nested` marks a nested container."""
        self.nested = nested
        self.id = id
        self.container_id = container_id
        self.pipe = pipe
        self.deadline_s = deadline_s
        self.output = bytearray()
        self.written = 0
        self.kill_reason = ""


class Probes:
    """The warden's running probes. The caller is responsible for killing and reaping them."""

    def __init__(self, spawner: Spawner, selector: selectors.BaseSelector) -> None:
        self._spawner = spawner
        self._selector = selector
        self._probes: dict[str, Probe] = {}
        # Start requests of containers that have command checks.
        self._bases: dict[str, StartRequest] = {}
        # A second write end of each session's stdin. Without it, the agent's death would look like
        # the end of the input, and the command could act on a part of it before it is killed.
        self._inputs: dict[str, int] = {}

    def remember(self, request: StartRequest) -> None:
        """Save a started container's request if probes will need it."""
        if request.get("probed"):
            self._bases[request["id"]] = request

    def forget(self, container_id: str) -> list[str]:
        """Drop an exited container and return the ids of its probes, which must be killed."""
        self._bases.pop(container_id, None)
        return [p.id for p in self._probes.values() if p.container_id == container_id]

    def all(self) -> list[str]:
        return list(self._probes)

    def __contains__(self, probe_id: str) -> bool:
        return probe_id in self._probes

    def start(self, request: StartRequest, container_id: str, limit_s: float) -> int:
        """Start a probe and return its pid. A `limit_s` of 0 disables the timeout.

        StartError means that the probe failed. Any other exception is inconclusive.
        """
        if not request["sandbox"]:
            # A restarted agent no longer has the container's start request.
            base = self._bases.get(container_id)
            if base is None:
                raise LookupError("the container's start request is not known")
            own = {"id": request["id"], "exe": request["exe"], "argv": request["argv"]}
            request = cast(StartRequest, {**base, **own, "env": {**base["env"], **request["env"]}})
        reading, writing = os.pipe2(os.O_CLOEXEC | os.O_NONBLOCK)
        try:
            # Programs expect blocking output.
            os.set_blocking(writing, True)
            pid = self._spawner.start(request, (self._spawner.null, writing, writing), joins=True)
        except BaseException:
            os.close(reading)
            raise
        finally:
            os.close(writing)
        deadline_s = time.monotonic() + limit_s if limit_s else None
        probe = Probe(request["id"], container_id, reading, deadline_s)
        self._probes[probe.id] = probe
        self._selector.register(reading, selectors.EVENT_READ, lambda _: self.read(probe))
        return pid

    def start_nested(
        self, request: StartRequest, container_id: str, stdio: list[str] | None
    ) -> int:
        """Start a nested container, without a timeout, and return its pid.

        `stdio` lists the paths of its standard streams. If None, output goes to its sandbox.
        """
        opened: list[int] = []
        terminal = request.get("terminal")
        modes = (os.O_RDWR,) * 3 if terminal else (os.O_RDONLY, os.O_WRONLY, os.O_WRONLY)
        try:
            for path, mode in zip(stdio or (), modes, strict=False):
                # Do not block if the other end has been closed.
                fd = os.open(path, mode | os.O_NONBLOCK | os.O_NOCTTY | os.O_CLOEXEC)
                opened.append(fd)
                os.set_blocking(fd, True)
            if stdio and request.get("holds_input"):
                opened.append(os.open(stdio[0], os.O_WRONLY | os.O_NONBLOCK | os.O_CLOEXEC))
            given = (opened[0], opened[1], opened[2]) if opened else None
            pid = self._spawner.start(request, given, joins=True)
            if len(opened) > len(modes):
                self._inputs[request["id"]] = opened.pop()
        finally:
            for fd in opened:
                os.close(fd)
        self._probes[request["id"]] = Probe(request["id"], container_id, -1, None, nested=True)
        return pid

    def end_input(self, nested_id: str) -> None:
        """Stop holding a nested container's stdin open."""
        if (fd := self._inputs.pop(nested_id, None)) is not None:
            os.close(fd)

    def has_nested(self, container_id: str) -> bool:
        """Return whether the container has running nested containers."""
        return any(p.nested and p.container_id == container_id for p in self._probes.values())

    def container_of(self, probe_id: str) -> str:
        return self._probes[probe_id].container_id

    def read(self, probe: Probe) -> None:
        """Read available output, and schedule a kill if the probe exceeds LIMIT_BYTES."""
        if probe.pipe < 0:
            return
        try:
            piece = os.read(probe.pipe, 65536)
        except BlockingIOError:
            return
        probe.output += piece
        probe.written += len(piece)
        del probe.output[:-_TAIL_BYTES]
        if not piece:
            self._close(probe)
        elif probe.written > LIMIT_BYTES:
            self._close(probe)
            probe.kill_reason = f"it wrote more than {LIMIT_BYTES >> 20} MiB"
            probe.deadline_s = 0.0

    def overdue(self) -> list[str]:
        """Return the ids of probes to kill now. Each id is returned only once."""
        if not self._probes:
            return []
        now_s = time.monotonic()
        found = []
        for probe in self._probes.values():
            if probe.deadline_s is not None and probe.deadline_s <= now_s:
                probe.deadline_s = None
                probe.kill_reason = probe.kill_reason or "it timed out"
                found.append(probe.id)
        return found

    def pause_s(self) -> float | None:
        """Return the seconds until the next probe deadline, or None if there is none."""
        deadlines = [p.deadline_s for p in self._probes.values() if p.deadline_s is not None]
        return max(0.0, min(deadlines) - time.monotonic()) if deadlines else None

    def ended(self, probe_id: str) -> tuple[str, str]:
        """Remove an exited probe. Return its output tail and kill reason ("" if not killed)."""
        probe = self._probes.pop(probe_id)
        self.end_input(probe_id)
        while probe.pipe >= 0:
            before = probe.written
            self.read(probe)
            if probe.written == before:
                # The pipe is drained, though another process may still hold it open.
                self._close(probe)
        return probe.output.decode("utf-8", "replace"), probe.kill_reason

    def _close(self, probe: Probe) -> None:
        if probe.pipe >= 0:
            self._selector.unregister(probe.pipe)
            os.close(probe.pipe)
            probe.pipe = -1
