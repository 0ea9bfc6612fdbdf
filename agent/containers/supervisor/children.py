"""Start, stop and reap the programs of one supervisor."""

# Avoid importing pathlib, because the supervisor's memory counts against the task's limit.
# ruff: noqa: PTH108, PTH110

from __future__ import annotations

import contextlib
import math
import os
import signal
import time
from typing import Final

from agent.containers.supervisor.protocol import NAME_VARIABLE, Program
from agent.os_level import processes
from agent.os_level.output_filters import report_killed_filter, spare_filters
from agent.os_level.signalling.ordered_stops import Order, OrderedStops
from agent.os_level.signalling.targets import Target, send_quietly
from agent.os_level.spawn import Spawner, StartError
from mesos_py.base.procfs import start_ticks

_MARKER: Final = f"{NAME_VARIABLE}=".encode()
# The wait status with which a shell reports a command that it cannot run.
_NOT_STARTED: Final = 127 << 8


class Child:
    """One run of a program, with all the processes that the program starts."""

    def __init__(self, program: Program, pid: int, error: str = "") -> None:
        self.program, self.name, self.error = program, program["name"], error
        self.target = Target(self.name, pid, start_ticks(pid), bool(program["pid_file"]))
        self.started_s = time.monotonic()
        self.status, self.has_ended = _NOT_STARTED, bool(error)
        # The signal with which the program is being stopped, or 0 if no stop was requested.
        self.stop_signal = 0
        self.kill_s = math.inf

    def has_started(self) -> bool:
        pid_file = self.program["pid_file"]
        return not self.error and (not pid_file or os.path.exists(pid_file))

    def describe_end(self) -> str:
        """Return a phrase such as "exited with status 3"."""
        if not self.has_started():
            return f"could not be started: {self.error or 'runc failed'}"
        if (code := os.waitstatus_to_exitcode(self.status)) >= 0:
            return f"exited with status {code}"
        name = next((each.name for each in signal.Signals if each == -code), -code)
        return f"terminated with signal {name}"


class Children:
    """A supervisor's running programs. Call `advance` after SIGCHLD and at the time `due_s()`."""

    def __init__(self, work_dir: str, container_id: str) -> None:
        # Keep the programs in the supervisor's POSIX session, so that the warden can find them if
        # the supervisor is killed.
        self._spawner = Spawner(work_dir, sessions=False)
        self._processes = processes.Processes(marker=_MARKER, sparing=self._sparing)
        self._work_dir, self._container_id = work_dir, container_id
        self._stops = OrderedStops(_report_signals)
        self._running: dict[str, Child] = {}

    def start(self, program: Program, *, has_stdin: bool = False) -> Child:
        """Start a program. If that fails, the returned child has already ended."""
        with contextlib.suppress(OSError):
            os.unlink(program["pid_file"])
        stdin = 0 if has_stdin else self._spawner.null
        try:
            pid = self._spawner.start(program["request"], (stdin, 1, 2))
        except (StartError, OSError) as error:
            return Child(program, 0, str(error))
        child = self._running[program["name"]] = Child(program, pid)
        self._processes.add(child.name, pid)
        return child

    def stop(self, child: Child, grace_s: float, number: int = 0) -> None:
        """Stop a program gracefully with signal `number`, or its own stop signal. Idempotent."""
        if not (child.has_ended or child.stop_signal):
            child.stop_signal = number or child.program["stop_signal"]
            child.kill_s = time.monotonic() + grace_s
            self._processes.spare(child.name)
            grace_s = min(grace_s, child.program["grace_s"])
            order = Order(child.stop_signal, child.program["kill_mode"], grace_s)
            self._stops.begin(child.target, order)

    def due_s(self) -> float:
        """Return the monotonic time at which to call `advance` if no child exits before then."""
        times = [each.kill_s for each in self._running.values()]
        if (wait_s := self._stops.wait_s()) is not None:
            times.append(time.monotonic() + wait_s)
        if (rescan_s := self._processes.rescan_s) is not None:
            times.append(time.monotonic() + rescan_s)
        return min(times, default=math.inf)

    def advance(self) -> None:
        """Collect exits and send the signals that are due."""
        for name, status, _ in self._processes.reap():
            assert status is not None  # nothing else reaps in this process
            self._running[name].status = status
        self._stops.advance()
        for name, child in list(self._running.items()):
            if child.kill_s <= time.monotonic():
                self._kill(child)
            if name in self._stops:
                continue
            if name not in self._processes:
                self._running.pop(name).has_ended = True
            elif child.stop_signal and not self._processes.leader_alive(name):
                self._stop_next_daemon(child)

    def _sparing(self, _name: str) -> processes.ChooseVictims:
        if os.isatty(1):
            return list
        return spare_filters(self._work_dir, self._container_id)

    def _kill(self, child: Child) -> None:
        child.kill_s = math.inf
        for each in self._stops.unfinished_filters(child.name)[:1]:
            report_killed_filter(self._work_dir, self._container_id, each.pid)
        self._processes.signal(child.name, signal.SIGKILL)
        for each in self._stops.survivors(child.name):
            send_quietly(each, signal.SIGKILL)
        self._stops.end(child.name)

    def _stop_next_daemon(self, child: Child) -> None:
        """Signal one process that `stop` missed because the process left its process group."""
        for pid in processes.children():
            if processes.container_of(pid, _MARKER) == child.name:
                target = Target(child.name, pid, start_ticks(pid))
                self._stops.begin(target, Order(child.stop_signal))
                return


def _report_signals(name: str, text: str) -> None:
    if name == "main":
        with contextlib.suppress(OSError):
            os.write(2, f"mesos-py: {text}\n".encode())
