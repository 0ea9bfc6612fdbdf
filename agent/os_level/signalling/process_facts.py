"""Read facts about a process from /proc. Results are empty or False if the process has exited."""

from __future__ import annotations

import os

from agent.os_level.processes import read_file, start_ticks, stat_fields
from agent.os_level.stopping import Process


def is_alive(process: Process) -> bool:
    """Return whether a process exists and is not a zombie."""
    return start_ticks(process.pid) == process.ticks


def is_runnable(process: Process) -> bool:
    """Return whether a process is on a CPU or waits for one."""
    return stat_fields(process.pid)[:1] == [b"R"]


def is_asleep(process: Process) -> bool:
    """Return whether a process waits for an event, such as input or a signal."""
    return stat_fields(process.pid)[:1] == [b"S"]


def catches(process: Process, number: int) -> bool:
    """Return whether a process has a handler for a signal."""
    return _is_in_mask(process, b"SigCgt", number)


def awaits(process: Process, number: int) -> bool:
    """Return whether a process seems to take a signal through `signalfd` or `sigwait`."""
    return _is_in_mask(process, b"SigBlk", number) or b"sigtimedwait" in read(process, "wchan")


def ignores(process: Process, number: int) -> bool:
    return _is_in_mask(process, b"SigIgn", number)


def is_init(process: Process) -> bool:
    """Return whether a process is PID 1 of a nested PID namespace."""
    pids = _status_field(process, b"NSpid").split()
    return len(pids) > 1 and pids[-1] == b"1"


def program_name(process: Process) -> bytes:
    """Return the name of a process's program, from its command line.

    /proc/PID/comm is unsuitable, because it holds the script's name for a shell script.
    """
    if (command_line := read(process, "cmdline")).startswith(b"npm "):
        return b"npm"  # npm replaces its whole argv with one string, such as "npm run train".
    names = [word.rpartition(b"/")[2] for word in command_line.split(b"\0")[:2]]
    return names[-1] if names[0] == b"busybox" else names[0].removeprefix(b"-")


def descriptor(process: Process, fd: int) -> str:
    """Return what a file descriptor refers to, such as "/dev/null" or "pipe:[123]"."""
    try:
        return os.readlink(f"/proc/{process.pid}/fd/{fd}")  # noqa: PTH115
    except OSError:
        return ""


def read(process: Process, name: str) -> bytes:
    """Return the content of one of the process's files in /proc."""
    try:
        return read_file(f"/proc/{process.pid}/{name}")
    except OSError:
        return b""


def _is_in_mask(process: Process, field: bytes, number: int) -> bool:
    return bool(int(_status_field(process, field) or b"0", 16) >> (number - 1) & 1)


def _status_field(process: Process, field: bytes) -> bytes:
    rest = read(process, "status").partition(b"\n" + field + b":")[2]
    return rest.partition(b"\n")[0].strip()
