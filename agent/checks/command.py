"""Command probes: run by the warden in the task's container."""

from __future__ import annotations

import contextlib
import os
import signal
from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from agent.checks.failure_messages import describe_exit
from agent.core.state.check_state import Outcome
from agent.core.state.effects import Signal
from agent.core.state.records import Exit
from agent.core.tasks.environment import command_variables
from agent.core.tasks.launch import argv_of
from agent.os_level.processes import MARKER, marked_container
from agent.os_level.spawn import StartRequest, for_joining
from mesos_py.base import syscalls
from mesos_py.base.procfs import all_pids
from mesos_py.v1 import types_pb2 as pb

# The core enforces the timeout. The warden does so this much later, in case the agent died.
WARDEN_SLACK_S: Final = 5.0

# Arguments: container id, check kind, probe number, outcome.
type OnResult = Callable[[str, str, int, Outcome], None]
type Messages = Callable[[list[Any]], None]


@dataclass(frozen=True)
class _ProbeSpec:
    """A request to run one command probe."""

    request: StartRequest
    container_id: str
    timeout_s: float
    on_outcome: Callable[[Outcome], None]


@dataclass(slots=True)
class _Running:
    spec: _ProbeSpec
    pid: int = 0
    stopped: bool = False
    # Queued until this probe's process has exited.
    next: _ProbeSpec | None = None


class CommandProbes:
    """Runs command probes in posix containers, with at most one process per check."""

    def __init__(self, send: Messages, ended: OnResult) -> None:
        self._send = send
        self._ended = ended
        self._running: dict[str, _Running] = {}
        # Start requests of containers with command checks. The warden keeps a copy for use after an
        # agent restart.
        self._bases: dict[str, StartRequest] = {}

    # --- Commands --------------------------------------------------------------------------------

    def probe(
        self,
        container_id: str,
        kind: str,
        number: int,
        command: pb.CommandInfo,
        timeout_s: float,
        template: StartRequest | None = None,
        *,
        on_outcome: Callable[[Outcome], None] | None = None,
    ) -> None:
        """Queue a probe, which is sent to the warden when the caller flushes the launcher.

        `template` is the task's start request, if the task is not the container's main process.
        `on_outcome` receives the result instead of the usual callback.
        """
        base = template or self._bases.get(container_id)
        request = _request(base, container_id, kind, command)
        on_outcome = on_outcome or partial(self._ended, container_id, kind, number)
        spec = _ProbeSpec(request, container_id, timeout_s, on_outcome)
        running = self._running.get(request["id"])
        if running is not None:
            # The previous probe was stopped but has not exited yet.
            running.next = spec
            return
        self._start(spec)

    def stop_probe(self, container_id: str, kind: str) -> None:
        """Queue a kill of the running probe. The caller must flush the launcher."""
        probe = probe_id(container_id, kind)
        running = self._running.get(probe)
        if running is None:
            return
        running.next = None
        if not running.stopped:
            running.stopped = True
            self._send(["signal", probe, int(Signal.KILL)])

    # --- Launcher events -------------------------------------------------------------------------

    def about_to_start(
        self, request: StartRequest, holders: Iterable[pb.TaskInfo | pb.ExecutorInfo]
    ) -> None:
        """Save a container's start request if its task has a command check."""
        given = list(holders)
        if any(isinstance(each, pb.ExecutorInfo) and _is_default_executor(each) for each in given):
            return  # probes must not inherit the default executor's user
        if any(isinstance(each, pb.TaskInfo) and _has_command(each) for each in given):
            request["probed"] = True
            self._bases[request["id"]] = request

    def restore(self, request: StartRequest) -> None:
        """Remember a recovered container's start request, on which its probes are based.

        Use this for containers whose request the warden did not save.
        """
        self._bases[request["id"]] = request

    def on_running(self, container_id: str, pid: int) -> None:
        """Make a container's probes join the network namespace of its first process, `pid`."""
        if (base := self._bases.get(container_id)) is not None:
            self._bases[container_id] = for_joining(base, pid)

    def forget(self, container_id: str) -> None:
        """Drop the saved start request of an exited container."""
        self._bases.pop(container_id, None)

    def on_warden_message(self, event: str, probe: str, detail: Any) -> None:
        """Handle a warden message that a probe started, failed to start or exited."""
        running = self._running.get(probe)
        if running is None:
            return
        if event == "probing":
            running.pid = detail
            return
        del self._running[probe]
        lost = event == "unprobed"
        self._report(running, Outcome(None, None, detail) if lost else _outcome(*detail))
        if running.next is not None:
            self._start(running.next)

    def on_warden_lost(self, adopt: Callable[[str, int], None]) -> None:
        """Kill all probes after the warden died, and report them as inconclusive.

        `adopt` kills and reaps one probe, given its id and pid (0 if unknown).
        """
        running, self._running = self._running, {}
        for probe, each in running.items():
            adopt(probe, each.pid)
            waiting = each if each.next is None else _Running(each.next)
            self._report(waiting, Outcome(None, None, "the warden exited during the probe"))

    def _start(self, spec: _ProbeSpec) -> None:
        self._running[spec.request["id"]] = _Running(spec)
        limit_s = spec.timeout_s + WARDEN_SLACK_S if spec.timeout_s else 0.0
        self._send(["probe", spec.request, [spec.container_id, limit_s]])

    def _report(self, running: _Running, outcome: Outcome) -> None:
        if not running.stopped:
            running.spec.on_outcome(outcome)


def kill_orphaned_probes(container_ids: Collection[str]) -> None:
    """Kill probes that were orphaned when both the agent and the warden died."""
    for pid in all_pids():
        if not _is_probe(pid, container_ids):
            continue
        with contextlib.suppress(OSError):
            pidfd = syscalls.pidfd_open(pid)
            try:
                # Check again with the pidfd open, to rule out pid reuse.
                if _is_probe(pid, container_ids):
                    syscalls.pidfd_send_signal(pidfd, signal.SIGKILL)
            finally:
                os.close(pidfd)


def _is_probe(pid: int, container_ids: Collection[str]) -> bool:
    container_id, dot, _ = marked_container(pid).partition(".")
    return bool(dot) and container_id in container_ids


def _is_default_executor(executor: pb.ExecutorInfo) -> bool:
    return executor.type == pb.ExecutorInfo.DEFAULT


def _has_command(task: pb.TaskInfo) -> bool:
    return task.health_check.HasField("command") or task.check.HasField("command")


def probe_id(container_id: str, kind: str) -> str:
    return f"{container_id}.{kind}"


def _request(
    base: StartRequest | None, container_id: str, kind: str, command: pb.CommandInfo
) -> StartRequest:
    """Build a probe's start request from the container's request, `base`.

    If `base` is None, the sandbox is left empty and the warden fills in its saved copy.
    """
    probe = probe_id(container_id, kind)
    executable, argv = argv_of(command)
    given = command_variables(command)
    own = {MARKER.decode().rstrip("="): probe}
    return StartRequest(
        id=probe,
        exe=executable,
        argv=argv,
        env={**(base["env"] if base is not None else {}), **given, **own},
        sandbox=base["sandbox"] if base is not None else [],
        owner=base["owner"] if base is not None else (0, 0),
        user=base["user"] if base is not None else None,
        enter=base["enter"] if base is not None else [],
        namespaces=base["namespaces"] if base is not None else [],
        rlimits=base["rlimits"] if base is not None else [],
    )


def _outcome(status: int | None, output: str, reason: str) -> Outcome:
    if status is None:
        return Outcome(False, None, f"the command could not be run: {reason}")
    exit = Exit(status)
    return Outcome(exit.code == 0, exit.code, describe_exit(exit, output, reason))
