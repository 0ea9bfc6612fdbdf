"""Summarize the waits and utilization of a replay."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from master.simulator.metrics import Json, percentile
from master.simulator.replay.scenario import Scenario, multiple
from master.simulator.replay.trace import TraceJob
from mesos_py.resources import Resources


@dataclass(frozen=True, slots=True)
class Start:
    """The start of `count` tasks of a job. A gang's wait counts once, and other waits per task."""

    job: TraceJob
    count: int
    wait_s: float

    @property
    def start_s(self) -> float:
        return self.job.submit_s + self.wait_s

    @property
    def end_s(self) -> float:
        return self.start_s + self.job.duration_s

    @property
    def weight(self) -> int:
        """The number of times that the wait counts."""
        return 1 if self.job.gang else self.count


def summarize(jobs: Sequence[TraceJob], starts: Sequence[Start], total: Resources | None) -> Json:
    """Return the waits and usage, overall and by role. Utilization needs the cluster's `total`."""
    makespan_s = max((s.end_s for s in starts), default=0.0)
    roles: dict[str, tuple[list[TraceJob], list[Start]]] = {}
    for job in jobs:
        roles.setdefault(job.role, ([], []))[0].append(job)
    for start in starts:
        roles[start.job.role][1].append(start)
    return {
        "makespan_s": makespan_s,
        **_summarize_part(jobs, starts, total, makespan_s),
        "roles": {name: _summarize_part(*roles[name], total, makespan_s) for name in sorted(roles)},
    }


def _summarize_part(
    jobs: Sequence[TraceJob], starts: Sequence[Start], total: Resources | None, makespan_s: float
) -> Json:
    waits = sorted(s.wait_s for s in starts for _ in range(s.weight))
    tasks = sum(job.count for job in jobs)

    def utilization(name: str, milli: int) -> float:
        used = sum(s.count * s.job.duration_s * s.job.each.scalars.get(name, 0) for s in starts)
        return used / (milli * makespan_s) if makespan_s else 0.0

    return {
        "jobs": len(jobs),
        "tasks": tasks,
        "never_started": tasks - sum(start.count for start in starts),
        "wait_mean_s": sum(waits) / len(waits) if waits else None,
        "wait_p90_s": percentile(waits, 0.9) if waits else None,
        "wait_max_s": waits[-1] if waits else None,
        "utilization": {
            name: utilization(name, milli)
            for name, milli in (total.scalars if total else {}).items()
        },
    }


def replayed(jobs: Sequence[TraceJob], scenario: Scenario, starts: Sequence[Start]) -> Json:
    """Return a scenario with the summary of its replay."""
    return {
        "name": scenario.name,
        "allocator": scenario.allocator,
        "agents": scenario.agents,
        "agent_resources": scenario.each.to_json(),
        **summarize(jobs, starts, multiple(scenario.each, scenario.agents)),
    }


def recorded_starts(jobs: Sequence[TraceJob]) -> list[Start]:
    """Return the starts of the jobs whose waits the trace records."""
    return [Start(job, job.count, job.wait_s) for job in jobs if job.wait_s is not None]


def recorded(starts: Sequence[Start]) -> Json | None:
    """Summarize the recorded starts, or return None if there are none."""
    known = [start.job for start in starts]
    return {"name": "recorded", **summarize(known, starts, None)} if starts else None
