"""Helpers for forking and reaping task processes, each in its own process group."""

from __future__ import annotations

import contextlib
import os
import signal
import sys
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import ClassVar, Final, NoReturn

from mesos_py.base import prctl, syscalls

_OWN_CHILDREN: Final = Path("/proc/thread-self/children")


class Child:
    """A child process that leads a process group."""

    # Pids that reap_orphans must not wait for.
    unreaped: ClassVar[set[int]] = set()

    def __init__(self, pid: int) -> None:
        self.pid = pid
        self.unreaped.add(pid)
        self.pidfd = syscalls.pidfd_open(pid)
        self._code: int | None = None

    def ended(self, *, wait: bool = False) -> int | None:
        """Return the exit code (negative for a signal), or None if still running and not `wait`."""
        if self._code is None:
            pid, status = os.waitpid(self.pid, 0 if wait else os.WNOHANG)
            if pid:
                self._code = os.waitstatus_to_exitcode(status)
                self.unreaped.discard(pid)
                self.close()
        return self._code

    def kill(self) -> None:
        """Send SIGKILL to the process group and reap the child."""
        for send in (os.killpg, os.kill):
            # The group can outlive the child, whose own pid is invalid once reaped.
            with contextlib.suppress(ProcessLookupError, PermissionError):
                if self._code is None or send is os.killpg:
                    send(self.pid, signal.SIGKILL)
        self.ended(wait=True)

    def close(self) -> None:
        if self.pidfd >= 0:
            os.close(self.pidfd)
            self.pidfd = -1


def fork_child(run: Callable[[], int], *, fds: Iterable[int], std: tuple[int, int, int]) -> Child:
    """Fork a child that exits with the return value of `run`. The caller must be single-threaded.

    `std` becomes the child's stdin, stdout and stderr, and all other descriptors except `fds` are
    closed. If `run` raises, the child prints the traceback and exits with 1.
    """
    sys.stdout.flush()
    sys.stderr.flush()
    pid = os.fork()
    if pid == 0:
        _child_main(run, set(fds), std)
    with contextlib.suppress(OSError):
        # The child does the same, which avoids a race.
        os.setpgid(pid, pid)
    return Child(pid)


def _child_main(run: Callable[[], int], fds: set[int], std: tuple[int, int, int]) -> NoReturn:
    code = 1
    try:
        os.setpgid(0, 0)
        prctl.set_parent_death_signal()
        _set_up_fds(fds, std)
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGCHLD, signal.SIGTERM, signal.SIGINT):
            signal.signal(number, signal.SIG_DFL)
        code = run()
    except SystemExit as error:
        code = error.code if isinstance(error.code, int) else int(error.code is not None)
        if isinstance(error.code, str):
            sys.stderr.write(f"{error.code}\n")
    except BaseException:
        # stderr itself may be broken.
        with contextlib.suppress(BaseException):
            sys.excepthook(*sys.exc_info())
    finally:
        for stream in (sys.stdout, sys.stderr):
            with contextlib.suppress(BaseException):
                stream.flush()
        os._exit(code & 0xFF)


def _set_up_fds(fds: set[int], std: tuple[int, int, int]) -> None:
    # Move the descriptors above 2 first, so that none is overwritten before it is copied.
    copies = [os.dup(fd) for fd in std]
    moved = [fd if fd > 2 else os.dup(fd) for fd in copies]
    for target, fd in enumerate(moved):
        os.dup2(fd, target, inheritable=True)
    for entry in list(Path("/proc/self/fd").iterdir()):
        fd = int(entry.name)
        if fd > 2 and fd not in fds:
            with contextlib.suppress(OSError):
                os.close(fd)


def own_children() -> set[int]:
    """Return the pids of this thread's children, including zombies."""
    try:
        return {int(pid) for pid in _OWN_CHILDREN.read_text().split()}
    except FileNotFoundError:
        # A kernel without CONFIG_PROC_CHILDREN.
        import psutil

        return {child.pid for child in psutil.Process().children()}


def reap_orphans() -> None:
    """Reap exited orphans so that zombies do not exhaust the pids.

    Children in this process's own group are left to the code that started them.
    """
    group = os.getpgrp()
    for pid in own_children() - Child.unreaped:
        with contextlib.suppress(ProcessLookupError, ChildProcessError):
            if os.getpgid(pid) != group:
                os.waitpid(pid, os.WNOHANG)
