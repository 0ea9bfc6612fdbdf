"""Measure the flow scheduler's submit-to-launch latency, optionally against other installations."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import asdict, replace
from pathlib import Path

from bench.flow import MAX_LATENCY_S, QUICK, Size, latency_row, measure_latency
from bench.report import Result
from bench.stats import percentile


def run(quick: bool, front: str = "lean", programs: Sequence[Path] = ()) -> Result:
    size = QUICK if quick else Size()
    ours = measure_latency(size, front)
    found = {"this version": ours} | {str(p): measure_latency(size, front, p) for p in programs}
    p99_s = percentile(ours["latency_s"], 99)
    return Result(
        name="flow_latency",
        title=f"flow_latency: submit to launch on {size.machines} machines; front {front}",
        rows=[replace(latency_row(n, size, x), floor=x is not ours) for n, x in found.items()],
        aim=f"p99 under {MAX_LATENCY_S:g} s",
        reached=f"p99 {p99_s:.2f} s",
        met=p99_s < MAX_LATENCY_S,
        parameters={**asdict(size), "front": front},
        details=found,
    )
