"""Parsers for the value types of Spark properties."""

from __future__ import annotations

import math
import re
from dataclasses import replace
from typing import Final

from mesos_py.config import types
from mesos_py.config.types import Kind

_JVM_SIZE: Final = re.compile(r"([0-9]{1,18})\s*(?:([bkmgtp])(?:i?b)?)?", re.ASCII | re.IGNORECASE)
_UNITS: Final[dict[str, int]] = {unit: 1024**power for power, unit in enumerate("bkmgtp")}


def _size(default_unit: str) -> Kind[int]:
    def parse(given: str) -> int:
        match = _JVM_SIZE.fullmatch(given.strip())
        if match is None:
            raise ValueError("is not a size")
        return int(match[1]) * _UNITS[(match[2] or default_unit).lower()]

    def show(value: int) -> str:
        # The JVM writes 512m, not 512MB.
        return re.sub("(?<=[a-z])b$", "", types.size_text(value).lower())

    allowed = f"a size such as 512m or 2g (without a unit: {default_unit})"
    return Kind("jvm_size", "SIZE", allowed, parse, show, (int,))


def size_option(option: str, given: str) -> str:
    """Translate the value of a memory option to a size that Spark and the JVM accept.

    Spark rejects fractions and the suffix "MiB", and -Xmx rejects "MB". Raises InvalidValue naming
    `option`.
    """
    if match := _JVM_SIZE.fullmatch(given.strip()):
        return match[1] + (match[2] or "")
    return f"{math.ceil(types.megabytes.read_field(option, given))}m"


def _duration(default_unit: str) -> Kind[float]:
    def parse(given: str) -> float:
        text = given.strip().lower()
        if text == "infinity":
            return types.MAX_DURATION_S
        if text.isdecimal():
            text += default_unit
        return types.parse_duration(re.sub("min$", "m", text))

    allowed = f"a duration such as 250ms, 10s or 5min (without a unit: {default_unit})"
    return replace(types.duration_s, parse=parse, allowed=allowed)


def _double(given: str) -> float:
    try:
        value = float(given.strip().rstrip("dDfF"))
    except ValueError:
        raise ValueError("is not a number") from None
    if not math.isfinite(value):
        raise ValueError("is not a number")
    return value


def split_list(given: str) -> tuple[str, ...]:
    return tuple(filter(None, map(str.strip, given.split(","))))


SECONDS: Final = _duration("s")
MILLISECONDS: Final = _duration("ms")
DOUBLE: Final = replace(types.number, parse=_double)
LIST: Final = replace(types.text_list, parse=split_list)
BYTES: Final = _size("b")
MEBIBYTES: Final = _size("m")
