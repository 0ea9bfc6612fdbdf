"""Parse the JSON that Mesos accepts for `--rate_limits`."""

from __future__ import annotations

import math
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue

FIELD: Final = "rate-limits"
# The default and the maximum number of queued calls. Mesos has no bound.
MAX_CAPACITY: Final = 100_000


class Limit(NamedTuple):
    """A rate in calls per second, and the number of calls that may wait."""

    qps: float
    capacity: int


@dataclass(frozen=True, slots=True)
class RateLimits:
    """The limits by principal, where None is unlimited. All other callers share `default`."""

    limits: dict[str, Limit | None] = field(default_factory=dict)
    default: Limit | None = None


def parse_rate_limits(text: str, source: str) -> RateLimits:
    """Parse a rate limit document. Raises InvalidValue with the path of the offending value."""
    keys = ("limits", "aggregate_default_qps", "aggregate_default_capacity")
    document = textfiles.parse_strict_json(FIELD, text, source=source)
    content = fields.json_object(FIELD, document, keys)
    limits: dict[str, Limit | None] = {}
    for index, row in enumerate(fields.array(f"{FIELD}.limits", content.get("limits", []))):
        where = f"{FIELD}.limits[{index}]"
        row = fields.json_object(where, row, ("principal", "qps", "capacity"), ("principal",))
        principal = fields.string(f"{where}.principal", row["principal"])
        if principal in limits:
            raise InvalidValue(f"{where}.principal", principal, "appears twice")
        limits[principal] = _limit(f"{where}.", row.get("qps"), row.get("capacity"))
    default = _limit(f"{FIELD}.aggregate_default_", content.get(keys[1]), content.get(keys[2]))
    return RateLimits(limits, default)


def _limit(prefix: str, qps: object, capacity: object) -> Limit | None:
    if qps is None:
        if capacity is not None:
            raise InvalidValue(f"{prefix}capacity", capacity, "has no effect without qps")
        return None
    rate = _number(qps)
    if not 0 < rate < math.inf:
        raise InvalidValue(f"{prefix}qps", qps, "must be a positive number")
    size = MAX_CAPACITY if capacity is None else _number(capacity)
    if not (0 <= size <= MAX_CAPACITY and size == int(size)):
        raise InvalidValue(
            f"{prefix}capacity", capacity, f"must be an integer from 0 to {MAX_CAPACITY}"
        )
    return Limit(rate, int(size))


def _number(value: object) -> float:
    """Convert a number, which Mesos also accepts in quotes. Return NaN for anything else."""
    if isinstance(value, bool) or not isinstance(value, (int, float, str)):
        return math.nan
    try:
        return float(value)
    except ValueError, OverflowError:
        return math.nan
