"""Determination of a job's exit code and root cause."""

import pytest

from frameworks.mpi.core.job import FINAL_UPDATES_S, WRAPPER_KILLED, Host, Job
from frameworks.mpi.core.streams import Report
from mesos_py import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    TASK_UNREACHABLE,
    TaskID,
    TaskState,
    TaskStatus,
)


def job(**more) -> Job:
    hosts = [Host("A", "a", "t0", 1), Host("B", "b", "t1", 1)]
    made = Job(hosts, start_timeout_s=30.0, now_s=0.0, **more)
    for rank in (0, 1):
        made.on_report(Report(rank), 1.0)
    return made


def verdict_at(made: Job, now_s: float) -> tuple[int, str] | None:
    made.poll(now_s)
    return None if made.result is None else (made.result.code, made.result.why)


def test_job_succeeds_when_all_ranks_and_the_launcher_exit_zero():
    made = job()
    for rank in (0, 1):
        made.on_report(Report(rank, 0), 2.0)
    made.on_launcher_exit(0, 3.0)
    assert verdict_at(made, 3.0) == (0, "")


def test_first_failed_rank_determines_the_job_result():
    made = job()
    made.on_report(Report(1, 137), 2.0)
    made.on_report(Report(0, 15), 2.1)
    assert verdict_at(made, 3.0) == (137, "rank 1 on b was terminated by SIGKILL")


def test_rank_exiting_before_mpi_init_fails_the_job_after_the_start_timeout():
    made = job()
    made.on_report(Report(1, 0), 2.0)
    made.on_report(Report(1, finished=False), 3.0)
    assert verdict_at(made, 31.9) is None
    made.poll(32.0)
    code, why = verdict_at(made, 33.0) or (0, "")
    assert (code, "rank 1 on b exited with code 0 without MPI_Finalize" in why) == (1, True)


def test_finalized_rank_may_exit_long_before_the_others():
    made = job()
    made.on_report(Report(1, 0), 2.0)
    made.on_report(Report(1, finished=True), 2.1)
    assert verdict_at(made, 9999.0) is None


def test_rank_that_exits_zero_after_mpi_init_does_not_fail_the_job():
    made = job(reports_init=True)
    made.entered(1)
    made.on_report(Report(1, 0), 2.0)
    assert verdict_at(made, 9999.0) is None


def test_agent_loss_is_reported_as_the_cause_of_the_mpi_launcher_exit():
    made = job()
    made.on_launcher_exit(255, 2.0)
    assert made.unexplained
    made.agent_lost("B", "stopped responding", 3.0)
    assert verdict_at(made, 4.5) == (4, "agent b (B) stopped responding")


# --- what came first is what is named -----------------------------------------------------------


def status(task: str, state: TaskState.ValueType, code: int | None = None, **more) -> TaskStatus:
    made = TaskStatus(task_id=TaskID(value=task), state=state, **more)
    if code is not None:
        made.exit_status.exit_code = code
    return made


@pytest.mark.parametrize(
    ("proxy", "named"),
    [
        (status("t1", TASK_FAILED, 137, message="killed"), (4, "the proxy on b: FAILED: killed")),
        (status("t1", TASK_FAILED, 143), (4, "the proxy on b: FAILED")),
        (
            status("t1", TASK_FAILED, WRAPPER_KILLED),
            (4, "the proxy on b: a rank's wrapper shell was killed"),
        ),
        (status("t1", TASK_KILLED, message="by ops"), (4, "the proxy on b: KILLED: by ops")),
        (
            status("t1", TASK_FAILED, 1, reason=TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY),
            (4, "the proxy on b: FAILED"),
        ),
        # The exit code of a proxy that has lost its rank.
        (status("t1", TASK_FAILED, 213), (143, "rank 0 on a was terminated by SIGTERM")),
    ],
)
@pytest.mark.parametrize("rank_first", [True, False])
def test_killed_mpi_proxy_is_reported_as_the_cause_of_rank_failures_elsewhere(
    proxy, named, rank_first
):
    made = job()
    if rank_first:
        made.on_report(Report(0, 143), 2.0)
        made.on_launcher_exit(15, 2.1)
        assert verdict_at(made, 2.2) is None
        made.status(proxy, 2.5)
    else:
        made.status(proxy, 2.0)
        made.on_report(Report(0, 143), 2.1)
        made.on_launcher_exit(15, 2.5)
    made.status(status("t0", TASK_FAILED, 1), 2.6)
    assert verdict_at(made, 2.6) == named


def test_mpi_job_failure_is_decided_as_soon_as_all_tasks_are_terminal():
    made = job()
    made.on_report(Report(0, 3), 2.0)
    made.on_launcher_exit(3, 2.1)
    made.status(status("t0", TASK_FAILED, 3), 2.2)
    assert verdict_at(made, 2.2) is None
    made.status(status("t1", TASK_FINISHED), 2.3)
    assert verdict_at(made, 2.3) == (3, "rank 0 on a exited with code 3")


def test_mpi_job_wait_for_a_missing_final_task_update_is_bounded():
    made = job()
    made.on_report(Report(0, 3), 2.0)
    made.on_launcher_exit(3, 2.1)
    assert verdict_at(made, 2.1 + FINAL_UPDATES_S) == (3, "rank 0 on a exited with code 3")


def test_mpi_job_result_uses_the_launchers_rank_failure_if_the_rank_reported_no_exit():
    made = job(reports_init=True)
    made.status(status("t0", TASK_FAILED, 213), 2.0)
    made.on_rank_failure(1, 2.1)
    made.on_launcher_exit(137, 2.2)
    made.status(status("t1", TASK_FINISHED), 2.3)
    assert verdict_at(made, 2.3) == (137, "rank 1 on b was terminated by SIGKILL")


def test_exit_code_reported_by_a_rank_overrides_the_mpi_launchers_failure_report():
    made = job(reports_init=True)
    made.on_rank_failure(1, 2.0)
    made.on_report(Report(1, 9), 2.1)
    assert verdict_at(made, 3.1) == (9, "rank 1 on b exited with code 9")


def test_agent_loss_is_reported_as_the_cause_of_concurrent_rank_failures():
    made = job()
    made.on_report(Report(0, 15), 2.0)
    made.agent_lost("B", "stopped responding", 2.9)
    assert verdict_at(made, 3.0) == (4, "agent b (B) stopped responding")
    assert [host.task_id for host in made.awaited_tasks] == ["t0"]
    assert [host.task_id for host in made.live_tasks] == ["t0", "t1"]


# --- proxies that stumble when all is done ------------------------------------------------------


def stumbling() -> Job:
    made = job()
    made.status(status("t1", TASK_FAILED, 139), 2.0)
    made.on_report(Report(1, 0), 2.1)
    return made


@pytest.mark.parametrize("early", [True, False])
def test_mpi_proxy_crash_after_its_ranks_succeed_does_not_fail_the_job(early):
    made = stumbling()
    assert not early or verdict_at(made, 3.0) is None
    made.on_report(Report(0, 0), 3.1)
    made.on_launcher_exit(0, 3.2)
    assert verdict_at(made, 3.2 + FINAL_UPDATES_S) == (0, "")


@pytest.mark.parametrize("early", [True, False])
def test_mpi_proxy_crash_is_reported_when_it_makes_the_launcher_fail(early):
    made = stumbling()
    assert not early or verdict_at(made, 3.0) is None
    made.on_launcher_exit(255, 3.2)
    assert verdict_at(made, 3.2 + FINAL_UPDATES_S) == (4, "the proxy on b: FAILED")


@pytest.mark.parametrize(
    "lost",
    [
        status("t1", TASK_UNREACHABLE, message="4 pings went unanswered"),
        status("t1", TASK_LOST, reason=TaskStatus.REASON_AGENT_REMOVED, message="4 pings"),
    ],
)
def test_unreachable_or_removed_agent_is_named_in_the_mpi_job_result(lost):
    made = job()
    made.status(lost, 2.0)
    code, why = verdict_at(made, 3.0) or (0, "")
    assert (code, why.startswith("agent b (B) is lost: 4 pings")) == (4, True)
    assert [host.task_id for host in made.awaited_tasks] == ["t0"]


@pytest.mark.parametrize(
    ("code", "started", "again"), [(213, 0, True), (213, 1, False), (9, 0, False)]
)
def test_mpi_proxy_start_failure_is_retryable_only_if_no_rank_started(code, started, again):
    hosts = [Host("A", "a", "t0", 1), Host("B", "b", "t1", 1)]
    made = Job(hosts, start_timeout_s=30.0, now_s=0.0, start_failure_codes=(213,))
    for rank in range(started):
        made.on_report(Report(rank), 1.0)
    status = TaskStatus(task_id=TaskID(value="t1"), state=TASK_FAILED, message="it ended")
    status.exit_status.exit_code = code
    made.status(status, 1.0)
    made.on_launcher_exit(1, 1.1)
    made.poll(20.0)
    assert made.result is not None
    assert made.result.retryable is again
    assert made.result.why == "the proxy on b: FAILED: it ended"


def test_a_rank_that_lost_its_peer_is_not_the_root_cause():
    made = job(peer_loss_codes=(14,))
    made.on_report(Report(0, 14), 2.0)
    made.on_report(Report(1, 3), 2.1)
    assert verdict_at(made, 3.0) == (3, "rank 1 on b exited with code 3")


def test_killed_mpi_proxy_is_reported_even_if_the_launcher_exited_zero_first():
    made = job()
    made.on_launcher_exit(0, 2.0)
    assert verdict_at(made, 2.0) is None
    made.status(TaskStatus(task_id=TaskID(value="t1"), state=TASK_KILLED), 2.1)
    made.poll(5.0)
    assert made.result is not None
    assert made.result.why.startswith("the proxy on b")


def test_rank_wrapper_killed_by_the_aborting_mpi_launcher_is_not_the_reported_cause():
    made = job()
    made.on_report(Report(1, 137), 2.0)
    made.on_rank_failure(1, 2.1)
    status = TaskStatus(task_id=TaskID(value="t0"), state=TASK_FAILED)
    status.exit_status.exit_code = WRAPPER_KILLED
    made.status(status, 2.2)
    assert verdict_at(made, 5.0) == (137, "rank 1 on b was terminated by SIGKILL")


@pytest.mark.parametrize("started", [False, True])
def test_revoked_mpi_job_is_retried_only_if_no_proxy_was_running(started):
    made = Job([Host("A", "a", "t0", 1), Host("B", "b", "t1", 1)], start_timeout_s=30.0, now_s=0.0)
    if started:
        made.status(TaskStatus(task_id=TaskID(value="t1"), state=TASK_RUNNING), 1.0)
    reason = TaskStatus.REASON_CONTAINER_PREEMPTED
    made.status(TaskStatus(task_id=TaskID(value="t0"), state=TASK_KILLED, reason=reason), 2.0)
    made.poll(10.0)
    assert (made.result.code, made.result.retryable) == (4, not started)
    assert "revoked for another framework; to protect the job" in made.result.why
