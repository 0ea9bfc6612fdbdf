"""The flags of the front-end processes."""

from __future__ import annotations

import os
import sys
from dataclasses import dataclass
from typing import Final

from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, between, flag
from mesos_py.errors import InvalidValue

_THRESHOLD: Final = 1000
_MAX_DEFAULT_PROCESSES: Final = 4


@dataclass(frozen=True)
class FrontEndFlags:
    """How many front ends a master starts, and when."""

    front_end_processes: int | None = flag(
        None,
        kind=config.integer,
        check=between(0, 64),
        group="Network",
        help=(
            "Child processes that serve the gRPC connections of a large cluster; 0 turns them off "
            "(default: half of the usable cores, at most 4)"
        ),
    )
    front_end_threshold: int = flag(
        _THRESHOLD,
        kind=config.integer,
        check=at_least(0),
        group="Network",
        help="Number of gRPC connections or streams from which new connections go to front ends",
    )


def count_front_ends(flags: FrontEndFlags, front: str) -> int:
    """Return the number of front ends. Raises InvalidValue for a setting that cannot apply."""
    count = flags.front_end_processes
    if front != "lean" or sys.platform != "linux":
        reason = "requires --front lean and Linux"
        if count:
            raise InvalidValue("--front-end-processes", count, reason)
    else:
        reason = "requires --front-end-processes of at least 1"
        if count is None:
            count = min(len(os.sched_getaffinity(0)) // 2, _MAX_DEFAULT_PROCESSES)
    if not count and flags.front_end_threshold != _THRESHOLD:
        raise InvalidValue("--front-end-threshold", flags.front_end_threshold, reason)
    return count or 0
