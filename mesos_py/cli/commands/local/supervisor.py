"""A process supervisor that terminates all of its descendants on exit.

The supervisor is a subreaper (see prctl(2)), so it adopts orphans, such as the tasks of a killed
agent, and can find them at shutdown. If the supervisor itself is killed, the kernel sends SIGTERM
to its direct children.
"""

from __future__ import annotations

import contextlib
import math
import os
import select
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from mesos_py.base import prctl

_SI_KERNEL: Final = 0x80
_SWEEP_S: Final = 5.0
_TERMINATION_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


@dataclass
class Child:
    """A process started by the supervisor."""

    name: str
    process: subprocess.Popen[bytes]
    log: Path | None = None

    @property
    def code(self) -> int | None:
        """The return code, or None if the process has not been reaped."""
        return self.process.returncode

    @property
    def alive(self) -> bool:
        return self.code is None

    def signal(self, number: int) -> None:
        if self.alive:
            with contextlib.suppress(ProcessLookupError):
                self.process.send_signal(number)

    def ending(self) -> str:
        """Describe the exit status for an error message."""
        if self.code is None:
            return "is running"
        if self.code >= 0:
            return f"exited with status {self.code}"
        try:
            return f"was terminated by {signal.Signals(-self.code).name}"
        except ValueError:
            return f"was terminated by signal {-self.code}"


class Keeper:
    """The process supervisor. Create it once, in the main thread of a dedicated process.

    `control_fd` is the read end of a pipe from the parent process. Each byte is a forwarded signal
    number. End of file, which also occurs if the parent is killed, requests shutdown.
    """

    def __init__(self, control_fd: int) -> None:
        self.children: list[Child] = []
        # The signal that requested shutdown, if any.
        self.asked: int | None = None
        # Replaced with a no-op while a foreground command handles terminal signals.
        self.on_terminal_signal: Callable[[int], None] = self._request_shutdown
        self.on_signal: Callable[[int], None] = self._request_shutdown
        self._control_fd: int | None = control_fd
        self._wakeup_fd, wakeup_write = os.pipe()
        os.set_blocking(self._wakeup_fd, False)
        os.set_blocking(wakeup_write, False)
        for number in (*_TERMINATION_SIGNALS, signal.SIGCHLD):
            # Use a no-op handler because children would inherit SIG_IGN.
            signal.signal(number, lambda *_: None)
        signal.set_wakeup_fd(wakeup_write, warn_on_full_buffer=False)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, (*_TERMINATION_SIGNALS, signal.SIGCHLD))
        prctl.become_subreaper()

    def start(
        self,
        name: str,
        argv: Sequence[str],
        *,
        log: Path | None = None,
        env: Mapping[str, str] | None = None,
    ) -> Child:
        """Start a child process. If `log` is set, run it in the background with output there."""
        keeper = os.getpid()

        def before_exec() -> None:
            prctl.set_parent_death_signal(signal.SIGTERM)
            if os.getppid() != keeper:  # The supervisor died before prctl().
                os.kill(os.getpid(), signal.SIGTERM)

        sys.stdout.flush()
        if log is None:
            process = subprocess.Popen(argv, env=env, preexec_fn=before_exec)  # noqa: PLW1509 (no threads here)
        else:
            with log.open("ab") as out:
                # Make the log private, because it names every user's tasks and other users can
                # enter its directory.
                os.fchmod(out.fileno(), 0o600)
                process = subprocess.Popen(
                    argv,
                    env=env,
                    preexec_fn=before_exec,  # noqa: PLW1509 (no threads here)
                    stdin=subprocess.DEVNULL,
                    stdout=out,
                    stderr=out,
                    # Shield daemons from Ctrl-C so that they can be stopped in order.
                    process_group=0,
                )
        child = Child(name, process, log)
        self.children.append(child)
        return child

    def wait(self, done: Callable[[], bool]) -> None:
        """Handle signals and child exits until `done()` returns true."""
        while not done():
            self._handle_events(None)

    def wait_within(
        self, done: Callable[[], bool], seconds: float, *, poll_s: float = math.inf
    ) -> bool:
        """Handle events until `done()` is true; return False if `seconds` elapse first.

        `done` is checked after each event and at least every `poll_s` seconds.
        """
        deadline = time.monotonic() + seconds
        while not done():
            remaining_s = deadline - time.monotonic()
            if remaining_s <= 0:
                return False
            self._handle_events(min(remaining_s, poll_s))
        return True

    def end(self, children: Sequence[Child], grace_s: float) -> None:
        """Send SIGTERM to `children`, then SIGKILL to any still running after `grace_s`."""
        for child in children:
            child.signal(signal.SIGTERM)
        if not self.wait_within(lambda: not any(c.alive for c in children), grace_s):
            for child in children:
                child.signal(signal.SIGKILL)
            self.wait_within(lambda: not any(c.alive for c in children), _SWEEP_S)

    def sweep(self) -> None:
        """Kill all remaining descendants with SIGKILL."""
        deadline = time.monotonic() + _SWEEP_S
        while pids := _children_of_this_process():
            for pid in pids:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            if time.monotonic() > deadline:
                return
            self._handle_events(0.05)

    # ---- Events ----------------------------------------------------------

    def _request_shutdown(self, number: int) -> None:
        if self.asked is None:
            self.asked = number

    def _handle_events(self, timeout_s: float | None) -> None:
        watched = [self._wakeup_fd]
        if self._control_fd is not None:
            watched.append(self._control_fd)
        ready, _, _ = select.select(watched, [], [], timeout_s)
        if self._wakeup_fd in ready:
            for number in os.read(self._wakeup_fd, 4096):
                if number == signal.SIGCHLD:
                    self._reap()
                elif number in _TERMINATION_SIGNALS:
                    self.on_terminal_signal(number)
        if self._control_fd in ready and self._control_fd is not None:
            signals = os.read(self._control_fd, 64)
            for number in signals:
                self.on_signal(number)
            if not signals:
                self._control_fd = None
                self._request_shutdown(signal.SIGTERM)

    def _reap(self) -> None:
        by_pid = {child.process.pid: child for child in self.children if child.alive}
        while True:
            try:
                # WNOWAIT leaves the exit status for Popen to collect.
                ended = os.waitid(os.P_ALL, 0, os.WEXITED | os.WNOHANG | os.WNOWAIT)
            except ChildProcessError:
                return
            if ended is None:
                return
            child = by_pid.get(ended.si_pid)
            if child is not None:
                child.process.wait()
            else:
                os.waitpid(ended.si_pid, 0)


def _children_of_this_process() -> list[int]:
    found = []
    for listing in Path("/proc/self/task").glob("*/children"):
        with contextlib.suppress(OSError):
            found += [int(pid) for pid in listing.read_text().split()]
    return found


def kept(body: Callable[[int], int]) -> int:
    """Fork, run `body(control_fd)` in the child and return the exit code in both processes.

    `body` must create a `Keeper` from the descriptor. The parent only forwards signals, so the
    child can still clean up if the parent is killed.
    """
    signals = {*_TERMINATION_SIGNALS, signal.SIGCHLD}
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)
    # The child unblocks these after installing handlers; the parent uses sigwaitinfo().
    signal.pthread_sigmask(signal.SIG_BLOCK, signals)
    control, write = os.pipe()
    sys.stdout.flush()
    sys.stderr.flush()
    pid = os.fork()
    if pid == 0:
        os.close(write)
        return body(control)
    os.close(control)
    while True:
        info = signal.sigwaitinfo(signals)
        if info.si_signo == signal.SIGCHLD:
            ended, status = os.waitpid(pid, os.WNOHANG)
            if ended:
                code = os.waitstatus_to_exitcode(status)
                return code if code >= 0 else 128 - code
        elif info.si_signo != signal.SIGINT or info.si_code != _SI_KERNEL:
            # Ctrl-C already reaches the whole foreground group. Forward other signals, including
            # SIGHUP, which a terminal sends only to the session leader.
            with contextlib.suppress(BrokenPipeError):
                os.write(write, bytes([info.si_signo]))
