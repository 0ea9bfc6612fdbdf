"""The kernel's limit on one argument or environment variable of a new process."""

from __future__ import annotations

from typing import Final

from mesos_py.errors import InvalidValue

# MAX_ARG_STRLEN of Linux, without the closing NUL. A shell command is one argument of `sh -c`.
MAX_BYTES: Final = 128 * 1024 - 1


def check(field: str, text: str) -> None:
    """Raise InvalidValue if Linux would refuse an argument, or a variable given as NAME=VALUE."""
    if (size := len(text.encode(errors="replace"))) > MAX_BYTES:
        reason = f"must have at most {MAX_BYTES} bytes to be passed to a program; send it as a file"
        raise InvalidValue(field, f"{size} bytes", reason)
