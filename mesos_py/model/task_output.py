"""Limits and conventions of the ReadOutput call, shared by its client and the agent."""

from __future__ import annotations

import re
from functools import cache
from typing import Final

FILES: Final = ("stdout", "stderr")
MAX_CURSORS: Final = 512
MAX_RESPONSE_BYTES: Final = 1 << 20
MAX_WAIT_S: Final = 30.0
# Log rotation keeps the output of a task with this label until ReadOutput has delivered it.
FOLLOWED_LABEL: Final = "mesos_py.output_followed"
# A command task with this label writes to pipes instead of directly to its log files.
PIPED_LABEL: Final = "mesos_py.output_piped"
# The messages with which an agent refuses to deliver the end of a log that is not complete.
ALTERED: Final = (
    "the task wrote to this log file itself or deleted it, so output is lost or repeated"
)
CUT_OFF: Final = "a background process that read from a pipe was killed, so output may be missing"
UNWRITTEN: Final = "the agent's disk is full; the rest of the output waits in memory for free space"


def describe_gap(expected: int, found: int) -> str:
    """Explain why a log continues at position `found` instead of `expected`."""
    if found < expected:
        return f"the file was truncated after byte {expected}"
    return f"log rotation discarded {found - expected} bytes after byte {expected}"


@cache
def reuse_response_buffers() -> None:
    """Keep malloc from returning each response buffer to the kernel, which halves throughput.

    glibc raises its mmap and trim thresholds when a larger block is freed (see mallopt(3)).
    """
    bytes(8 * MAX_RESPONSE_BYTES)


def is_reserved_name(name: str) -> bool:
    """Return whether the agent uses this name in a sandbox, for logs or for child sandboxes."""
    return bool(re.fullmatch(r"std(out|err)(\.[0-9]+)?|tasks|containers", name))
