"""The supervisor: the first process of a container with set-up steps or sidecars.

    run each step -> start the sidecars -> run the main command -> stop the sidecars -> exit

A sidecar with `before` starts earlier, just before the step that it names.

The supervisor runs as the agent's user, in the task's cgroups and network, and needs neither the
agent nor the warden. Its memory counts against the task's limit, so its imports must stay small.
"""

# ruff: noqa: PTH105, PTH108, PTH123

from __future__ import annotations

import contextlib
import json
import math
import os
import select
import signal
import stat
import sys
import time
from collections.abc import Callable
from typing import Final

from agent.containers.supervisor import protocol
from agent.containers.supervisor.children import Child, Children
from agent.containers.supervisor.protocol import Plan, Program, Report
from agent.os_level.signalling.targets import notify
from mesos_py.base.backoff import next_delay_s
from mesos_py.base.prctl import become_subreaper
from mesos_py.base.procfs import read_file

_MIN_BACKOFF_S: Final = 1.0
_MAX_BACKOFF_S: Final = 60.0
_RUNC_POLL_S: Final = 0.02
_REPORT_RETRY_S: Final = 1.0
_MAX_SLEEP_S: Final = 3600.0
# The wait status for a timeout: exit code 124, as with timeout(1).
_TIMED_OUT: Final = 124 << 8
# The wait statuses that mean SIGKILL: directly, or as the exit code of a shell or runc.
_KILLED: Final = (signal.SIGKILL, (128 + signal.SIGKILL) << 8)


def backoff_s(previous_s: float, ran_s: float) -> float:
    """Return the delay before a sidecar restarts. A long run resets the delay."""
    if ran_s >= _MAX_BACKOFF_S:
        return _MIN_BACKOFF_S
    return next_delay_s(previous_s, _MAX_BACKOFF_S, first_s=_MIN_BACKOFF_S)


def count_oom_kills(cgroups: list[str]) -> int:
    """Return the number of OOM kills in the task, or 0 without a memory cgroup."""
    for directory in cgroups:
        for name in ("memory.events", "memory.oom_control"):
            with contextlib.suppress(OSError, ValueError):
                words = read_file(f"{directory}/{name}").split()
                return int(words[words.index(b"oom_kill") + 1])
    return 0


class _Sidecar:
    def __init__(self, child: Child, oom_kills: int) -> None:
        self.child = child
        # The task's number of OOM kills before this run of the sidecar began.
        self.oom_kills = oom_kills
        self.exit_count, self.last_exit = 0, ""
        self.backoff_s, self.restart_s = 0.0, math.inf


class Supervisor:
    """Runs the set-up steps, sidecars and main command of one task."""

    def __init__(self, work_dir: str, directory: str, plan: Plan) -> None:
        self._directory, self._plan = directory, plan
        self._children = Children(work_dir, plan["main"]["request"]["id"])
        self._sidecars: list[_Sidecar] = []
        self._main: Child | None = None
        self._is_stopping = False
        # The signal that the agent chose for stopping the main command, or 0 for the command's
        # configured stop signal.
        self._stop_signal = 0
        self._report: Report = {"format": protocol.FORMAT}
        self._saved: Report = {}
        self._woken, waker = os.pipe2(os.O_NONBLOCK | os.O_CLOEXEC)
        signal.set_wakeup_fd(waker, warn_on_full_buffer=False)
        for each in (signal.SIGCHLD, signal.SIGTERM):
            signal.signal(each, lambda *_: None)
        # With O_RDWR, a FIFO stays usable while no agent has it open.
        self._control = os.open(f"{directory}/{protocol.CONTROL}", os.O_RDWR | os.O_NONBLOCK)
        self._changed = os.open(f"{directory}/{protocol.CHANGED}", os.O_RDWR | os.O_NONBLOCK)

    def run(self) -> int:
        """Run all programs, and return the task's wait status."""
        if self._hold_mounts() and all(map(self._run_step, self._plan["setup"])):
            self._start_sidecars(before="")
            self._run_main()
        # If the agent requested the stop, no deadline is needed here: the agent sends SIGKILL when
        # the task's grace period ends.
        grace_s = math.inf if self._is_stopping else self._plan["grace_s"]
        stopping, self._sidecars = [each.child for each in self._sidecars], []
        for child in stopping:
            self._children.stop(child, grace_s)
        self._wait(lambda: all(each.has_ended for each in stopping))
        self._save_report()
        return self._report["status"]

    def _hold_mounts(self) -> bool:
        """Open the images' mount namespaces, so that they stay alive without the agent."""
        try:
            for each in (*self._plan["setup"], *self._plan["sidecars"], self._plan["main"]):
                paths = each["request"]["namespaces"]
                paths[:] = [f"/proc/self/fd/{os.open(path, os.O_RDONLY)}" for path in paths]
        except FileNotFoundError, ProcessLookupError:
            self._report.update({"was_interrupted": True, "status": signal.SIGTERM})
            return False
        return True

    def _run_step(self, program: Program) -> bool:
        """Run a set-up step, and return whether the task should continue."""
        self._start_sidecars(before=program["name"])
        if not self._may_start():
            return False
        child, limit_s = self._children.start(program), program["timeout_s"] or math.inf
        step = f"step {child.name!r}"
        self._report.update({"name": child.name, "pid": child.target.pid})
        self._report["wait_reason"] = f"running set-up {step}"
        self._wait(lambda: child.has_ended or self._is_stopping, child.started_s + limit_s)
        is_overdue = not (child.has_ended or self._is_stopping)
        self._children.stop(child, self._plan["grace_s"] if is_overdue else math.inf)
        self._wait(lambda: child.has_ended)
        if is_overdue:
            self._fail(_TIMED_OUT, f"Set-up {step} exceeded its timeout of {limit_s:g}s")
        elif child.status:
            self._fail(child.status, f"Set-up {step} {child.describe_end()}")
        return "failure" not in self._report

    def _start_sidecars(self, *, before: str) -> None:
        for program in self._plan["sidecars"]:
            if program["before"] != before:
                continue
            if not self._may_start():
                return
            self._report["wait_reason"] = f"starting sidecar {program['name']!r}"
            oom_kills = count_oom_kills(self._plan["cgroups"])
            self._sidecars.append(_Sidecar(self._children.start(program), oom_kills))
            self._wait_for_start(self._sidecars[-1].child)

    def _run_main(self) -> None:
        if not self._may_start():
            return
        child = self._main = self._children.start(self._plan["main"], has_stdin=True)
        self._report.update({"name": child.name, "pid": child.target.pid})
        self._wait_for_start(child)
        self._report["has_main_started"] = child.has_started()
        self._wait(lambda: child.has_ended or self._is_stopping)
        self._report["is_complete"] = child.has_ended and not (child.status or self._is_stopping)
        self._children.stop(child, math.inf, self._stop_signal)
        self._wait(lambda: child.has_ended)
        self._report["status"] = child.status
        if not child.has_started():
            self._fail(child.status, f"Command {child.describe_end()}")

    def _may_start(self) -> bool:
        """Return whether another program may start. If a stop was requested, record a failure."""
        self._read_commands()
        if self._is_stopping:
            self._fail(signal.SIGTERM, "Stopped before the main command started")
        return not self._is_stopping

    def _fail(self, status: int, failure: str) -> None:
        self._report.update({"status": status, "failure": failure})

    # --- Event loop ------------------------------------------------------------------------------

    def _wait_for_start(self, child: Child) -> None:
        while not (child.has_started() or child.has_ended or self._is_stopping):
            self._wait(lambda: child.has_ended, time.monotonic() + _RUNC_POLL_S)

    def _wait(self, is_done: Callable[[], bool], until_s: float = math.inf) -> None:
        """Handle exits, agent commands and sidecar restarts until `is_done()` or `until_s`."""
        while not is_done() and time.monotonic() < until_s:
            for sidecar in self._sidecars:
                self._keep_running(sidecar)
            longest_s = _MAX_SLEEP_S if self._save_report() else _REPORT_RETRY_S
            due_s = min(until_s, self._children.due_s(), *(e.restart_s for e in self._sidecars))
            sleep_s = max(0.0, min(due_s - time.monotonic(), longest_s))
            select.select([self._woken, self._control], [], [], sleep_s)
            if signal.SIGTERM in _read_available(self._woken):
                self._is_stopping = True
            self._read_commands()
            self._children.advance()

    def _read_commands(self) -> None:
        for line in _read_available(self._control).decode().splitlines():
            command, number = line.split()
            if command == protocol.STOP:
                self._is_stopping, self._stop_signal = True, int(number)
            elif self._main is not None and not self._main.has_ended:
                notify(self._main.target, int(number))

    def _keep_running(self, sidecar: _Sidecar) -> None:
        """Schedule a restart if a sidecar has exited, and restart it once that time has come."""
        now_s = time.monotonic()
        if sidecar.restart_s <= now_s:
            sidecar.oom_kills = count_oom_kills(self._plan["cgroups"])
            sidecar.child, sidecar.restart_s = self._children.start(sidecar.child.program), math.inf
        child = sidecar.child
        if not child.has_ended or sidecar.restart_s < math.inf:
            return
        sidecar.backoff_s = backoff_s(sidecar.backoff_s, now_s - child.started_s)
        sidecar.restart_s = now_s + sidecar.backoff_s
        sidecar.exit_count += 1
        text = f"sidecar {child.name!r} {child.describe_end()}"
        if child.status in _KILLED and count_oom_kills(self._plan["cgroups"]) > sidecar.oom_kills:
            text += " after an out-of-memory kill: sidecars share the task's mem limit"
        sidecar.last_exit = f"{text} (restart {sidecar.exit_count})"
        exits = (each.last_exit for each in self._sidecars)
        self._report["sidecar_exits"] = "; ".join(filter(None, exits))
        with contextlib.suppress(OSError):
            os.write(2, f"mesos-py: {text}; restarting in {sidecar.backoff_s:g}s\n".encode())

    def _save_report(self) -> bool:
        """Publish the report if it has changed. Return False on an error, such as a full disk."""
        children = [self._main, *(each.child for each in self._sidecars)]
        self._report["targets"] = [each.target for each in children if each and not each.has_ended]
        if self._report != self._saved:
            path = f"{self._directory}/{protocol.REPORT}"
            with contextlib.suppress(OSError):
                with open(f"{path}.new", "w") as file:
                    json.dump(self._report, file)
                os.replace(f"{path}.new", path)
                self._saved = self._report.copy()
                os.write(self._changed, b"!")
        return self._report == self._saved


def _read_available(fd: int) -> bytes:
    try:
        return os.read(fd, 65536)
    except BlockingIOError:
        return b""


def main() -> None:
    """Run the supervisor. The arguments are the work directory and the supervisor's directory."""
    work_dir, directory = sys.argv[1:]
    plan: Plan = json.loads(read_file(f"{directory}/{protocol.PLAN}"))
    os.unlink(f"{directory}/{protocol.PLAN}")
    become_subreaper()
    for fd in range(3):
        # Give the stdio pipes to the task's user, because only a pipe's owner can reopen it as
        # /dev/stdout.
        if stat.S_ISFIFO(os.fstat(fd).st_mode):
            os.fchown(fd, *plan["main"]["request"]["owner"])
    code = os.waitstatus_to_exitcode(Supervisor(work_dir, directory, plan).run())
    sys.exit(code if code >= 0 else 128 - code)
