"""Summarize the waits, turnaround, lost work and utilization of a replay."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from operator import attrgetter
from statistics import fmean

from master.simulator.metrics import Json, percentile
from master.simulator.replay.occupancy import idle_gpu_fraction, reservation_result
from master.simulator.replay.outcome import Outcome, Start
from master.simulator.replay.scenario import Scenario, multiple
from master.simulator.replay.trace import TraceJob
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI


def summarize(jobs: Sequence[TraceJob], outcome: Outcome, total: Resources | None) -> Json:
    """Return a replay's statistics overall, by role and by user.

    `total` is the cluster's resources, which metrics such as utilization require.
    """
    makespan_s = max((s.end_s for s in outcome.starts), default=0.0)

    def by(key: Callable[[TraceJob], str]) -> dict[str, Json]:
        parts = _partition(jobs, outcome, key)
        return {name: _summarize_part(*parts[name], total, makespan_s) for name in sorted(parts)}

    wide = {job.key for job in jobs if total is not None and _is_wide(job, total)}
    parts = _partition(jobs, outcome, lambda job: "wide" if job.key in wide else "")
    return {
        "makespan_s": makespan_s,
        **_summarize_part(jobs, outcome, total, makespan_s),
        "idle_gpu_fraction": idle_gpu_fraction(outcome, total) if total else None,
        "roles": by(attrgetter("role")),
        "users": by(attrgetter("owner")),
        "wide": _summarize_part(*parts["wide"], total, makespan_s) if wide else None,
    }


def _is_wide(job: TraceJob, total: Resources) -> bool:
    """Return whether a gang or a single task takes over half of the cluster in some resource."""
    unit = multiple(job.each, job.count if job.gang else 1).scalars
    return any(2 * milli > total.scalars.get(name, 0) for name, milli in unit.items())


def _partition(
    jobs: Sequence[TraceJob], outcome: Outcome, key: Callable[[TraceJob], str]
) -> dict[str, tuple[list[TraceJob], Outcome]]:
    parts = {name: (list[TraceJob](), Outcome()) for name in set(map(key, jobs))}
    for job in jobs:
        parts[key(job)][0].append(job)
    for start in outcome.starts:
        parts[key(start.job)][1].starts.append(start)
    for kill in outcome.kills:
        parts[key(kill.job)][1].kills.append(kill)
    for pause in outcome.pauses:
        parts[key(pause.job)][1].pauses.append(pause)
    return parts


def _summarize_part(
    jobs: Sequence[TraceJob], outcome: Outcome, total: Resources | None, makespan_s: float
) -> Json:
    starts = outcome.starts
    waits = sorted(s.wait_s for s in starts for _ in range(s.weight))
    tasks = sum(job.count for job in jobs)
    used = _work((s.job, s.count * s.job.duration_s) for s in starts)
    useful = _work((s.job, s.count * s.job.duration_s) for s in starts if not s.job.service)
    lost = _work((kill.job, kill.count * kill.lost_s) for kill in outcome.kills)
    amounts = total.scalars if total else {}
    return {
        "jobs": len({job.key for job in jobs}),
        "tasks": tasks,
        "never_started": tasks - sum(start.count for start in starts),
        "wait_mean_s": fmean(waits) if waits else None,
        "wait_p90_s": percentile(waits, 0.9) if waits else None,
        "wait_max_s": waits[-1] if waits else None,
        **_turnaround(jobs, starts),
        "kills": len(outcome.kills),
        "pauses": len(outcome.pauses),
        "paused_s": sum(pause.length_s for pause in outcome.pauses),
        "lost_hours": {name: lost.get(name, 0.0) / MILLI / 3600 for name in amounts},
        "lost_fraction": {
            name: lost.get(name, 0.0) / useful[name] if useful.get(name) else 0.0
            for name in amounts
        },
        "utilization": {
            name: used.get(name, 0.0) / (milli * makespan_s) if makespan_s else 0.0
            for name, milli in amounts.items()
        },
    }


def _work(spans: Iterable[tuple[TraceJob, float]]) -> dict[str, float]:
    """Return the total usage of each resource by (job, run time) pairs.

    Usage is a task's amount of the resource, in thousandths, multiplied by the seconds that it ran.
    """
    sums: dict[str, float] = {}
    for job, seconds in spans:
        for name, milli in job.each.scalars.items():
            sums[name] = sums.get(name, 0.0) + milli * seconds
    return sums


def _turnaround(jobs: Sequence[TraceJob], starts: Sequence[Start]) -> Json:
    """Compute the turnaround and delay of the batch jobs that finished.

    A job's delay is how much later it ended than it would have on an unlimited, idle cluster.
    """
    left: Counter[object] = Counter()
    submitted: dict[object, float] = {}
    ideal: dict[object, float] = {}
    ended: dict[object, float] = {}
    for job in jobs:
        left[key := job.key] += job.count
        submitted[key] = min(job.submit_s, submitted.get(key, job.submit_s))
        ideal[key] = max(job.submit_s + job.duration_s, ideal.get(key, 0.0))
    for start in starts:
        if not start.job.service:
            left[key := start.job.key] -= start.count
            ended[key] = max(start.end_s, ended.get(key, 0.0))
    done = [key for key in ended if not left[key]]
    delays = [ended[key] - ideal[key] for key in done]
    return {
        "turnaround_mean_s": fmean(ended[key] - submitted[key] for key in done) if done else None,
        "delay_mean_s": fmean(delays) if done else None,
        "delay_max_s": max(delays, default=None),
    }


def replayed(jobs: Sequence[TraceJob], scenario: Scenario, outcome: Outcome) -> Json:
    """Return a scenario's settings and the statistics of its replay, as JSON."""
    return {
        "name": scenario.name,
        "allocator": scenario.allocator,
        "agents": scenario.agents,
        "agent_resources": scenario.each.to_json(),
        **summarize(jobs, outcome, multiple(scenario.each, scenario.agents)),
        "reservations": [
            reservation_result(window, scenario.each, outcome) for window in scenario.reservations
        ],
    }


def recorded_starts(jobs: Sequence[TraceJob]) -> list[Start]:
    """Return the job starts on the original cluster, for the jobs with a recorded wait time."""
    return [Start(job, job.count, job.wait_s) for job in jobs if job.wait_s is not None]


def recorded(starts: list[Start]) -> Json | None:
    """Summarize the job starts on the original cluster, or return None if there are none."""
    if not starts:
        return None
    return {"name": "recorded", **summarize([each.job for each in starts], Outcome(starts), None)}


def user_rows(results: Sequence[Json]) -> list[Json]:
    """Return one table row per user and scenario, and then rows for wide jobs and for totals.

    A wide job has a task or gang that takes over half of some cluster resource.
    """
    users = sorted({user for result in results for user in result["users"]})
    parts = [(user, each, each["users"].get(user)) for user in users for each in results]
    parts = parts if len(users) > 1 else []
    parts += [("(wide jobs)", each, each["wide"]) for each in results]
    parts += [("(all)" if len(users) > 1 else users[0], each, each) for each in results]
    return [{**part, "user": user, "name": each["name"]} for user, each, part in parts if part]


def reservation_rows(results: Sequence[Json]) -> list[Json]:
    """Return the advance reservations of all scenarios."""
    return [{**row, "name": r["name"]} for r in results for row in r.get("reservations", ())]
