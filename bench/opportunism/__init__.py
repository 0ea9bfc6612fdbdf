"""Benchmark of the opportunistic MapReduce policies, after section 6.2 of the Omega paper."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import asdict
from statistics import fmean, pstdev
from typing import Final

from bench.opportunism.simulation import BASELINE, Outcome, simulate
from bench.opportunism.workload import CELLS, generate
from bench.report import Result, Row
from bench.stats import Spread, percentile
from master.simulator.figures.comparison import TOLERANCE

POLICIES: Final = (BASELINE, "max-parallelism", "relative-job-size", "global-cap")
_P80: Final = "speed-up, p80"
_MEAN: Final = "mean job time"
_DEVIATION: Final = "utilization, standard deviation"
# A job counts as faster or slower if its time changes by more than this factor.
_CHANGED: Final = 1.01


def run(quick: bool) -> Result:
    count, seeds = (60, 1) if quick else (300, 5)
    values: dict[tuple[str, str, str], list[float]] = defaultdict(list)
    for name, cell in CELLS.items():
        for seed in range(seeds):
            jobs, others = generate(cell, count, seed)
            outcomes = {policy: simulate(cell, jobs, others, policy) for policy in POLICIES}
            for policy, outcome in outcomes.items():
                for measure, value in measures(outcome, outcomes[BASELINE]).items():
                    values[name, policy, measure].append(value)
    found = {key: Spread.of(each) for key, each in values.items()}
    trends = _trends({key: each.median for key, each in found.items()})
    units = {_P80: "times", _MEAN: "s"}
    return Result(
        name="opportunism",
        title="opportunism: MapReduce policies against fixed slots, in virtual time",
        rows=[
            Row(", ".join(key), each, units.get(key[2], "%"), key[1] == BASELINE, digits=2)
            for key, each in found.items()
        ],
        aim="all published trends",
        reached=f"{sum(trends.values())} of {len(trends)} trends agree",
        met=all(trends.values()),
        parameters={"jobs": count, "seeds": seeds, **{n: asdict(c) for n, c in CELLS.items()}},
        notes=[f"{text}: {'agrees' if agrees else 'differs'}" for text, agrees in trends.items()],
    )


def measures(outcome: Outcome, baseline: Outcome) -> dict[str, float]:
    """Compare each job with the same job in the baseline run."""
    speedups = [old / new for old, new in zip(baseline.job_s, outcome.job_s, strict=True)]
    others = zip(baseline.other_s, outcome.other_s, strict=True)
    return {
        "jobs faster": 100 * fmean(each > _CHANGED for each in speedups),
        "jobs slower": 100 * fmean(each < 1 / _CHANGED for each in speedups),
        _P80: percentile(speedups, 80),
        _MEAN: fmean(outcome.job_s),
        "other jobs slower": 100 * fmean(new > _CHANGED * old for old, new in others),
        "utilization": 100 * fmean(outcome.utilization),
        _DEVIATION: 100 * pstdev(outcome.utilization),
    }


def _trends(medians: Mapping[tuple[str, str, str], float]) -> dict[str, bool]:
    def gain(cell: str, policy: str) -> float:
        """Return the job time that a policy saves, as a fraction of what max-parallelism saves."""
        base_s, best_s = (medians[cell, each, _MEAN] for each in POLICIES[:2])
        return (base_s - medians[cell, policy, _MEAN]) / (base_s - best_s)

    near = 1 - TOLERANCE
    return {
        "max-parallelism gains most": all(gain(c, p) <= 1 for c in CELLS for p in POLICIES),
        "relative-job-size comes close": all(gain(c, "relative-job-size") >= near for c in CELLS),
        "global-cap comes close on the light cell": gain("light", "global-cap") >= near,
        "global-cap gains little on the busy cell": gain("busy", "global-cap") <= TOLERANCE,
        "max-parallelism makes utilization more variable": all(
            medians[c, "max-parallelism", _DEVIATION] > medians[c, BASELINE, _DEVIATION]
            for c in CELLS
        ),
    }
