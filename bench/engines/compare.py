"""Alternating runs of one job on mesos-py and on daemons started by hand."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, Final

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row
from bench.stats import Spread, mean_text

TARGET_PERCENT: Final = 5.0
WORKERS: Final = 2
TIMEOUT_S: Final = 600.0

# Starts an engine and runs the job, whose output has "job_s" and "answer". Gets the master's
# address for a run on mesos-py, and None for one by hand.
Run = Callable[[Processes, str | None], dict[str, Any]]


def compare(name: str, title: str, run: Run, rounds: int) -> Result:
    """Time both variants, each with a new engine per run and without the other's daemons."""
    runs: dict[bool, list[dict[str, Any]]] = {True: [], False: []}
    for number in range(rounds):
        # Alternate the order, because the second run benefits from warm caches.
        for on_cluster in (True, False) if number % 2 else (False, True):
            with processes() as running:
                master = start_cluster(running) if on_cluster else None
                start_s = time.monotonic()
                output = run(running, master)
                runs[on_cluster].append(output | {"total_s": time.monotonic() - start_s})
    answers = {each["answer"] for variant in runs.values() for each in variant}
    if len(answers) != 1:
        raise BenchFailed(f"the runs disagree: {sorted(answers)}")

    rows = [
        Row(
            f"{what}, {how}", Spread.of([each[key] for each in runs[ours]]), "s", not ours, digits=2
        )
        for key, what in (("job_s", "job time"), ("total_s", "with start-up"))
        for ours, how in ((True, "mesos-py"), (False, "by hand"))
    ]
    percent = 100 * (rows[0].value.median / rows[1].value.median - 1)
    pairs = [100 * (a["job_s"] / b["job_s"] - 1) for a, b in zip(*runs.values(), strict=True)]
    return Result(
        name=name,
        title=title,
        rows=rows,
        aim=f"job time within {TARGET_PERCENT:g} % of the engine started by hand",
        reached=f"{percent:+.1f} % job time",
        met=percent <= TARGET_PERCENT,
        parameters={"workers": WORKERS, "rounds": len(pairs)},
        details={"mesos-py": runs[True], "by hand": runs[False]},
        notes=[f"extra job time per round in %, with 95 % interval: {mean_text(pairs, 1)}"],
    )


def start_cluster(running: Processes) -> str:
    _, master = running.daemon("master")
    flags = ["--resources", f"cpus:{WORKERS};mem:8192", "--tasks-on-exit", "end"]
    running.daemon("agent", "--master", master, *flags)
    return master
