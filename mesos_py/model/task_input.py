"""Limits and conventions of uploads and stdin forwarding, shared by clients and daemons."""

from __future__ import annotations

import copy
import re
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from mesos_py.v1.transfer_pb2 import InputRequest

MAX_CHUNK_BYTES: Final = 1 << 20
# The URI of an upload is this prefix and the SHA-256 of its archive.
UPLOAD_PREFIX: Final = "upload:"
# An uploaded file whose destination is an absolute path is unpacked into this sandbox directory,
# and then mounted at its destination.
MOUNTED_FILES: Final = ".mesos-py-files"
DIGEST: Final = re.compile(r"[0-9a-f]{64}")
# A command task with this label reads its stdin from WriteInput calls.
STDIN_LABEL: Final = "mesos_py.stdin"
# How long WriteInput waits if the task is not reading its stdin.
INPUT_WAIT_S: Final = 5.0


def with_data(request: InputRequest, data: bytes) -> InputRequest:
    """Return a copy of `request` with different data.

    Reusing the message would leak memory, because protobuf keeps every earlier value in its arena.
    """
    result = copy.deepcopy(request)
    result.data = data
    return result


def upload_name(user: str, digest: str) -> str:
    """Return the name under which a master stores a user's upload."""
    import hashlib  # Most importers of this module do not need it, and it is slow to load.

    return f"{hashlib.sha256(user.encode()).hexdigest()}-{digest}"
