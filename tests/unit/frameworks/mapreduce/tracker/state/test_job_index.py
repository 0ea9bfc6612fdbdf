"""The shell's index of attempts and workers, built from journal records."""

from __future__ import annotations

import pytest

from frameworks.mapreduce.core.state.journal import (
    AttemptEnded,
    Launched,
    MapOutputKept,
    Submitted,
    WorkerGone,
)
from frameworks.mapreduce.model.job import JobSpec, Program
from frameworks.mapreduce.model.work import MapDone
from frameworks.mapreduce.tracker.state.job_index import JobIndex, build_index
from frameworks.mapreduce.tracker.state.store import WorkerKept

JOB = "job_1_0001"


def attempt(number: int) -> str:
    return f"attempt_1_0001_m_{number:06}_0"


def launched(number: int, agent: str = "a", worker: str = "w") -> Launched:
    return Launched(attempt(number), agent, f"host-{agent}", worker, "any", False, float(number))


@pytest.fixture
def roster() -> JobIndex:
    conf = {"mapreduce.map.memory.mb": "100", "mapreduce.map.cpu.vcores": "1"}
    spec = JobSpec(
        job_id=JOB,
        name="",
        user="",
        inputs=(),
        output="/o",
        mapper=Program(command="m"),
        conf=conf,
    )
    return build_index([Submitted(spec, (), 0.0), *(launched(number) for number in range(4))])


def test_attempts_are_indexed_as_live_from_launch_until_they_end(roster):
    assert sorted(roster.live) == [attempt(number) for number in range(4)]
    roster.note(AttemptEnded(attempt(1), "failed", "", None, 2.0))
    roster.note(MapOutputKept(attempt(2), MapDone(), 2.0))
    assert roster.on_worker(("a", "w")) == [attempt(0), attempt(3)]
    # The worker may hold files of the job, however the attempts ended.
    assert roster.workers_of(JOB) == {("a", "w"): "host-a"}
    roster.drop(JOB)
    assert (roster.live, roster.workers_of(JOB), roster.specs) == ({}, {}, {})


def test_workers_are_indexed_until_they_exit_or_their_agent_is_lost(roster):
    roster.note(launched(5, "b", "w2"))
    roster.note(WorkerKept("c", "w3"))
    assert roster.workers == {("a", "w"), ("b", "w2"), ("c", "w3")}
    roster.note(WorkerGone("a", "w", 1.0))
    roster.agent_lost("b")
    assert roster.workers == {("c", "w3")}
