"""The `backoff` table: how long a service's instance waits before it starts again."""

from __future__ import annotations

import math
from typing import Final, NamedTuple

from frameworks.common import job_fields
from mesos_py.config import fields

# Every restart writes to the registry, so a crash loop must not run at full speed.
MIN_DELAY_S: Final = 0.1
MAX_FACTOR: Final = 1000


class Backoff(NamedTuple):
    """An exponential backoff."""

    first_s: float = 1.0
    factor: float = 2.0
    max_s: float = 300.0

    def delay_s(self, earlier_failures: int) -> float:
        """Return the delay after a failure."""
        try:
            return min(self.first_s * math.pow(self.factor, earlier_failures), self.max_s)
        except OverflowError:
            return self.max_s


DEFAULT_BACKOFF: Final = Backoff()


def parse_backoff(value: object) -> Backoff:
    """Validate the `backoff` table."""
    given, usual = fields.table("backoff", value, ("delay", "factor", "max_delay")), DEFAULT_BACKOFF
    first_s = job_fields.duration("backoff.delay", given.get("delay", usual.first_s), MIN_DELAY_S)
    factor = fields.number("backoff.factor", given.get("factor", usual.factor), 1, MAX_FACTOR)
    limit = given.get("max_delay", max(first_s, usual.max_s))
    return Backoff(first_s, factor, job_fields.duration("backoff.max_delay", limit, first_s))
