"""Compare the measurements with the values published in the Firmament paper."""

from __future__ import annotations

import statistics
from collections.abc import Iterator, Sequence
from typing import Any, Final, Literal, NamedTuple

from bench.report import Row
from bench.stats import Spread, percentile
from master.simulator.figures.comparison import published_value

# Machines -> the shortest tasks with an ideal response time in figure 17.
PUBLISHED_IDEAL_S: Final = {100: 0.005, 1000: 0.375, 10_000: 5.0}
_PUBLISHED_LOCALITY: Final = {14: 56, 2: 71}
_PUBLISHED_GAINS: Final = {"spread": 3.4, "two choices": 6.2}
VERDICTS: Final = ("bound holds", "reproduced", "better", "worse", "not comparable")


class Check(NamedTuple):
    """A measurement, and the corresponding value or range from the Firmament paper, if any.

    `claim` is "bound" if the paper states only a limit, such as "under 1 s". It is "not comparable"
    if the paper measured something else, and `remark` then gives the difference.
    """

    figure: str
    subject: str
    values: Sequence[float]
    unit: str
    published: float | tuple[float, float] | None = None
    higher_is_better: bool = False
    remark: str = ""
    claim: Literal["value", "bound", "not comparable"] = "value"

    @property
    def verdict(self) -> str:
        """How the median compares with the published value."""
        if self.published is None:
            return "not compared"
        if self.claim == "not comparable":
            return self.claim
        median, higher = statistics.median(self.values), self.higher_is_better
        if self.claim == "value" or isinstance(self.published, tuple):
            return published_value("", self.published, median, higher_is_better=higher).verdict
        holds = median > self.published if higher else median < self.published
        return "bound holds" if holds else "worse"

    def row(self) -> Row:
        """Return the row of the result table."""
        published = f"{self.verdict}; published: {self._published()}" if self.published else ""
        note = "; ".join(filter(None, (published, self.remark)))
        what, digits = f"{self.figure}: {self.subject}", 3 if self.unit == "s" else 1
        return Row(what, Spread.of(self.values), self.unit, note=note, digits=digits)

    def summary(self) -> dict[str, Any]:
        """Return the fields for the JSON file."""
        return {**self._asdict(), "verdict": self.verdict}

    def _published(self) -> str:
        if isinstance(self.published, tuple):
            return "{:g} to {:g}".format(*self.published)
        side = "over " if self.higher_is_better else "under "
        return f"{side if self.claim == 'bound' else ''}{self.published:g}"


def check(details: dict[str, Any]) -> list[Check]:
    """Compare the measurements with the published values."""
    return [*_solver(details), *_latency(details), *_network(details)]


def baseline(details: dict[str, Any]) -> Row:
    """Return OR-Tools' time on all compared networks of the large cell."""
    cold_s = [each["cold_s"] for load in details["large_cell"]["loads"] for each in load["cold"]]
    return Row("OR-Tools from scratch, all loads", Spread.of(cold_s), "s", floor=True, digits=2)


def half_full(details: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the cells at 50% load, from the smallest to the largest."""
    return [*details["sizes"], details["large_cell"]["loads"][0]]


def p99_gains(run: dict[str, Any]) -> dict[str, float]:
    """Return each baseline's p99 response time relative to the network-aware policy's.

    Overloaded baselines are omitted.
    """
    p99_s = {name: values[99] for name, values in run["response_s"].items()}
    ours_s = p99_s.pop("network-aware")
    return {name: value / ours_s for name, value in p99_s.items() if name not in run["overloaded"]}


def locality(found: dict[str, Any]) -> Iterator[Check]:
    """Yield the data locality results for the paper's figure 15.

    Each result is also given as a percentage of the best locality that the workload allows.
    """
    remark = f"the workload allows at most {found['best']:.1f}%"
    for each in found["sweep"]:
        if published := _PUBLISHED_LOCALITY.get(each["threshold"]):
            subject, local = f"locality at a threshold of {each['threshold']}%", each["local"]
            yield Check("15", subject, [local], "%", published, True, remark, "not comparable")
            yield Check(
                "15", f"{subject}, share of the ceiling", [100 * local / found["best"]], "%"
            )


def _solver(details: dict[str, Any]) -> Iterator[Check]:
    loads = details["large_cell"]["loads"]
    # The paper's solver gets a much larger network, so the times are not comparable.
    yield Check("3", "OR-Tools at 50% load", [each["cold_s"] for each in loads[0]["cold"]], "s")
    mean_s = statistics.fmean(loads[0]["total_s"])
    yield Check("7", "mean round at 50% load", [mean_s], "s", 0.2, claim="bound")
    for load in loads[1:]:
        p99 = Check("8", f"p99 round at {load['load']}%", [percentile(load["total_s"], 99)], "s")
        if load["load"] > 100:
            remark = "a lower bound for another algorithm"
            p99 = p99._replace(published=400, remark=remark, claim="not comparable")
        yield p99
    for job in details["large_jobs"]:
        remark = f"solver alone {1e3 * statistics.median(job['solve_s']):.0f} ms"
        yield Check("9", f"job of {job['tasks']:,} tasks", job["total_s"], "s", remark=remark)
    excess = [each["excess_cost"] for cell in (*details["sizes"], *loads) for each in cell["cold"]]
    yield Check("10", "difference to OR-Tools", excess, "cost", remark=f"{len(excess)} rounds")
    speedups = [each["cold_s"] / each["solve_s"] for load in loads for each in load["cold"]]
    subject, remark = "solver speed-up, same networks", "two algorithms, where the paper has one"
    yield Check("11", subject, speedups, "x", 2, True, remark, "not comparable")


def _latency(details: dict[str, Any]) -> Iterator[Check]:
    cell, sweep = details["large_cell"], details["locality"]["sweep"]
    yield Check("14", "p90 latency", [cell["streams"][0]["latency_s"][90]], "s", 1, claim="bound")
    yield from locality(details["locality"])
    p90_s = max(each["latency_s"][90] for each in sweep)
    yield Check("15", "highest p90 latency", [p90_s], "s", 1, claim="bound")
    overload = cell["overload"]
    longest_s = max(each["total_s"] for each in overload["rounds"])
    yield Check("16", "longest round", [longest_s], "s", (10, 15))
    remark = f"{overload['lost_work']:.2%} of the work lost to kills"
    yield Check("16", "recovery", [overload["recovery_rounds"]], "rounds", remark=remark)
    for each in details["short_tasks"]:
        subject = f"breaking point, {each['machines']:,} machines"
        # The breaking point is the shortest task duration that still gives ideal response times. If
        # no tested duration does, report the longest as a lower bound, which is far above the
        # paper's value.
        ideal_s, remark = (
            each["ideal_s"] or each["points"][0][0],
            "" if each["ideal_s"] else "or more",
        )
        yield Check(
            "17", subject, [ideal_s], "s", PUBLISHED_IDEAL_S[each["machines"]], remark=remark
        )
    p75_s = next(each["latency_s"][75] for each in cell["streams"] if each["rate"] == 2000)
    yield Check("18", "p75 latency at 2,000 tasks/s", [p75_s], "s", 1, claim="bound")


def _network(details: dict[str, Any]) -> Iterator[Check]:
    run = details["network"][-1]
    p99_s = {name: values[99] for name, values in run["response_s"].items()}
    for name, gain in p99_gains(run).items():
        remark = f"{p99_s['network-aware']:.1f} s against {p99_s[name]:.1f} s in an assumed model"
        subject, published = f"p99 response against {name}", _PUBLISHED_GAINS.get(name)
        yield Check("19", subject, [gain], "x", published, True, remark, "not comparable")
    for name in run["overloaded"]:
        yield Check("19", f"p99 response of {name}", [p99_s[name]], "s", remark="overloaded")
