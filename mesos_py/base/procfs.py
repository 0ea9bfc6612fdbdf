"""Facts about a process, from /proc. Results are empty if the process is gone.

The agent's warden process imports this module, so it may only depend on the standard library.
"""

from __future__ import annotations

import contextlib
import os
from typing import Final

ZOMBIE: Final = b"Z"


def all_pids() -> list[int]:
    """Return the pids of all processes of the host."""
    with os.scandir("/proc") as entries:
        return [int(each.name) for each in entries if each.name.isdigit()]


def start_ticks(pid: int | str) -> int:
    """Return a process's start time in clock ticks since boot, or 0 if it has exited."""
    fields = stat_fields(pid)
    return int(fields[19]) if len(fields) > 19 and fields[0] not in (ZOMBIE, b"X") else 0


def stat_fields(pid: int | str) -> list[bytes]:
    """Return the fields of /proc/PID/stat after `comm`, or [] if the process is gone."""
    # `comm` can itself contain parentheses.
    return read_about(pid, "stat").rpartition(b")")[2].split()


def thread_states(pid: int) -> list[bytes]:
    """Return the state of each thread of a process, such as b"R". See proc_pid_stat(5)."""
    return [state for each in _threads(pid) for state in stat_fields(f"{pid}/task/{each}")[:1]]


def child_pids(pid: int) -> list[int]:
    """Return the children of a process, without reading all processes of the host.

    The result can be incomplete, and is empty on a kernel without CONFIG_PROC_CHILDREN.
    """
    lists = (read_about(pid, f"task/{each}/children") for each in _threads(pid))
    return [int(child) for each in lists for child in each.split()]


def _threads(pid: int) -> list[str]:
    with contextlib.suppress(OSError):
        return os.listdir(f"/proc/{pid}/task")  # noqa: PTH208
    return []


def descriptor_of(pid: int, fd: int) -> str:
    """Return what a process's descriptor refers to, or "" if that cannot be read."""
    try:
        return os.readlink(f"/proc/{pid}/fd/{fd}")  # noqa: PTH115
    except OSError:
        return ""


def sleeps_in(pid: int) -> bytes:
    """Return the name of the kernel function in which a process sleeps, or b"0" if it runs."""
    # On a busy CPU, a process that has just gone to sleep stays on the run queue for a while, and
    # `wchan` shows it as running. A read of `syscall` returns only when it has left the queue.
    read_about(pid, "syscall")
    return read_about(pid, "wchan")


def read_about(pid: int | str, name: str) -> bytes:
    """Return the content of /proc/PID/NAME, or b"" if it cannot be read."""
    try:
        return read_file(f"/proc/{pid}/{name}")
    except OSError:
        return b""


def read_file(path: str) -> bytes:
    """Return the content of a file in /proc. Raises OSError."""
    fd = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        pieces = []
        while piece := os.read(fd, 65536):
            pieces.append(piece)
        return b"".join(pieces)
    finally:
        os.close(fd)
