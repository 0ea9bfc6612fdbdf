"""Compare simulated results with published values, published trends and formulas."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final, Literal, NamedTuple

from master.simulator.metrics import Json

TOLERANCE: Final = 0.25
_KINDS: Final = {
    "value": f"Published values (reproduced means within {TOLERANCE:.0%})",
    "trend": "Published trends",
    "check": "Checks against formulas and calibrated inputs",
}


class Comparison(NamedTuple):
    """An expected result and the result that the simulator measured.

    The kinds "value" and "trend" compare with a paper. The kind "check" compares with a result that
    follows from the inputs, and so validates only the simulator.
    """

    kind: Literal["value", "trend", "check"]
    subject: str
    published: str
    measured: str
    verdict: Literal["reproduced", "better", "worse", "not comparable", "agrees", "differs"]

    def row(self, figure: str) -> Json:
        """Return the comparison as JSON. The `reproduced` key is true if the results match."""
        matches = self.verdict in ("reproduced", "agrees")
        return {"figure": figure, **self._asdict(), "reproduced": matches}


def published_value(
    subject: str,
    published: float | tuple[float, float],
    measured: float,
    *,
    higher_is_better: bool = False,
) -> Comparison:
    """Compare a measurement with a published number, or the nearest point of a published range."""
    low, high = published if isinstance(published, tuple) else (published, published)
    texts = subject, f"{low:g}" if low == high else f"{low:g} to {high:g}", f"{measured:.3g}"
    if (1 - TOLERANCE) * low <= measured <= (1 + TOLERANCE) * high:
        return Comparison("value", *texts, "reproduced")
    better = measured > high if higher_is_better else measured < low
    return Comparison("value", *texts, "better" if better else "worse")


def not_comparable(subject: str, published: str, measured: float) -> Comparison:
    """Report a measurement without a verdict, because its inputs differ from the paper's."""
    return Comparison("value", subject, published, f"{measured:.3g}", "not comparable")


def trend(subject: str, published: str, measured: str, agrees: bool) -> Comparison:
    """Compare a measurement with a qualitative statement in a paper."""
    return Comparison("trend", subject, published, measured, "agrees" if agrees else "differs")


def unchanged(subject: str, ratio: float, tolerance: float) -> Comparison:
    """Check that the ratio of two results is near 1, where a paper says that they are alike."""
    return trend(subject, f"1 ± {tolerance:.0%}", f"{ratio:.3g}", abs(ratio - 1) <= tolerance)


def check(subject: str, expected: str, measured: str, agrees: bool) -> Comparison:
    """Compare a measurement with a result that follows from the simulator's inputs."""
    return Comparison("check", subject, expected, measured, "agrees" if agrees else "differs")


def close(subject: str, expected: float, measured: float, tolerance: float) -> Comparison:
    """Check a number against a formula, with a relative tolerance."""
    within = abs(measured - expected) <= tolerance * abs(expected)
    return check(subject, f"{expected:.3g} ± {tolerance:.0%}", f"{measured:.3g}", within)


def summarize(rows: Iterable[Json]) -> Iterator[str]:
    """Yield one line of counts for each kind of comparison that occurs."""
    counts = sorted(Counter((row["kind"], row["verdict"]) for row in rows).items())
    for kind, title in _KINDS.items():
        if parts := [f"{verdict} {count}" for (each, verdict), count in counts if each == kind]:
            yield f"{title}: {', '.join(parts)}"
