"""Assemble and run one experiment."""

from __future__ import annotations

import itertools
import random
from collections.abc import Callable, Iterator
from dataclasses import asdict
from typing import Final

from master.simulator import workload
from master.simulator.cell import SimulatedCell
from master.simulator.events import EventLoop
from master.simulator.experiment import CELLS, DAY_S, KINDS, PREFILL, Experiment
from master.simulator.metrics import Json, SchedulerStats, summarize, summarize_jobs
from master.simulator.model_cell import ModelCell
from master.simulator.placement import Slots, first_fit
from master.simulator.schedulers import CommittingScheduler, OfferScheduler, Scheduler

_PROGRESS_STEPS: Final = 100
# The smallest fraction of the machines in a static partition.
_MIN_PARTITION: Final = 0.1


def run(experiment: Experiment, progress: Callable[[float], None] = lambda _: None) -> Json:
    """Run an experiment and return its result. `progress` receives each step's share of it.

    The same experiment always gives the same result. Raises InvalidValue.
    """
    experiment.check()
    spec, loop, end_s = experiment.scaled_cell(), EventLoop(), experiment.days * DAY_S
    names = _scheduler_names(experiment)
    cells = _make_cells(loop, experiment)
    days = max(1, round(experiment.days))
    stats: dict[str, SchedulerStats] = {}
    schedulers: dict[str, Scheduler] = {}
    model = OfferScheduler if experiment.arch == "offers" else CommittingScheduler
    for kind in KINDS:
        for name in names[kind]:
            if name not in schedulers:
                stats[name] = SchedulerStats(name, days, end_s / days)
                schedulers[name] = model(loop, experiment, stats[name], cells[kind])
        rng = random.Random(f"{experiment.seed}/jobs/{kind}")
        jobs = workload.generate(kind, getattr(spec, kind), experiment.sizes, rng)
        _feed(loop, jobs, itertools.cycle([schedulers[name] for name in names[kind]]))
    for step in range(1, _PROGRESS_STEPS + 1):
        loop.run(end_s * step / _PROGRESS_STEPS)
        progress(1 / _PROGRESS_STEPS)
    used_s = sum(cell.used_s for cell in dict.fromkeys(cells.values()))
    stretch, everyone = experiment.stretch, list(stats.values())
    return {
        **summarize(everyone, stretch),
        "utilization": PREFILL + used_s / (spec.machines * spec.slots * end_s),
        "schedulers": {name: summarize([each], stretch) for name, each in stats.items()},
        "workloads": {
            kind: summarize_jobs(
                [each.jobs[kind] for each in everyone if kind in each.jobs], stretch
            )
            for kind in KINDS
        },
        "parameters": {**asdict(experiment), "machines": spec.machines, "slots": spec.slots},
        "assumed": CELLS[experiment.cell].assumed,
    }


def _scheduler_names(experiment: Experiment) -> dict[str, list[str]]:
    if experiment.arch in ("single-path", "multi-path"):
        return {kind: ["monolithic"] for kind in KINDS}
    count = experiment.batch_schedulers
    batch = [f"batch-{number}" for number in range(count)] if count > 1 else ["batch"]
    return {"batch": batch, "service": ["service"]}


def _make_cells(loop: EventLoop, experiment: Experiment) -> dict[str, SimulatedCell]:
    """Return the cell of each kind of job. Static partitions are proportional to their load."""
    spec = experiment.scaled_cell()
    if experiment.arch != "static":
        return dict.fromkeys(KINDS, _make_cell(loop, experiment, spec.machines))
    share = spec.service.load / (spec.batch.load + spec.service.load)
    share = min(max(share, _MIN_PARTITION), 1 - _MIN_PARTITION)
    service = min(max(1, round(share * spec.machines)), spec.machines - 1)
    return {
        "batch": _make_cell(loop, experiment, spec.machines - service),
        "service": _make_cell(loop, experiment, service),
    }


def _make_cell(loop: EventLoop, experiment: Experiment, machines: int) -> SimulatedCell:
    each = experiment.scaled_cell().slots
    initial = Slots(bytearray([each]) * machines, each * machines)
    rng = random.Random(f"{experiment.seed}/prefill")
    first_fit(initial, round(PREFILL * initial.room), rng.random)
    if not experiment.real_core:
        return ModelCell(loop, experiment, initial)
    # Imported lazily, because the fast model needs none of the master.
    from master.simulator.real_cell import RealCell

    return RealCell(loop, experiment, initial)


def _feed(loop: EventLoop, jobs: Iterator[workload.Job], schedulers: Iterator[Scheduler]) -> None:
    """Submit the jobs round-robin, keeping only the next arrival in the event queue."""

    def arrive(job: workload.Job | None) -> None:
        if job is not None:
            next(schedulers).submit(job)
        following = next(jobs)
        loop.at(following.submitted_s, arrive, following)

    arrive(None)
