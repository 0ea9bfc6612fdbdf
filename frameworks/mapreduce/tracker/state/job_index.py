"""The tracker's in-memory index of jobs, attempts and workers, built from journal records."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Final

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.core import journal as records
from frameworks.mapreduce.model.ids import parse_attempt
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.tracker.cleanup.plan import Spot
from frameworks.mapreduce.tracker.state.store import Line, WorkerKept
from mesos_py import Resources

_NOTHING: Final = Resources.of()


@dataclass(frozen=True, slots=True)
class Live:
    """A launched attempt that is not known to have ended."""

    attempt: str
    agent_id: str
    worker_id: str
    launched_s: float
    needs: Resources

    @property
    def spot(self) -> Spot:
        return self.agent_id, self.worker_id


class Roster:
    def __init__(self) -> None:
        self.specs: dict[str, JobSpec] = {}
        self.live: dict[str, Live] = {}
        # Workers not known to have exited.
        self.workers: set[Spot] = set()
        # Job id -> {worker that ran its attempts: hostname}.
        self._spots: dict[str, dict[Spot, str]] = {}

    def note(self, record: Line) -> None:
        if isinstance(record, records.Submitted):
            self.specs[record.spec.job_id] = record.spec
        elif isinstance(record, records.Launched):
            self._launched(record)
        elif isinstance(
            record, (records.AttemptEnded, records.CommitChosen, records.MapOutputKept)
        ):
            self.live.pop(record.attempt, None)
        elif isinstance(record, records.WorkerGone):
            self.workers.discard((record.agent_id, record.worker_id))
        elif isinstance(record, WorkerKept):
            self.workers.add((record.agent_id, record.worker_id))

    def spots(self, job_id: str) -> dict[Spot, str]:
        """Return the workers that may hold the job's files, mapped to their hostnames."""
        return dict(self._spots.get(job_id, {}))

    def on_worker(self, spot: Spot) -> list[str]:
        """Return the ids of the live attempts on a worker."""
        return [one.attempt for one in self.live.values() if one.spot == spot]

    def youngest(self, agent_id: str, wanted: Resources) -> list[str]:
        """Return the newest attempts on an agent that together free `wanted`, or all of them."""
        # Reverse first, so that ties go to the later launch.
        there = [one for one in reversed(self.live.values()) if one.agent_id == agent_id]
        there.sort(key=lambda one: one.launched_s, reverse=True)
        chosen: list[str] = []
        held = _NOTHING
        for one in there:
            if held.contains(wanted):
                break
            chosen.append(one.attempt)
            held = held + one.needs
        return chosen

    def agent_lost(self, agent_id: str) -> set[Spot]:
        """Remove and return the workers of a lost agent."""
        gone = {spot for spot in self.workers if spot[0] == agent_id}
        self.workers -= gone
        return gone

    def drop(self, job_id: str) -> None:
        """Remove a finalized job from the index."""
        self.specs.pop(job_id, None)
        self._spots.pop(job_id, None)
        for attempt in [one for one in self.live if _job_id(one) == job_id]:
            del self.live[attempt]

    # --- Internals -------------------------------------------------------------------------------

    def _launched(self, record: records.Launched) -> None:
        name = parse_attempt(record.attempt)
        spec = self.specs.get(name.job_id) if name else None
        if name is None or spec is None:
            return
        needs = _needs(spec, name.kind == "map")
        one = Live(record.attempt, record.agent_id, record.worker_id, record.at_s, needs)
        self.live[record.attempt] = one
        self.workers.add(one.spot)
        self._spots.setdefault(name.job_id, {}).setdefault(one.spot, record.hostname)


def _job_id(attempt: str) -> str:
    name = parse_attempt(attempt)
    return name.job_id if name else ""


def _needs(spec: JobSpec, is_map: bool) -> Resources:
    cpus, mem = (
        (properties.MAP_CPUS, properties.MAP_MEMORY_MB)
        if is_map
        else (properties.REDUCE_CPUS, properties.REDUCE_MEMORY_MB)
    )
    return Resources.of(cpus=cpus.of(spec.conf), mem=mem.of(spec.conf))


def replayed(found: Iterable[Line]) -> Roster:
    roster = Roster()
    for record in found:
        roster.note(record)
    return roster
