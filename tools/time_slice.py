"""Lengthen the CPU time slice of a process. Its future child processes inherit the slice.

    python tools/time_slice.py PID MILLISECONDS

By default, processes that share a core take turns every millisecond or two and evict each other's
data from its cache. The slice is a hint for Linux 6.12 and newer, and does not change a process's
share of the CPU. Debian 12's `chrt` cannot set it.
"""

import ctypes
import os
import struct
import sys
from typing import Final

_SCHED_SETATTR: Final = {"x86_64": 314, "aarch64": 274}
# The fields of struct sched_attr: size, policy, flags, nice, priority, runtime, deadline, period.
_SCHED_ATTR: Final = struct.Struct("IIQiIQQQ")


def request_slice(pid: int, milliseconds: int) -> None:
    """Request a CPU time slice for a process. Errors are ignored, as they only affect speed."""
    number = _SCHED_SETATTR.get(os.uname().machine)
    if number is not None and os.sched_getscheduler(pid) == os.SCHED_OTHER:
        nice = os.getpriority(os.PRIO_PROCESS, pid)
        fields = (_SCHED_ATTR.size, os.SCHED_OTHER, 0, nice, 0, milliseconds * 1_000_000, 0, 0)
        ctypes.CDLL(None).syscall(number, pid, _SCHED_ATTR.pack(*fields), 0)


if __name__ == "__main__":
    request_slice(*map(int, sys.argv[1:]))
