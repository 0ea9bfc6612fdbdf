"""Label selectors, such as `team, tier != db, zone in (a, b)`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final, NamedTuple

from mesos_py.errors import InvalidValue

_TERM: Final = r"(?:\\.|[-\w.])++"
_SELECTOR: Final = re.compile(
    rf"""\s*+(?P<key>{_TERM})\s*+
    (?: (?P<compare>==|!=)\s*+(?P<one>{_TERM})
      | (?P<member>in|notin)\s*+\(\s*+(?P<many>{_TERM}(?:\s*+,\s*+{_TERM})*+)\s*+\)
    )?\s*+(?:,|\Z)""",
    re.VERBOSE,
)


class Selector(NamedTuple):
    """A condition on a label, which must exist.

    The label's value must be in `values` if `inside` is true, and not in `values` otherwise.
    """

    key: str
    values: frozenset[str]
    inside: bool

    def matches(self, labels: Mapping[str, str]) -> bool:
        """Return whether the labels meet the condition."""
        return self.key in labels and (labels[self.key] in self.values) == self.inside


def parse(text: str) -> list[Selector]:
    """Parse comma-separated selectors. Raises InvalidValue."""
    selectors, position = [], 0
    while position < len(text):
        if (found := _SELECTOR.match(text, position)) is None:
            forms = "KEY, KEY==VALUE, KEY!=VALUE, KEY in (A,B) or KEY notin (A,B)"
            raise InvalidValue("label", text[position:], f"must be {forms}; escape with \\")
        values = map(_unescaped, re.findall(_TERM, found["one"] or found["many"] or ""))
        inside = (found["compare"] or found["member"]) in ("==", "in")
        selectors.append(Selector(_unescaped(found["key"]), frozenset(values), inside))
        position = found.end()
    return selectors


def _unescaped(term: str) -> str:
    return re.sub(r"\\(.)", r"\1", term)
