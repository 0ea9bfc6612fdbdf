"""Convert the job records of earlier formats, once, when the job scheduler starts.

The master has taken a backup of the registry, and has locked out earlier releases, before the job
scheduler starts. The conversion takes many writes, of which the last one stamps the format. Each
step leaves a converted record as it is, so an interrupted conversion is simply repeated.

The steps work on plain JSON, because the record classes and the job file's parser describe only the
current format. Most formats only added fields, and need no step.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from graphlib import CycleError, TopologicalSorter
from typing import Any, Final

from frameworks.jobs.core.state import store
from mesos_py.errors import InvalidValue

type Json = dict[str, Any]

_RESULT: Final = re.compile(rf"{store.SUBMISSIONS}record/\d+/\d+")
# What the Marathon API reported for an app whose job had no `backoff`.
_BACKOFF: Final = {"backoffSeconds": 1, "backoffFactor": 2.0, "maxLaunchDelaySeconds": 300}


@dataclass(eq=False)
class _Job:
    """The decoded records of one job. `parts` has those below the job's key, by kind."""

    record: Json = field(default_factory=dict)
    parts: dict[str, list[Json]] = field(default_factory=dict)

    def of(self, kind: str) -> list[Json]:
        return self.parts.get(kind, [])

    @property
    def after(self) -> list[str]:
        """The names in `after` of the current version."""
        names = self.of("version")[-1]["document"].get("after", [])
        return [names] if isinstance(names, str) else list(names)


def changes(records: Mapping[str, bytes]) -> dict[str, bytes]:
    """Return the writes, in order, that bring the records to the current format.

    Raises InvalidValue for an unsupported format or a corrupt record.
    """
    current = store.encode(store.FORMAT)
    if (found := records.get(store.FORMAT_KEY, current)) == current:
        return {}
    if found not in map(store.encode, range(1, store.FORMAT)):
        reason = f"this release reads formats up to {store.FORMAT}; upgrade the master"
        raise InvalidValue(store.FORMAT_KEY, found.decode(errors="replace"), reason)
    results = {key: _decode(key, records[key]) for key in records if _RESULT.fullmatch(key)}
    parts = {
        key: _decode(key, records[key]) for key in sorted(records) if key.startswith(store.JOB)
    }
    values = results | parts
    try:
        _convert(_by_name(parts))
        for result in results.values():
            _add_cause(result)
    except (LookupError, TypeError, ValueError, AttributeError) as error:
        raise InvalidValue("registry", store.JOB, f"has an invalid job record: {error!r}") from None
    changed = {k: store.encode(v) for k, v in values.items() if v != json.loads(records[k])}
    return changed | {store.FORMAT_KEY: current}


def _decode(key: str, data: bytes) -> Any:
    try:
        return json.loads(data)
    except ValueError:
        raise InvalidValue("registry", key, "is not a valid job record") from None


def _by_name(values: Mapping[str, Json]) -> dict[str, _Job]:
    jobs: dict[str, _Job] = {}
    for key, value in values.items():
        job_id, *path = key.removeprefix(store.JOB).split("/")
        job = jobs.setdefault(job_id, _Job())
        if path:
            job.parts.setdefault(path[0], []).append(value)
        else:
            job.record = value
    return {job.record["name"]: job for job in jobs.values()}


def _convert(jobs: Mapping[str, _Job]) -> None:
    for job in jobs.values():
        for attempt in job.of("attempt"):
            _end_eviction(attempt)
            if cause := _cause_in(attempt.get("note", "")):
                attempt.setdefault("note_cause", cause)
        for version in job.of("version"):
            _apply_backoff(version)
        _add_scheduled_times(job, jobs)
    _add_deployment_steps(jobs)


def _end_eviction(attempt: Json) -> None:
    """Requeue a task that 0.3.0 was evicting for a service, so that its end is not a failure."""
    attempt.pop("grace_s", None)
    if attempt.pop("evicted", ""):
        attempt["stopping"] = "requeued"


def _add_cause(result: Json) -> None:
    if cause := _cause_in(result.get("message", "")):
        # The default cause, "exit", is not stored.
        result.setdefault("cause", cause)


def _cause_in(note: str) -> str:
    """Return the cause of a failure that the Slurm launcher of 0.4.0 gave only in its note."""
    if note.startswith("Out of memory"):
        return "memory"
    return "error" if note.startswith("cannot") else ""


def _apply_backoff(version: Json) -> None:
    """Give a Marathon app the backoff that 0.3.0 stored in its annotations without applying it."""
    annotations = version.get("annotations", {})
    if "backoff" in version["document"] or annotations.keys().isdisjoint(_BACKOFF):
        return
    first_s, factor, max_s = (annotations.get(key, usual) for key, usual in _BACKOFF.items())
    # Marathon accepts values outside the ranges of a job file.
    max_s = min(max(max_s, 0.1), 3650 * 86400)
    version["document"]["backoff"] = {
        "delay": f"{min(max(first_s, 0.1), max_s)}s",
        "factor": min(max(factor, 1), 1000),
        "max_delay": f"{max_s}s",
    }


def _add_scheduled_times(job: _Job, jobs: Mapping[str, _Job]) -> None:
    """Give the runs of a dependent job the scheduled time that 0.3.0 did not store.

    The time comes from the run that probably triggered the run: the last earlier run of a job at
    the start of the dependency chain.
    """
    undated = [run for run in job.of("run") if "scheduled_s" not in run]
    if not undated or not job.after or "gates" in job.of("version")[-1]:
        return
    triggers = [run for root in _roots(job, jobs) for run in root.of("run") if not run.get("times")]
    for run in undated:
        if earlier := [each for each in triggers if each["start_s"] <= run["start_s"]]:
            trigger = max(earlier, key=lambda each: each["start_s"])
            run["scheduled_s"] = trigger.get("scheduled_s", float(int(trigger["start_s"])))


def _roots(job: _Job, jobs: Mapping[str, _Job]) -> Iterator[_Job]:
    """Yield the jobs without parents that `job` depends on, directly or indirectly."""
    queue, known = [job], {job}
    while queue:
        child = queue.pop()
        parents = [jobs[name] for name in child.after if name in jobs]
        if not parents and child is not job:
            yield child
        queue += (each for each in parents if each not in known)
        known.update(parents)


def _add_deployment_steps(jobs: Mapping[str, _Job]) -> None:
    """Number the steps of each Marathon deployment that 0.3.0 ordered only by `after`.

    An interrupted conversion may have numbered only some of the apps. The other steps are therefore
    computed from `after` alone, and never from steps that are already stored.
    """
    deployments: dict[str, dict[str, Json]] = {}
    for name, job in jobs.items():
        for update in job.of("update"):
            if update.get("deployment"):
                deployments.setdefault(update["deployment"], {})[name] = update
    for updates in deployments.values():
        graph = {name: _matching(name, jobs[name].after, updates) for name in updates}
        steps: dict[str, int] = {}
        try:
            for name in TopologicalSorter(graph).static_order():
                steps[name] = max((steps[each] + 1 for each in graph[name]), default=0)
        except CycleError:
            continue
        for name, step in steps.items():
            if step:
                updates[name].setdefault("step", step)


def _matching(own: str, after: list[str], names: Mapping[str, Json]) -> list[str]:
    """Return the names that `after` refers to, either directly or through a Marathon group."""
    prefixes = tuple(f"{each}/" for each in after)
    return [name for name in names if name != own and f"{name}/".startswith(prefixes)]
