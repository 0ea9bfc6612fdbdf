"""Limits and conventions of uploads and stdin forwarding, shared by clients and daemons."""

from __future__ import annotations

import re
from typing import Final

MAX_CHUNK_BYTES: Final = 1 << 20
# The URI of an upload is this prefix and the SHA-256 of its archive.
UPLOAD_PREFIX: Final = "upload:"
DIGEST: Final = re.compile(r"[0-9a-f]{64}")
# A command task with this label reads its stdin from WriteInput calls.
STDIN_LABEL: Final = "mesos_py.stdin"
# How long WriteInput waits for a task that does not read.
INPUT_WAIT_S: Final = 5.0
