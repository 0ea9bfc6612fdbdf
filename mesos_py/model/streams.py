"""The conventions of the relay, and of the streams to a task's terminal and ports."""

from __future__ import annotations

import struct
from typing import TYPE_CHECKING, Final

from mesos_py.model.task_input import STDIN_LABEL

if TYPE_CHECKING:
    from mesos_py.v1.types_pb2 import Labels

# The master answers a relay ticket with one line: an empty line, or the reason for a failure.
RELAY_READY: Final = b"\n"
MAX_RELAY_REPLY_BYTES: Final = 1024

TERMINAL_PATH: Final = "/streams/terminal"
PORT_PATH: Final = "/streams/port"
MAX_MESSAGE_BYTES: Final = 1 << 20
# Each binary message from a terminal starts with the offset of its data in the task's stdout.
OFFSET: Final = struct.Struct(">Q")
# How much earlier output a client gets when it attaches to a terminal.
REPLAY_BYTES: Final = 64 * 1024
# The interval of a terminal's status messages, which also show that the connection is alive.
STATUS_S: Final = 5.0
# The value of STDIN_LABEL on a task whose terminal accepts any number of successive clients.
ATTACHABLE: Final = "attachable"
# The time limit of a submission with a terminal, unless its role has a shorter default.
TERMINAL_LIMIT_S: Final = 8 * 3600.0


def is_attachable(labels: Labels) -> bool:
    """Return whether clients can attach to the terminal of a task with these labels."""
    return any((each.key, each.value) == (STDIN_LABEL, ATTACHABLE) for each in labels.labels)
