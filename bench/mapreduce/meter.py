"""Wall-clock and CPU time measurement for a process tree."""

from __future__ import annotations

import contextlib
import ctypes
import os
import resource
import time
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

import psutil

_PR_SET_CHILD_SUBREAPER: Final = 36
_libc: Final = ctypes.CDLL(None)


@dataclass
class Usage:
    """Elapsed seconds, and user plus system CPU seconds of this process's descendants."""

    wall_s: float = 0.0
    cpu_s: float = 0.0


@contextlib.contextmanager
def metered() -> Iterator[Usage]:
    """Time a block; the yielded object is filled in when the block exits."""
    elapsed = Usage()
    before, start_s = descendants_cpu_s(), time.perf_counter()
    yield elapsed
    elapsed.wall_s = time.perf_counter() - start_s
    elapsed.cpu_s = descendants_cpu_s() - before


@contextlib.contextmanager
def subreaper() -> Iterator[None]:
    """Become a child subreaper so that the CPU time of orphaned descendants is counted.

    Exited children are reaped when the block ends.
    """
    _libc.prctl(_PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0)
    try:
        yield
    finally:
        _libc.prctl(_PR_SET_CHILD_SUBREAPER, 0, 0, 0, 0)
        with contextlib.suppress(ChildProcessError):
            while os.waitpid(-1, os.WNOHANG) != (0, 0):
                pass


def descendants_cpu_s() -> float:
    """Return the CPU seconds of all descendants, running or exited.

    A reaped process is counted in its parent's child times, and any other in its own times.
    """
    ended = resource.getrusage(resource.RUSAGE_CHILDREN)
    used = ended.ru_utime + ended.ru_stime
    for process in psutil.Process().children(recursive=True):
        with contextlib.suppress(psutil.NoSuchProcess):
            used += sum(process.cpu_times()[:4])
    return used
