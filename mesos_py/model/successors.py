"""The messages with which a scheduler brings a running task to its next version.

They travel like the messages of `templates`, and the agent answers each with a `templates.Result`.
They have their own executor ID, because the master lets only a scheduler that may run tasks as the
task's user send them.
"""

from __future__ import annotations

import contextlib
import json
from base64 import b64decode, b64encode
from collections.abc import Sequence
from typing import Final, NamedTuple

from google.protobuf.message import DecodeError

from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.model import templates
from mesos_py.v1.types_pb2 import TaskInfo

EXECUTOR_ID: Final = "mesos-py.successors"


class Prepare(NamedTuple):
    """A request to try the templates of `task`, and with `downloads` to get its images and files.

    `task` has the ID of the running task that it will replace.
    """

    token: str
    task: TaskInfo
    downloads: bool


class Edit(NamedTuple):
    """A refresh that first replaces the text of each of the tasks' templates."""

    refresh: templates.Refresh
    texts: Sequence[str]


def encode(message: Prepare | Edit) -> bytes:
    """Encode a scheduler's message."""
    return json.dumps(message, default=lambda t: b64encode(t.SerializeToString()).decode()).encode()


def decode(data: bytes) -> Prepare | Edit:
    """Decode a scheduler's message. Raises InvalidValue."""
    match templates.parse_json(data):
        case [str(token), str(task), bool(downloads)]:
            with contextlib.suppress(ValueError, DecodeError):
                return Prepare(token[:100], TaskInfo.FromString(b64decode(task)), downloads)
        case [refresh, given]:
            texts = fields.items("texts", given, templates.MAX_TEMPLATES, fields.text)
            if sum(map(len, texts)) <= templates.MAX_TEXT_BYTES:
                return Edit(templates.decode_refresh(json.dumps(refresh).encode()), texts)
    raise InvalidValue("data", f"{len(data)} bytes", "does not describe a task's next version")
