"""Cleanup planning: which workers still hold a finished job's files, and how these are removed."""

from __future__ import annotations

from frameworks.mapreduce.tracker.cleanup.plan import (
    RESEND_S,
    CleanupPlan,
    CleanupResult,
    CleanupTask,
    SendPurge,
    WorkerKey,
)

JOB = "job_1_0001"
HERE = ("a1", "w1")
THERE = ("a2", "w2")
LIMIT_S = 60.0


class World:
    def __init__(self, *living: WorkerKey) -> None:
        self.living = set(living)
        self.cleaning = CleanupPlan(lambda spot: spot in self.living, "7", LIMIT_S)

    def begin(self, *spots: WorkerKey) -> None:
        self.cleaning.begin(JOB, {spot: f"host-{spot[0]}" for spot in spots}, 0.0)


def test_job_purge_is_resent_until_the_worker_acknowledges():
    world = World(HERE)
    world.begin(HERE)
    # The scheduler core sends the first purge.
    assert world.cleaning.due(0.0) == []
    assert world.cleaning.next_s() == RESEND_S
    assert world.cleaning.due(RESEND_S) == [SendPurge(*HERE, JOB)]
    assert world.cleaning.due(RESEND_S + 1) == []
    assert world.cleaning.due(2 * RESEND_S) == [SendPurge(*HERE, JOB)]
    world.cleaning.purged(HERE, JOB)
    assert world.cleaning.due(5.0) == [CleanupResult(JOB, 1, {})]
    assert not world.cleaning.busy
    # A duplicate acknowledgement, or one for an earlier job, is ignored.
    world.cleaning.purged(HERE, JOB)
    assert world.cleaning.due(6.0) == []


def test_cleanup_of_a_job_without_workers_completes_immediately():
    world = World()
    world.begin()
    assert world.cleaning.due(0.0) == [CleanupResult(JOB, 0, {})]


def test_cleanup_task_removes_the_files_of_a_dead_worker():
    world = World(THERE)
    world.begin(HERE, THERE)
    assert world.cleaning.due(RESEND_S) == [SendPurge(*THERE, JOB)]
    assert world.cleaning.agents_needing_tasks() == {"a1"}
    assert world.cleaning.commands("a2", 5) == []
    assert world.cleaning.commands("a1", 0) == []
    [command] = world.cleaning.commands("a1", 5)
    assert command == CleanupTask(f"clean_{JOB}_7_1", "w1", JOB)
    # No second cleanup task is needed while this one runs.
    assert world.cleaning.agents_needing_tasks() == set()
    assert world.cleaning.commands("a1", 5) == []
    world.cleaning.task_ended(command.task_id, "")
    world.cleaning.purged(THERE, JOB)
    assert world.cleaning.due(RESEND_S) == [CleanupResult(JOB, 2, {})]


def test_failed_cleanup_task_is_retried_and_reported_at_the_deadline():
    world = World()
    world.begin(HERE)
    for number in (1, 2):
        [command] = world.cleaning.commands("a1", 5)
        assert command.task_id == f"clean_{JOB}_7_{number}"
        world.cleaning.task_ended(command.task_id, "exit code 1")
        world.cleaning.task_ended(command.task_id, "exit code 1")
    assert world.cleaning.due(LIMIT_S - 1) == []
    assert world.cleaning.due(LIMIT_S) == [CleanupResult(JOB, 0, {"host-a1": "exit code 1"})]


def test_worker_that_dies_before_confirming_job_file_removal_needs_a_cleanup_task():
    world = World(HERE)
    world.begin(HERE)
    world.cleaning.due(0.0)
    world.living.clear()
    assert world.cleaning.due(1.0) == []
    assert world.cleaning.agents_needing_tasks() == {"a1"}


def test_unfinished_cleanup_is_reported_per_host_with_the_reason():
    world = World(THERE)
    world.begin(HERE, THERE, ("a3", "w3"))
    world.cleaning.agent_lost("a3")
    world.cleaning.due(0.0)
    [done] = [each for each in world.cleaning.due(LIMIT_S) if isinstance(each, CleanupResult)]
    assert done.cleaned == 0
    assert done.left == {
        "host-a1": "timed out waiting for an offer",
        "host-a2": "timed out waiting for the worker",
        "host-a3": "the agent was lost",
    }


def test_two_workers_on_one_agent_are_cleaned_separately():
    world = World(("a1", "w2"))
    world.begin(("a1", "w1"), ("a1", "w2"))
    assert world.cleaning.due(RESEND_S) == [SendPurge("a1", "w2", JOB)]
    assert len(world.cleaning.commands("a1", 5)) == 1
