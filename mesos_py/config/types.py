"""Flag value types, with their parsers, formatters and validators."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from dataclasses import dataclass, replace
from decimal import Decimal
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from mesos_py.base.address import Address, parse_address
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from fractions import Fraction


# Values must fit a signed 64-bit protobuf or SQLite integer.
MAX_INTEGER: Final = 2**63 - 1
# Mesos keeps durations as 64-bit nanoseconds.
MAX_DURATION_S: Final = 9_223_372_036.0


@dataclass(frozen=True)
class Kind[T]:
    """A flag value type.

    `parse` raises ValueError or InvalidValue, and `parse(show(value)) == value` for every value.
    `allowed` describes the valid input for error messages and documentation.
    """

    name: str
    metavar: str
    allowed: str
    parse: Callable[[str], T]
    show: Callable[[T], str]
    # Non-string types that are accepted from TOML and click.
    native: tuple[type, ...] = ()

    def read_field(self, field: str, given: object) -> T:
        """Parse like `read`, but raise InvalidValue with the field name and the allowed values."""
        try:
            return self.read(given)
        except InvalidValue as error:
            raise InvalidValue(field, given, error.reason) from None
        except ValueError as error:
            raise InvalidValue(field, given, self.explain(error)) from None

    def explain(self, error: ValueError) -> str:
        """Return the message of `error`, plus the allowed values unless it already lists them."""
        reason = str(error)
        return reason if reason.endswith(self.allowed) else f"{reason}; allowed: {self.allowed}"

    def read(self, given: object) -> T:
        """Parse a string, or a TOML value of one of the `native` types."""
        if isinstance(given, str):
            return self.parse(given)
        # bool is an int to Python, but `port = true` is a mistake.
        fits = isinstance(given, self.native) and (
            bool in self.native or not isinstance(given, bool)
        )
        if not fits:
            raise ValueError(f"must not be of type {type(given).__name__}")
        if isinstance(given, list):
            if not all(isinstance(item, str) for item in given):
                raise ValueError("must be a list of strings")
            return self.parse(",".join(given))
        if isinstance(given, bool):
            return self.parse("true" if given else "false")
        if isinstance(given, float) and not math.isfinite(given):
            raise ValueError("must be finite")
        # Use fixed-point notation, because the parsers reject exponents.
        return self.parse(f"{Decimal(str(given)):f}")


# --- numbers ----------------------------------------------------------------

_INTEGER = re.compile(r"[+-]?[0-9]{1,40}", re.ASCII)
_NUMBER = re.compile(r"[+-]?[0-9]{1,40}(\.[0-9]{1,400})?", re.ASCII)


def _parse_integer(given: str) -> int:
    if not _INTEGER.fullmatch(given.strip()):
        raise ValueError("is not an integer")
    value = int(given)
    if abs(value) > MAX_INTEGER:
        raise ValueError(f"is larger than {MAX_INTEGER}")
    return value


def _parse_number(given: str) -> float:
    # Stricter than float(): reject exponents, NaN and infinity.
    if not _NUMBER.fullmatch(given.strip()):
        raise ValueError("is not a number")
    return float(given)


def _parse_port(given: str) -> int:
    value = _parse_integer(given)
    if not 0 <= value <= 65535:
        raise ValueError("is not a port")
    return value


integer: Final = Kind("integer", "N", "an integer", _parse_integer, str, (int,))
number: Final = Kind(
    "number", "NUMBER", "a number", _parse_number, lambda v: f"{Decimal(repr(v)):f}", (int, float)
)
port_number: Final = Kind("port_number", "PORT", "a port from 0 to 65535", _parse_port, str, (int,))

# --- quantities with units -----------------------------------------------------------------------

# Short units, plus the Mesos spellings (3rdparty/stout duration.hpp).
_DURATION_UNITS: Final = {
    "ns": Decimal("1e-9"),
    "us": Decimal("1e-6"),
    "ms": Decimal("1e-3"),
    "s": Decimal(1),
    "secs": Decimal(1),
    "m": Decimal(60),
    "mins": Decimal(60),
    "h": Decimal(3600),
    "hrs": Decimal(3600),
    "d": Decimal(86400),
    "days": Decimal(86400),
    "w": Decimal(604800),
    "weeks": Decimal(604800),
}
_DURATION = re.compile(r"(?:[0-9]{1,20}(?:\.[0-9]{1,400})?[a-z]+)+", re.ASCII)
_DURATION_PART = re.compile(r"([0-9.]+)([a-z]+)", re.ASCII)
_PLAIN_AMOUNT = re.compile(r"[0-9]{1,40}(\.[0-9]{1,400})?", re.ASCII)


def parse_duration(given: str) -> float:
    """Convert "10s", "1h30m", "250ms" or "1.5days" to seconds.

    A bare number is in seconds. Raises ValueError.
    """
    compact = given.strip()
    if _PLAIN_AMOUNT.fullmatch(compact):
        seconds = Decimal(compact)
    elif _DURATION.fullmatch(compact):
        seconds = Decimal(0)
        for amount, unit in _DURATION_PART.findall(compact):
            if unit not in _DURATION_UNITS:
                raise ValueError(f"{unit!r} is not a unit of time")
            seconds += Decimal(amount) * _DURATION_UNITS[unit]
    elif compact.startswith("-"):
        raise ValueError("must not be negative")
    else:
        raise ValueError("is not a duration")
    if seconds > MAX_DURATION_S:
        raise ValueError("is longer than 292 years")
    return float(seconds)


def duration_text(seconds: float) -> str:
    """Format a duration in the largest exact unit: 5400.0 -> "90m", 0.25 -> "250ms"."""
    exact = Decimal(repr(seconds))
    for unit in ("w", "d", "h", "m", "s", "ms", "us", "ns"):
        amount = exact / _DURATION_UNITS[unit]
        # Decimal division rounds to 28 digits, so check the round trip.
        if (
            exact
            and amount == amount.to_integral_value()
            and (amount * _DURATION_UNITS[unit] == exact)
        ):
            return f"{amount:.0f}{unit}"
    return f"{exact:f}s" if exact else "0s"


# Powers of 1024, as in Mesos.
_SIZE_UNITS: Final[dict[str, int]] = {
    "B": 1,
    "KB": 2**10,
    "MB": 2**20,
    "GB": 2**30,
    "TB": 2**40,
    "PB": 2**50,
}
_SIZE = re.compile(
    r"\+?((?:\d{1,40}(?:\.\d{0,400})?|\.\d{1,400})(?:E[+-]?\d{1,3})?)\s*(?:([KMGTP])I?B?|(B))?",
    re.ASCII,
)


def _read_size(given: str, bare_unit: str) -> tuple[Fraction, str]:
    """Return the exact number of bytes and the unit that was used. Raises ValueError."""
    from fractions import Fraction

    compact = given.strip().upper()
    match = _SIZE.fullmatch(compact)
    if match is None:
        raise ValueError("must not be negative" if compact.startswith("-") else "is not a size")
    unit = f"{match[2]}B" if match[2] else match[3] or bare_unit
    size = Fraction(Decimal(match[1])) * _SIZE_UNITS[unit]
    if size > MAX_INTEGER:
        raise ValueError(f"is larger than {MAX_INTEGER} bytes")
    return size, unit


def parse_size(given: str) -> int:
    """Convert "512M", "512MB" or "1.1GiB" (powers of 1024) to bytes, rounding up.

    A bare number is in bytes. Raises ValueError, including for a fractional number of bytes.
    """
    size, unit = _read_size(given, "B")
    if unit == "B" and size.denominator != 1:
        raise ValueError("is not a whole number of bytes")
    return math.ceil(size)


def size_text(size: int) -> str:
    """Format a byte count in the largest exact unit: 2**29 -> "512MB"."""
    unit = next(u for u in reversed(_SIZE_UNITS) if not size % _SIZE_UNITS[u]) if size else "B"
    return f"{size // _SIZE_UNITS[unit]}{unit}"


duration_s: Final = Kind(
    "duration_s",
    "DURATION",
    "a duration such as 250ms, 10s, 5m, 1h30m (ns us ms s m h d w)",
    parse_duration,
    duration_text,
    (int, float),
)
size_bytes: Final = Kind(
    "size_bytes",
    "SIZE",
    "a size such as 64KB, 512MB, 2GB (powers of 1024)",
    parse_size,
    size_text,
    (int,),
)


def parse_megabytes(given: str) -> float:
    """Convert "2GB", "2g" or "512MiB" to MB (powers of 1024); a bare number is MB.

    Raises ValueError.
    """
    return float(_read_size(given, "MB")[0] / _SIZE_UNITS["MB"])


megabytes: Final = Kind(
    "megabytes",
    "MB",
    "a number of MB, or a size such as 512MB, 2GB",
    parse_megabytes,
    lambda v: f"{Decimal(repr(v)).normalize():f}",
    (int, float),
)


def _parse_resource_size(given: str) -> float:
    size_mb = parse_megabytes(given)
    # Resources are rounded to thousandths, so a tiny size would become 0. Reject it here, where the
    # error can still show the user's input.
    if 0 < size_mb < 0.0005:
        raise ValueError("is below 0.001 MB, the smallest amount")
    return size_mb


resource_size: Final = replace(megabytes, parse=_parse_resource_size)


@dataclass(frozen=True)
class Rate:
    """A rate limit of `count` events per `per_s` seconds."""

    count: int
    per_s: float


def parse_rate(given: str) -> Rate:
    """Parse a rate such as "1/10mins" or "20/1h". Raises ValueError."""
    count, slash, duration = given.partition("/")
    if not slash:
        raise ValueError("is not of the form N/DURATION")
    rate = Rate(_parse_integer(count), parse_duration(duration))
    if rate.count < 1:
        raise ValueError("must allow at least 1")
    if rate.per_s <= 0:
        raise ValueError("must have a positive duration")
    return rate


def _parse_percent(given: str) -> float:
    percent = _parse_number(given.strip().removesuffix("%"))
    if not 0 <= percent <= 100:
        raise ValueError("must be from 0% to 100%")
    return percent


rate: Final = Kind(
    "rate",
    "N/DURATION",
    "a rate such as 1/10m, 20/1h",
    parse_rate,
    lambda v: f"{v.count}/{duration_text(v.per_s)}",
)
percent: Final = Kind(
    "percent",
    "PERCENT",
    "a percentage such as 30%",
    _parse_percent,
    lambda v: f"{Decimal(repr(v)).normalize():f}%",
    (int, float),
)

# --- strings -------------------------------------------------------------------------------------


def _parse_text(given: str) -> str:
    if "\0" in given:
        raise ValueError("must not contain a null character")
    return given


def _parse_boolean(given: str) -> bool:
    match given.strip().lower():
        case "true" | "yes" | "on" | "1":
            return True
        case "false" | "no" | "off" | "0":
            return False
        case _:
            raise ValueError("is neither true nor false")


def _parse_list(given: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, _parse_text(given).split(","))))


def _parse_path(given: str) -> Path:
    if not _parse_text(given).removeprefix("file://").strip():
        raise ValueError("must not be empty")
    try:
        return Path(given.removeprefix("file://")).expanduser()
    except RuntimeError:
        raise ValueError("names the home directory of an unknown user") from None


def _parse_source(given: str) -> str:
    return given if given.lstrip().startswith("{") else str(_parse_path(given))


text: Final = Kind("text", "TEXT", "text", _parse_text, str)
boolean: Final = Kind(
    "boolean", "BOOL", "true or false", _parse_boolean, lambda v: str(v).lower(), (bool,)
)
text_list: Final = Kind(
    "text_list", "A,B,...", "a comma-separated list", _parse_list, ",".join, (list,)
)
path: Final = Kind("path", "PATH", "a path", _parse_path, str)
# In a configuration file, a relative value is resolved against the file's directory.
config_path: Final = Kind("config_path", "PATH", "a path", _parse_path, str)
# As in Mesos. A file is read by the flag's consumer, so that it can be reloaded.
json_or_path: Final = Kind("json_or_path", "PATH|JSON", "a path or inline JSON", _parse_source, str)
host_port: Final[Kind[Address]] = Kind(
    "host_port", "HOST:PORT", "HOST:PORT or [IPV6]:PORT", parse_address, str
)


def choice(*words: str) -> Kind[str]:
    """Return a flag type that accepts one of `words`, ignoring case."""
    listed = ", ".join(words)

    def parse(given: str) -> str:
        for word in words:
            if word.lower() == given.strip().lower():
                return word
        raise ValueError("is not one of the choices")

    return Kind("choice", "|".join(words), f"one of {listed}", parse, str)


# --- checks -----------------------------------------------------------------


def at_least(low: float) -> Callable[[Any], None]:
    """Return a validator that rejects values below `low`."""

    def check(value: Any) -> None:
        if value < low:
            raise ValueError(f"must be at least {low}")

    return check


def at_most(high: float) -> Callable[[Any], None]:
    """Return a validator that rejects values above `high`."""

    def check(value: Any) -> None:
        if value > high:
            raise ValueError(f"must be at most {high}")

    return check


def between(low: float, high: float) -> Callable[[Any], None]:
    """Return a validator that requires `low <= value <= high`."""

    def check(value: Any) -> None:
        if not low <= value <= high:
            raise ValueError(f"must be from {low} to {high}")

    return check


def not_empty(value: Any) -> None:
    """Raise ValueError if a string or list is empty."""
    if not value:
        raise ValueError("must not be empty")
