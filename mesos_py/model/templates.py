"""The messages with which a scheduler keeps the templates of its running tasks up to date.

Requests and replies travel as executor messages, which can be lost. The scheduler therefore repeats
a `Refresh` until the agent has answered for every task.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import notice_signal_name

# The executor ID under which the agent itself receives and sends these messages.
EXECUTOR_ID: Final = "mesos-py.templates"
# The values of `on_change` that are not signals.
RESTART: Final = "restart"
NONE: Final = "none"
MAX_TEMPLATES: Final = 32
MAX_TEXT_BYTES: Final = 64 * 1024
MAX_ENDPOINT_BYTES: Final = 1024 * 1024
_MAX_TASKS: Final = 100_000


class Refresh(NamedTuple):
    """A scheduler's message that gives an agent new endpoints for its tasks' templates.

    `endpoints` has the format of `TaskTemplates.endpoints`.
    """

    token: str
    task_ids: Sequence[str]
    endpoints: str


class Result(NamedTuple):
    """An agent's reply about one task's templates. `token` identifies the `Refresh` request."""

    token: str
    # Whether a template with `on_change = "restart"` now renders differently from the version that
    # the task has.
    outdated: bool = False
    problem: str = ""


def encode(message: Refresh | Mapping[str, Result]) -> bytes:
    """Encode a scheduler's `Refresh`, or an agent's results by task ID."""
    return json.dumps(message, separators=(",", ":")).encode()


def decode_refresh(data: bytes) -> Refresh:
    """Decode a scheduler's message. Raises InvalidValue."""
    match parse_json(data):
        case [str(token), task_ids, str(endpoints)] if (
            len(token + endpoints) <= 2 * MAX_ENDPOINT_BYTES
        ):
            return Refresh(
                token[:100], fields.items("tasks", task_ids, _MAX_TASKS, fields.name), endpoints
            )
    raise InvalidValue("data", f"{len(data)} bytes", "is not a template refresh")


def decode_results(data: bytes) -> dict[str, Result]:
    """Decode an agent's message. Raises InvalidValue."""
    results = {}
    for task_id, given in fields.table("data", parse_json(data)).items():
        match given:
            case [str(token), bool(outdated), problem]:
                results[task_id] = Result(token, outdated, fields.text("problem", problem))
            case _:
                raise InvalidValue("data", task_id, "has no valid template result")
    return results


def parse_on_change(field: str, value: object) -> str:
    """Return RESTART, NONE or the full name of a signal. Raises InvalidValue."""
    if isinstance(value, str) and value.lower() in (RESTART, NONE):
        return value.lower()
    try:
        return notice_signal_name(field, value)
    except InvalidValue:
        reason = 'must be "restart", "none" or a signal that a program can handle, such as "SIGHUP"'
        raise InvalidValue(field, value, reason) from None


def parse_json(data: bytes) -> Any:
    """Parse the JSON of a message. Raises InvalidValue."""
    text = data.decode(errors="replace")
    return textfiles.parse_strict_json("data", text, source=f"{len(data)} bytes")
