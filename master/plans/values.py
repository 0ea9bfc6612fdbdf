"""Convert the TOML values of a plan. Each converter raises ValueError with the rule it enforces."""

from __future__ import annotations

import contextlib
import itertools
import re
import zoneinfo
from collections.abc import Callable
from datetime import date, datetime, time
from typing import Any, Final

from master.allocator.plan.expressions import Expression
from master.allocator.plan.model import SELF, Amount, Hosts
from mesos_py.base.ids import MAX_ID_BYTES
from mesos_py.config import fields
from mesos_py.config.types import parse_duration
from mesos_py.errors import InvalidValue, shown
from mesos_py.policy import parse_amounts

type Converter = Callable[[Any], Any]

MAX_DEPTH: Final = 16
MAX_HOSTS: Final = 100_000
MAX_SLOTS: Final = 10**9
MAX_DURATION_S: Final = 7 * 86400.0
DAYS: Final = ("mon", "tue", "wed", "thu", "fri", "sat", "sun")

_NAME: Final = re.compile(r"[A-Za-z][A-Za-z0-9_-]{0,127}")
_NAME_RULE: Final = "start with a letter, use A-Z a-z 0-9 - _, and have at most 128 characters"
_PERCENT: Final = re.compile(r"([0-9]{1,3}(?:\.[0-9]{1,3})?) ?%")
_CLOCK: Final = re.compile(r"([0-9]{1,2}):([0-5][0-9])")
_HOST: Final = re.compile(r"[a-z0-9_.:-]{1,255}")
_HOST_RANGE: Final = re.compile(r"([0-9]{1,9})(?:-([0-9]{1,9}))?")


def _converter[T](
    validator: Callable[..., T], *args: object, **options: object
) -> Callable[[Any], T]:
    """Wrap a validator from `fields`, keeping only the reason of its errors.

    The plan parser adds the location of the invalid value itself.
    """

    def convert(value: Any) -> T:
        try:
            return validator("", value, *args, **options)
        except InvalidValue as error:
            raise ValueError(error.reason) from None

    return convert


_boolean: Final = _converter(fields.boolean)
text: Final = _converter(fields.string)
_array: Final = _converter(fields.array)


def boolean(value: Any) -> bool:
    return _boolean(fields.unquote_boolean(value))


def label(value: Any) -> str:
    if not 0 < len(text(value).strip()) <= 128 or not value.isprintable():
        raise ValueError("must have 1 to 128 printable characters")
    return text(value)


def name(value: Any) -> str:
    if not _NAME.fullmatch(text(value)):
        raise ValueError(f"names must {_NAME_RULE}")
    return text(value)


def path(value: Any) -> str:
    """Convert a consumer path. A leading slash is dropped, since roles have none."""
    found = text(value).removeprefix("/")
    parts = found.removesuffix(f"/{SELF}").split("/")
    if found != "*" and not all(map(_NAME.fullmatch, parts)):
        raise ValueError(f"the parts of a path must {_NAME_RULE}")
    if len(parts) > MAX_DEPTH or len(found) > MAX_ID_BYTES:
        raise ValueError(f"must have at most {MAX_DEPTH} parts and {MAX_ID_BYTES} characters")
    return found


def choice(*allowed: str) -> Converter:
    return _converter(fields.choice, *allowed)


def integer(low: int, high: int) -> Converter:
    convert = _converter(fields.integer, low, high, exact=True)
    return lambda value: convert(fields.unquote_number(value))


def number(low: float, high: float) -> Converter:
    convert = _converter(fields.number, low, high)
    return lambda value: convert(fields.unquote_number(value))


def ratio(value: Any) -> float:
    value = fields.unquote_number(value)
    if type(value) not in (int, float) or not (value == 0 or 0.001 <= value <= 1e9):
        raise ValueError("must be a number >= 0: either 0, or from 0.001 to 1e9")
    return float(value)


def duration(value: Any) -> float:
    """Convert "30s", "5m" or a number of seconds."""
    try:
        seconds = parse_duration(str(value) if type(value) in (int, float, str) else "")
    except ValueError:
        raise ValueError('must be a duration such as "30s" or "5m"') from None
    if seconds > MAX_DURATION_S:
        raise ValueError("must be at most 7 days")
    return seconds


def positive_duration(value: Any) -> float:
    if (seconds := duration(value)) < 0.1:
        raise ValueError("must be at least 100ms")
    return seconds


def no_announcement(value: Any) -> None:
    if duration(value):
        raise ValueError('must be "0s": announcing a switch ahead of time is not supported')


def listed(item: Converter) -> Converter:
    def convert(value: Any) -> tuple[Any, ...]:
        found = []
        for each in _array(value):
            try:
                found.append(item(each))
            except ValueError as error:
                raise ValueError(f"{shown(each)}: {error}") from None
        return tuple(found)

    return convert


def non_empty(converter: Converter) -> Converter:
    def convert(value: Any) -> Any:
        if not (found := converter(value)):
            raise ValueError("must not be empty")
        return found

    return convert


def resources(value: Any) -> dict[str, int]:
    try:
        return parse_amounts("resources", text(value))
    except InvalidValue as error:
        raise ValueError(f'must be resources such as "cpus:4;mem:8192" ({error.message})') from None


def slot(value: Any) -> dict[str, int]:
    if not all((found := resources(value)).values()):
        raise ValueError("must not contain an amount of 0")
    return found


def amount(units: str) -> Converter:
    """Return the converter for quantities in a plan with these units."""
    own = "a whole number of slots" if units == "slots" else 'resources such as "cpus:4;mem:8192"'

    def convert(value: Any) -> Amount:
        value = fields.unquote_number(value)
        if type(value) is int and 0 <= value <= (MAX_SLOTS if units == "slots" else 0):
            return Amount("slots", value)
        if isinstance(value, dict) and list(value) == ["hosts"]:
            return Amount("hosts", integer(0, MAX_HOSTS)(value["hosts"]))
        if isinstance(value, str) and (match := _PERCENT.fullmatch(value.strip())):
            if float(match[1]) > 100:
                raise ValueError("must be at most 100%")
            return Amount("percent", round(float(match[1]) * 1000))
        if isinstance(value, str) and units == "resources":
            return Amount("resources", scalars=resources(value))
        raise ValueError(f'must be {own}, a percentage such as "25%", or {{hosts = N}}')

    return convert


def zone(value: Any) -> zoneinfo.ZoneInfo:
    # "localtime" could differ between masters.
    if text(value) != "localtime":
        with contextlib.suppress(KeyError, ValueError, OSError, ImportError, TypeError):
            return zoneinfo.ZoneInfo(value)
    raise ValueError('is not an IANA time zone, such as "Europe/Berlin" or "UTC"')


def clock(value: Any) -> int:
    """Convert "HH:MM" to minutes since midnight."""
    if isinstance(value, time) and not value.second and not value.microsecond:
        return value.hour * 60 + value.minute
    match = _CLOCK.fullmatch(value) if isinstance(value, str) else None
    if match is None or (minutes := int(match[1]) * 60 + int(match[2])) > 1440:
        raise ValueError('must be a time from "00:00" to "24:00"')
    return minutes


def clock_text(minutes: int) -> str:
    return f"{minutes // 60:02}:{minutes % 60:02}"


def weekday(value: Any) -> int:
    return DAYS.index(choice(*DAYS)(text(value).lower()))


def day(value: Any) -> date:
    if isinstance(value, str):
        with contextlib.suppress(ValueError):
            value = date.fromisoformat(value)
    if not isinstance(value, date) or isinstance(value, datetime) or not 1970 < value.year < 9999:
        raise ValueError('must be a date such as "2027-01-31"')
    return value


def hosts(value: Any) -> frozenset[str]:
    """Expand host names with ranges, such as "node[01-10,15]"."""
    found: set[str] = set()
    budget = MAX_HOSTS
    for pattern in listed(text)(value):
        pieces = re.split(r"\[([^\[\]]*)\]", pattern.lower())
        options = [_expand(each) if n % 2 else [each] for n, each in enumerate(pieces[:17])]
        for parts in itertools.product(*options):
            if len(pieces) > 17 or not _HOST.fullmatch(host := "".join(parts)):
                raise ValueError(f'{shown(pattern)} is not a host name or a range like "node[1-9]"')
            if (budget := budget - 1) < 0:
                raise ValueError(f"must name at most {MAX_HOSTS} hosts")
            found.add(host)
    return frozenset(found)


def _expand(ranges: str) -> list[str]:
    found: list[str] = []
    for item in ranges.split(","):
        match = _HOST_RANGE.fullmatch(item.strip())
        if match is None or int(match[2] or match[1]) < int(match[1]):
            raise ValueError(f"{shown(item)} is not a number or an ascending range")
        numbers = range(int(match[1]), int(match[2] or match[1]) + 1)
        if len(found) + len(numbers) > MAX_HOSTS:
            raise ValueError(f"must name at most {MAX_HOSTS} hosts")
        found += (str(each).zfill(len(match[1])) for each in numbers)
    return found


def condition(value: Any) -> Expression:
    if not (found := Expression(text(value))).is_condition:
        raise ValueError("must be a condition, such as 'rack == \"r1\" and cpus >= 4'")
    return found


def owned_hosts(value: Any) -> Hosts:
    """Convert an array of host names, which may be empty, or {where = CONDITION}."""
    if isinstance(value, list):
        return Hosts(names=hosts(value))
    if isinstance(value, dict) and list(value) == ["where"]:
        try:
            return Hosts(where=condition(value["where"]))
        except ValueError as error:
            raise ValueError(f"where {error}") from None
    raise ValueError('must be host names such as ["node[1-4]"], or {where = "gpus > 0"}')


def slot_count(value: Any) -> Expression:
    given = value if isinstance(value, str) else str(integer(1, 1_000_000)(value))
    if (found := Expression(given)).is_condition:
        raise ValueError('must be a number or a formula, such as "cpus * 2"')
    return found
