"""The run-time support for mutation tests, which instrumented modules import as `_mutants`.

Every instrumented authorization check calls this module with its number. The check that is the
active mutant always allows the request, and other checks decide as usual. Every denial, even an
overruled denial, is appended to a trace file. The trace and the active mutant's number are files
beside this module, so that all daemons share them.
"""

from __future__ import annotations

import contextlib
import contextvars
import dataclasses
import functools
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

ACTIVE: Final = Path(__file__).with_name("active-mutant")
TRACE: Final = Path(__file__).with_name("denials")
NO_MUTANT: Final = -1

# The decision methods of `Authorizer`, each with a function that makes its result permissive.
DECISIONS: Final[dict[str, Callable[[Any], Any]]] = {
    "decide": lambda decision: decision._replace(allowed=True),
    "allows_all": lambda _: True,
    "is_administrator": lambda _: True,
    "has_administrator": lambda _: True,
    # False is the permissive result here, because True makes the master require an extra
    # permission.
    "grants_object": lambda _: False,
}

# The numbers of the authorization checks that are currently executing.
_enclosing: Final = contextvars.ContextVar[tuple[int, ...]]("enclosing", default=())
_active = int(ACTIVE.read_text()) if ACTIVE.exists() else NO_MUTANT
# Keep references to the real functions, because tests patch `os` to simulate failures.
_open, _write, _close = os.open, os.write, os.close


def activate(number: int) -> None:
    """Disable one check in this process, and in the processes that start from now on."""
    global _active  # noqa: PLW0603
    _active = number
    ACTIVE.write_text(str(number))


def take_denials() -> set[int]:
    """Return the numbers of the checks that denied a request since the last call.

    A disabled check is included if it would have denied a request.
    """
    found = set(map(int, TRACE.read_bytes().split()))
    os.truncate(TRACE, 0)
    return found


def _is_overruled(*own: int) -> bool:
    """Record a denial in the trace file, and return whether the active mutant overrules it."""
    numbers = (*own, *_enclosing.get())
    # Ignore write errors. A lost record can only make a tested check look untested.
    with contextlib.suppress(OSError):
        fd = _open(TRACE, os.O_WRONLY | os.O_APPEND)
        try:
            _write(fd, "".join(f"{each}\n" for each in numbers).encode())
        finally:
            _close(fd)
    return _active in numbers


def install(authorizer: type) -> None:
    """Patch the `Authorizer` class, so that the disabled authorization check always passes."""

    def wrap(method: Callable[..., Any], permissive: Callable[[Any], Any]) -> Callable[..., Any]:
        @functools.wraps(method)
        def decide(*args: Any, **kwargs: Any) -> Any:
            result = method(*args, **kwargs)
            if (allowing := permissive(result)) == result:
                return result
            marks = [n for each in (*args, *kwargs.values()) for n in getattr(each, "marks", ())]
            return allowing if _is_overruled(*marks) else result

        return decide

    for name, permissive in DECISIONS.items():
        setattr(authorizer, name, wrap(getattr(authorizer, name), permissive))


def call(number: int, function: Callable[..., Any]) -> Callable[..., Any]:
    """Wrap `function` so that its authorization decisions are attributed to check `number`."""

    def attributed(*args: Any, **kwargs: Any) -> Any:
        token = _enclosing.set((*_enclosing.get(), number))
        try:
            return function(*args, **kwargs)
        finally:
            _enclosing.reset(token)

    return attributed


def action(number: int, member: Any) -> Any:
    """Return a copy of an `Action` that is tagged with the number of an authorization check.

    While that check is disabled, the authorizer allows the tagged action.
    """
    marked: Any = str.__new__(type(member), member)
    vars(marked).update(vars(member), marks=(*getattr(member, "marks", ()), number))
    return marked


def hold(number: int, method: Callable[..., None]) -> Callable[..., None]:
    """Wrap `Caller.hold`, so that disabling check `number` skips rechecking the permission."""

    def marked(member: Any, *target: Any) -> None:
        if _active != number:
            method(action(number, member), *target)
        else:
            _is_overruled(number)

    return marked


def route(number: int, access: Any) -> Any:
    """Return a copy of a route's `Access`, with its action tagged with a check's number."""
    return dataclasses.replace(access, action=action(number, access.action))


def allows(number: int, condition: object) -> bool:
    """Evaluate a condition that is true if the request may proceed."""
    return bool(condition) or _is_overruled(number)


def refuses(number: int, condition: object) -> bool:
    """Evaluate a condition that is true if the request must be refused."""
    return bool(condition) and not _is_overruled(number)
