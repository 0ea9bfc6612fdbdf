"""Conversion of task exceptions into messages for the driver."""

from __future__ import annotations

import contextlib
import pickle
import traceback
from pathlib import Path
from typing import Final

from frameworks.rdd import errors
from frameworks.rdd.executor import pickling
from frameworks.rdd.protocol.messages import FetchLost, Raised
from mesos_py.errors import shortened

_PACKAGE_DIR: Final = str(Path(errors.__file__).parent)
_RUNTIME: Final = str(Path(errors.__file__).parents[1] / "runtime")
_MAX_MESSAGE: Final = 4000
_MAX_TRACEBACK: Final = 64 << 10
_MAX_EXCEPTION: Final = 1 << 20


def exception_outcome(error: BaseException, *, fatal: bool = False) -> Raised:
    """Describe an exception for the driver. `fatal` means that the task must not be retried."""
    kind = type(error)
    return Raised(
        kind=kind.__qualname__ if kind.__module__ == "builtins" else _full_name(kind),
        message=shortened(_safe_str(error), _MAX_MESSAGE),
        traceback=shortened(format_traceback(error), _MAX_TRACEBACK),
        exception=_try_pickle(error),
        fatal=fatal,
    )


def fetch_failure_outcome(error: errors.FetchFailed) -> FetchLost:
    fields = error.fields
    return FetchLost(
        shuffle_id=int(str(fields["shuffle_id"])),
        map_index=int(str(fields["map_index"])),
        executor_id=str(fields["executor_id"]),
        message=error.message,
    )


def format_traceback(error: BaseException) -> str:
    """Format a traceback without engine frames, including those in causes and exception groups."""
    try:
        whole = traceback.TracebackException.from_exception(error, compact=True)
        _trim(whole, set())
        return "".join(whole.format()).rstrip("\n")
    except Exception as other:
        # A user-defined __str__ or __notes__ raised.
        return f"{type(error).__qualname__} (cannot format its traceback: {other!r})"


def _trim(part: traceback.TracebackException, seen: set[int]) -> None:
    if id(part) in seen:
        return
    seen.add(id(part))
    users = [frame for frame in part.stack if not _is_internal(frame.filename)]
    if users:
        part.stack = traceback.StackSummary.from_list(users)
    for other in (part.__cause__, part.__context__, *(part.exceptions or ())):
        if other is not None:
            _trim(other, seen)


def _is_internal(filename: str) -> bool:
    return filename.startswith((_PACKAGE_DIR, _RUNTIME))


def _full_name(kind: type[BaseException]) -> str:
    module = "" if kind.__module__ == "__main__" else f"{kind.__module__}."
    return f"{module}{kind.__qualname__}"


def _safe_str(error: BaseException) -> str:
    try:
        return str(error)
    except Exception as other:
        return f"(str() failed: {type(other).__qualname__})"


def _try_pickle(error: BaseException) -> bytes:
    """Pickle an exception, or return b"" if it is too large or does not round-trip.

    Many exception constructors do not accept their own `args`.
    """
    with contextlib.suppress(Exception):
        data = pickling.dumps(error)
        if len(data) <= _MAX_EXCEPTION and isinstance(pickle.loads(data), BaseException):
            return data
    return b""
