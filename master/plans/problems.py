"""Errors and warnings about a plan."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from mesos_py.errors import InvalidValue, shown

# The warning code for a plan that has no effect, because the master runs a different allocator.
NOT_FOLLOWED: Final = "W10"


@dataclass(frozen=True, slots=True)
class Problem:
    """A finding about one value. Codes that start with E reject the plan, and W only warn.

    `where` is the path to show. The remaining fields locate the value in the plan editor.
    """

    code: str
    where: str
    value: object
    reason: str
    consumer: str = ""
    key: str = ""
    interval: str = ""
    group: str = ""

    @property
    def is_error(self) -> bool:
        return self.code.startswith("E")

    @property
    def message(self) -> str:
        value = str(self.value).lower() if isinstance(self.value, bool) else shown(self.value)
        return ": ".join(
            (self.where, self.reason) if self.value is None else (self.where, value, self.reason)
        )


def raise_first(problems: Iterable[Problem]) -> None:
    """Raise InvalidValue for the first error, if there is one."""
    errors = [each for each in problems if each.is_error]
    if errors:
        first, more = errors[0], len(errors) - 1
        suffix = f" ({first.code}; {more} more)" if more else f" ({first.code})"
        error = InvalidValue(first.where, first.value, first.reason + suffix)
        # Some problems, such as syntax errors, have no value to show.
        error.message = first.message + suffix
        error.args = (error.message,)
        raise error
