"""Restoring the scheduler core from its predecessor's journal."""

import pytest

from frameworks.mapreduce.core.scheduler import SchedulerCore
from frameworks.mapreduce.core.state.effects import FinishJob
from frameworks.mapreduce.core.state.journal import (
    Committed,
    Launched,
    Submitted,
    WorkerGone,
    job_of,
)
from frameworks.mapreduce.model.messages import Progress, PurgeJob
from mesos_py.errors import InvalidValue
from tests.kit.mapreduce.core import Shell, job_id, options, spec, splits


def attempt(kind: str, task: int, number: int = 0) -> str:
    return f"attempt_1_0001_{kind}_{task:06}_{number}"


def shell_with(agents: int = 1, cpus: float = 2.1) -> Shell:
    shell = Shell(options())
    for n in range(agents):
        shell.agent(f"a{n}", cpus=cpus)
    return shell


def test_tracker_restart_keeps_running_attempts_and_finished_tasks():
    shell = shell_with()
    shell.submit(spec(reduces=1), splits(3))
    shell.offer()
    shell.finish(attempt("m", 0))
    shell.fail(attempt("m", 1))
    shell.offer_all()
    before = shell.core.view(job_id())
    shell.restart()
    after = shell.core.view(job_id())
    assert (after.maps, after.reduces, after.state) == (before.maps, before.reduces, "running")
    assert sorted(shell.core.attempts()) == sorted((name, "a0") for name in shell.running())
    shell.finish(*shell.running())
    shell.run()
    view = shell.core.view(job_id())
    assert (view.state, view.maps.attempts_failed) == ("succeeded", 1)
    assert len(set(shell.launched)) == len(shell.launched)


def test_unconfirmed_output_commit_and_job_finish_are_reissued_after_a_tracker_restart():
    shell = shell_with()
    shell.submit(spec(reduces=0), splits(1))
    shell.offer()
    shell.finish(*shell.running())
    [commit] = shell.commits
    shell.restart()
    assert shell.commits == [commit]
    shell.commit()
    shell.restart()
    assert shell.finishes == [FinishJob(job_id(), "succeeded", None)]
    shell.complete()
    shell.restart()
    assert (shell.commits, shell.finishes) == ([], [])
    assert shell.core.view(job_id()).state == "succeeded"


def test_stopping_job_still_kills_attempts_and_fails_after_restart():
    shell = shell_with()
    shell.submit(spec(), splits(2))
    shell.offer()
    shell.fail(attempt("m", 0), blame="job", message="SyntaxError")
    shell.restart()
    assert shell.killed == [attempt("m", 1)]
    shell.end_killed()
    [order] = shell.finishes
    assert (order.outcome, order.failure and order.failure.message) == ("failed", "SyntaxError")


def test_attempts_that_outlive_their_job_are_killed_after_restart():
    shell = shell_with()
    shell.submit(spec(), splits(1))
    shell.offer()
    shell.core.kill(job_id(), "", shell.now_s)
    shell.drain()
    shell.tick(shell.options.stop_s)
    shell.complete()
    assert shell.core.view(job_id()).state == "killed"
    shell.restart()
    assert shell.killed == [attempt("m", 0)]
    assert shell.finishes == []


def test_restore_stops_a_job_whose_journal_ends_at_a_fatal_failure():
    shell = shell_with()
    shell.submit(spec(mapreduce__map__maxattempts="1"), splits(2))
    shell.offer()
    shell.fail(attempt("m", 0))
    # The tracker died between two lines of its journal.
    assert b"Stopping" in shell.journal[-1]
    core = SchedulerCore(options())
    core.restore(shell.records()[:-1], shell.now_s)
    assert core.view(job_id()).state == "stopping"


def test_restore_kills_a_speculative_attempt_of_a_finished_task():
    shell = shell_with(agents=2)
    shell.submit(spec(), splits(1))
    shell.offer()
    before = shell.records()
    twin = Launched(attempt("m", 0, 1), "a1", "a1.example", "worker-2", "any", True, shell.now_s)
    shell.finish(attempt("m", 0))
    core = SchedulerCore(options())
    core.restore([*before, twin, *shell.records()[len(before) :]], shell.now_s)
    killed = [getattr(order, "attempt", "") for order in core.take_effects()]
    assert attempt("m", 0, 1) in killed


def test_restarted_tracker_leaves_capacity_for_a_new_worker_until_the_old_one_reports():
    shell = shell_with(cpus=2.1)
    shell.submit(spec(reduces=0), splits(4))
    shell.offer()
    shell.finish(*shell.running())
    shell.commit()
    shell.restart()
    # 2 cores are free besides the worker's; if it is gone, its replacement must fit in them.
    shell.offer_all()
    assert len(shell.running()) == 1
    shell.core.on_message("a0", Progress(attempts={}), shell.now_s)
    shell.offer_all()
    assert len(shell.running()) == 2
    assert shell.agents["a0"].workers == {"worker-1"}


def test_job_files_are_purged_and_idle_workers_released_after_restart():
    shell = shell_with()
    shell.submit(spec(reduces=1), splits(1))
    shell.run()
    shell.restart()
    for _ in range(5):
        shell.tick(1)
    assert PurgeJob(job_id()) in shell.messages()
    for _ in range(100):
        shell.tick(1)
    assert shell.released == ["worker-1"]
    shell.restart()
    assert shell.core.agents() == []


def test_worker_ids_are_not_reused_after_restart():
    shell = shell_with()
    shell.submit(spec(reduces=0), splits(1))
    shell.run()
    for _ in range(100):
        shell.tick(1)
    shell.restart()
    shell.submit(spec(2, 0), splits(1))
    shell.offer_all()
    assert shell.agents["a0"].workers == {"worker-2"}


def test_restoring_from_journal_records_grouped_by_job_gives_the_same_job_statuses():
    shell = shell_with(agents=2)
    shell.submit(spec(1), splits(2))
    shell.offer()
    shell.tick(1)
    shell.submit(spec(2), splits(2))
    shell.finish(*shell.running())
    shell.tick(1)
    shell.offer_all()
    records = shell.records()
    parted = [
        record
        for job in (None, job_id(2), job_id(1))
        for record in records
        if job_of(record) == job
    ]
    core = SchedulerCore(options())
    core.restore(parted, shell.now_s)
    assert [view.job_id for view in core.views()] == [job_id(1), job_id(2)]
    assert core.views() == shell.core.views()


def test_submit_time_is_kept_when_restored_with_an_earlier_clock():
    shell = shell_with()
    shell.submit(spec(), splits(1))
    core = SchedulerCore(options())
    core.restore(shell.records(), shell.now_s - 500)
    core.kill(job_id(), "", shell.now_s - 400)
    assert core.view(job_id()).submitted_s == shell.now_s


@pytest.mark.parametrize(
    ("records", "why"),
    [
        ([Committed(attempt("m", 0), 0.0)], "was not submitted"),
        ([Submitted(spec(), tuple(splits(1)), 0.0)] * 2, "was submitted twice"),
        (
            [Submitted(spec(), (), 0.0), Committed(attempt("m", 0), 1.0)],
            "the job has only 0 such tasks",
        ),
        ([Committed("nonsense", 0.0)], "is not a valid attempt id"),
    ],
)
def test_scheduler_restore_rejects_inconsistent_journal_records(records, why):
    with pytest.raises(InvalidValue, match=why):
        SchedulerCore(options()).restore(records, 0.0)


def test_journal_record_has_a_job_id_unless_it_is_a_worker_record():
    assert job_of(WorkerGone("a0", "worker-1", 0.0)) is None
    assert job_of(Committed(attempt("m", 0), 0.0)) == job_id()
    with pytest.raises(InvalidValue):
        job_of(Committed("nonsense", 0.0))
