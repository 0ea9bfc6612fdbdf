"""Parsing of `--env NAME[=VALUE]` and UTF-8 validation of arguments."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.v1.types_pb2 import Environment

HELP: Final = "Set an environment variable. NAME alone copies its local value. Repeatable."
_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_INVALID_VARIABLE: Final = (
    "must be NAME=VALUE, where NAME has only ASCII letters, digits and _, and no leading digit"
)


def variables_of(items: Iterable[str]) -> list[Environment.Variable]:
    """Convert --env values to protobuf. Raises InvalidValue for an invalid or unset name."""
    from mesos_py.v1.types_pb2 import Environment

    result = []
    for item in items:
        name, equals, value = item.partition("=")
        if not _NAME.fullmatch(name):
            raise InvalidValue("--env", item, _INVALID_VARIABLE)
        if not equals:
            if name not in os.environ:
                raise InvalidValue("--env", item, "is not set in the environment; use NAME=VALUE")
            value = os.environ[name]
        require_text("--env", f"{name}={value}")
        result.append(Environment.Variable(name=name, type=Environment.Variable.VALUE, value=value))
    return result


def require_text(field: str, value: str) -> None:
    """Raise InvalidValue unless `value` can be encoded as UTF-8.

    Protobuf strings must be UTF-8, but arguments and variables can contain arbitrary bytes.
    """
    try:
        value.encode()
    except UnicodeEncodeError:
        raise InvalidValue(field, value, "must be UTF-8") from None
