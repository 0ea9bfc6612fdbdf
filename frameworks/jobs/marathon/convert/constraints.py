"""Convert constraints to placement rules."""

from __future__ import annotations

import re
from typing import Any, Final

from frameworks.jobs.marathon.convert.report import Report
from frameworks.jobs.marathon.convert.schema import Json, Reader, choice, integer, text
from mesos_py.config import fields
from mesos_py.constraints import compile_pattern
from mesos_py.errors import InvalidValue, shown

MAX_CONSTRAINTS: Final = 64
_BUILT_IN: Final = {"@hostname": "hostname", "@region": "region", "@zone": "zone"}
_ESCAPE: Final = re.compile(r"\\Q.*?(?:\\E|$)|\\.", re.DOTALL)
# Matches Java's nested character classes, such as [a-z&&[^b]] and [a[b]]. RE2 accepts them, but
# with a different meaning.
_CLASS_OPERATION: Final = re.compile(r"\[[^\]\[]*(\[|&&)")


def constraint(*operators: str) -> Reader:
    """Return a reader for [ATTRIBUTE, OPERATOR] or [ATTRIBUTE, OPERATOR, VALUE]."""
    read_operator = choice(*operators)

    def reader(where: str, given: Any, report: Report) -> list[str]:
        if not isinstance(given, list) or len(given) not in (2, 3):
            raise InvalidValue(where, given, "must be [ATTRIBUTE, OPERATOR] and an optional value")
        attribute, operator = fields.name(where, given[0]), read_operator(where, given[1], report)
        value = "" if given[2:] in ([], [None]) else text(where, given[2], report)
        if not value and operator not in ("UNIQUE", "GROUP_BY"):
            raise InvalidValue(where, operator, f"needs a value of {shown(attribute)}")
        if operator == "MAX_PER":
            value = str(integer(1, 100_000)(where, value, report))
        elif operator in ("LIKE", "UNLIKE"):
            _check_pattern(where, value)
        elif operator == "GROUP_BY":
            report.warn(where, "GROUP_BY becomes spread, a preference without a number of groups")
        elif operator == "UNIQUE" and value:
            report.warn(where, "UNIQUE ignores its value")
        return [attribute, operator, value] if value else [attribute, operator]

    return reader


def _check_pattern(where: str, pattern: str) -> None:
    try:
        compile_pattern(where, pattern)
    except InvalidValue as error:
        raise InvalidValue(where, pattern, f"{error.reason} (patterns use RE2 syntax)") from None
    if _CLASS_OPERATION.search(_ESCAPE.sub("x", pattern)):
        raise InvalidValue(where, pattern, "RE2 has no nested or intersected character classes")


def placement(where: str, constraints: list[list[str]], report: Report) -> Json:
    """Convert constraints to the job fields `require`, `avoid`, `max_per` and `spread`."""
    require: dict[str, str] = {}
    avoid: dict[str, list[str]] = {}
    max_per: dict[str, int] = {}
    spread: dict[str, None] = {}
    for attribute, operator, *rest in constraints:
        key, value = _BUILT_IN.get(attribute, attribute), "".join(rest)
        if operator == "GROUP_BY":
            spread[key] = None
        elif operator in ("UNIQUE", "MAX_PER"):
            count = 1 if operator == "UNIQUE" else int(value)
            max_per[key] = min(count, max_per.get(key, count))
        elif operator == "UNLIKE":
            avoid.setdefault(key, []).append(value)
        else:
            pattern = value if operator == "LIKE" else _literal(value)
            if require.setdefault(key, pattern) != pattern:
                reason = f"is a second requirement for {shown(key)}; combine them in one LIKE"
                report.refuse(where, value, reason)
    return {
        "require": require,
        "avoid": {key: _any_of(patterns) for key, patterns in avoid.items()},
        "max_per": max_per,
        "spread": list(spread),
    }


def _any_of(patterns: list[str]) -> str:
    return patterns[0] if len(patterns) == 1 else "|".join(f"(?:{each})" for each in patterns)


def _literal(value: str) -> str:
    forms = [value]
    if re.fullmatch(r"[0-9]{1,15}(\.[0-9]+)?", value):
        # Also match the number's shortest form, such as "2" for "2.0", because agent attributes are
        # formatted that way.
        forms.append(f"{float(value):.15g}")
    return "|".join(re.sub(r"[\\.+*?()|\[\]{}^$]", r"\\\g<0>", f) for f in dict.fromkeys(forms))
