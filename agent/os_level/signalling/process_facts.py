"""Read facts about a process from /proc. Results are empty or False if the process has exited."""

from __future__ import annotations

import os
import sys
from typing import Final

from agent.os_level.stopping import Process, send
from mesos_py.base.procfs import descriptor_of, read_about, sleeps_in, start_ticks, stat_fields

_PF_FORKNOEXEC: Final = 0x40


def is_alive(process: Process) -> bool:
    """Return whether a process exists and is not a zombie."""
    return start_ticks(process.pid) == process.ticks


def is_runnable(process: Process) -> bool:
    """Return whether a process is on a CPU or waits for one."""
    return stat_fields(process.pid)[:1] == [b"R"]


def is_asleep(process: Process) -> bool:
    """Return whether a process waits for an event, such as input or a signal."""
    return stat_fields(process.pid)[:1] == [b"S"]


def only_waits(process: Process) -> bool:
    """Return whether a process has one thread, which is blocked until a child exits."""
    return (
        sleeps_in(process.pid).startswith(b"do_wait") and _status_field(process, b"Threads") == b"1"
    )


def catches(process: Process, number: int) -> bool:
    """Return whether a process has a handler for a signal."""
    return _is_in_mask(process, b"SigCgt", number)


def awaits(process: Process, number: int) -> bool:
    """Return whether a process seems to take a signal through `signalfd` or `sigwait`."""
    if _is_in_mask(process, b"SigBlk", number):
        return True
    if b"sigtimedwait" not in sleeps_in(process.pid):
        return False
    # `sigwait` unblocks the signals that it waits for. Their set is the call's first argument.
    try:
        address = int(read(process, "syscall").split()[1], 16)
        with open(f"/proc/{process.pid}/mem", "rb", buffering=0) as memory:  # noqa: PTH123
            mask = int.from_bytes(os.pread(memory.fileno(), 8, address), sys.byteorder)
    except OSError, IndexError, OverflowError:
        return True  # Without root, the kernel may deny these reads.
    return bool(mask >> (number - 1) & 1)


def ignores(process: Process, number: int) -> bool:
    return _is_in_mask(process, b"SigIgn", number)


def pending_signals(process: Process) -> set[int]:
    """Return the signals that were sent to a process and that it has not handled yet."""
    mask = int(_status_field(process, b"ShdPnd") or b"0", 16)
    return {number for number in range(1, 65) if mask >> (number - 1) & 1}


def is_fork(process: Process) -> bool:
    """Return whether a process is a copy of its parent, which has executed no other program."""
    fields = stat_fields(process.pid)
    return len(fields) > 6 and bool(int(fields[6]) & _PF_FORKNOEXEC)


def may_signal(process: Process) -> bool:
    """Return False if a process belongs to another user and the caller is not root."""
    try:
        send(process, 0)
    except PermissionError:
        return False
    return True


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
    return descriptor_of(process.pid, fd)


def read(process: Process, name: str) -> bytes:
    """Return the content of one of the process's files in /proc."""
    return read_about(process.pid, name)


def _is_in_mask(process: Process, field: bytes, number: int) -> bool:
    return bool(int(_status_field(process, field) or b"0", 16) >> (number - 1) & 1)


def _status_field(process: Process, field: bytes) -> bytes:
    rest = read(process, "status").partition(b"\n" + field + b":")[2]
    return rest.partition(b"\n")[0].strip()
