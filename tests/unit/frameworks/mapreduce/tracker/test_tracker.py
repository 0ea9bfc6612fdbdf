"""A whole tracker against a fake cluster: jobs from submission to history."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec
import pytest

from frameworks.mapreduce.core.views import JobView
from frameworks.mapreduce.model.codec import encode
from frameworks.mapreduce.model.ids import Kind
from frameworks.mapreduce.model.job import JobSpec
from frameworks.mapreduce.model.messages import Progress
from frameworks.mapreduce.model.work import Failure, Work
from frameworks.mapreduce.tracker.cleanup import sweep
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.output.committer import OutputCommitter
from frameworks.mapreduce.tracker.tracker import Tracker
from mesos_py import Resources
from mesos_py.errors import AlreadyExists, InvalidValue, NotFound, Superseded, Unavailable
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.mapreduce.workers import JOB, FakeWorkers, Result, fail, job, succeed, written
from tests.kit.waiting import until

pytestmark = pytest.mark.long

AGENTS = {"a1": Resources.of(cpus=4, mem=4096)}


@pytest.fixture
def cluster() -> Iterator[FakeWorkers]:
    with FakeWorkers(AGENTS) as cluster:
        yield cluster


@contextmanager
def running(cluster: FakeWorkers, tmp_path: Path, end: bool = True) -> Iterator[Tracker]:
    tracker = started(cluster, tmp_path)
    try:
        yield tracker
    finally:
        tracker.stop(end=end)


def started(cluster: FakeWorkers, tmp_path: Path, **more: object) -> Tracker:
    state = str(tmp_path / "state")
    tracker = Tracker(TrackerOptions(master=cluster.address, state=state, **more))  # type: ignore[arg-type]
    tracker.start()
    assert tracker.wait_active(30)
    return tracker


def ended(tracker: Tracker, job_id: str = JOB) -> JobView:
    until(lambda: tracker.view(job_id).state in ("succeeded", "failed", "killed"))
    return tracker.view(job_id)


def resting(tracker: Tracker) -> None:
    until(lambda: tracker.is_idle)


def states(tracker: Tracker, kind: Kind) -> list[str]:
    """Return the attempt states; an attempt is running once its worker reports it."""
    return [one.state for task in tracker.tasks(JOB, kind) for one in task.attempts]


def test_successful_job_leaves_its_output_and_history(cluster, tmp_path):
    spec = job(tmp_path, maps=3, reduces=2)
    with running(cluster, tmp_path) as tracker:
        tracker.submit(spec)
        assert ended(tracker).state == "succeeded"
        out = written(spec)
        assert sorted(out) == ["_SUCCESS", "part-00000", "part-00001"]
        assert [task.state for task in tracker.tasks(JOB)] == ["done"] * 5
        resting(tracker)
        # Only the history is left, and it gives the same results.
        assert not (tmp_path / "state" / "jobs" / JOB).exists()
        assert tracker.view(JOB).state == "succeeded"
        assert len(tracker.tasks(JOB)) == 5
        assert [each.job_id for each in tracker.views()] == [JOB]
        assert {each[2] for each in cluster.forgotten} == {JOB}


def test_map_only_job_writes_one_output_file_per_map(cluster, tmp_path):
    spec = job(tmp_path, maps=3, reduces=0)
    with running(cluster, tmp_path) as tracker:
        tracker.submit(spec)
        assert ended(tracker).state == "succeeded"
    assert sorted(written(spec)) == ["_SUCCESS", "part-00000", "part-00001", "part-00002"]


def test_job_without_input_files_succeeds_with_one_output_file(cluster, tmp_path):
    spec = job(tmp_path, maps=0, reduces=1)
    with running(cluster, tmp_path) as tracker:
        tracker.submit(spec)
        assert ended(tracker).state == "succeeded"
    assert sorted(written(spec)) == ["_SUCCESS", "part-00000"]


def test_failed_job_reports_the_cause_and_removes_its_output(tmp_path):
    with FakeWorkers(AGENTS, fail) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(job(tmp_path))
        view = ended(tracker)
        assert view.state == "failed"
        assert view.failure is not None
        assert view.failure.message == "it raised ValueError"
        assert not Path(job(tmp_path).output).exists()
        resting(tracker)
        # The output is gone, so the job can be rerun.
        assert tracker.summaries()[0].view.state == "failed"


def test_killed_job_records_the_reason_and_kill_is_idempotent(tmp_path):
    with FakeWorkers(AGENTS, lambda _: None) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(job(tmp_path))
        until(lambda: tracker.view(JOB).maps.running == 2)
        tracker.kill(JOB, "not needed any more")
        view = ended(tracker)
        assert (view.state, view.why) == ("killed", "not needed any more")
        resting(tracker)
        tracker.kill(JOB, "again")
        with pytest.raises(NotFound):
            tracker.kill("job_1_0001", "unknown")


def test_rejected_submission_leaves_no_output_or_state(cluster, tmp_path):
    spec = job(tmp_path)
    with running(cluster, tmp_path) as tracker:
        with pytest.raises(NotFound):
            tracker.submit(job(tmp_path, inputs=("/nowhere/at/all",)))
        with pytest.raises(InvalidValue):
            tracker.submit(job(tmp_path, conf={"mapreduce.map.maxattempts": "many"}))
        assert not Path(spec.output).exists()
        with pytest.raises(InvalidValue):
            tracker.submit(job(tmp_path, job_id="job1", output=spec.output))
        Path(spec.output).mkdir()
        with pytest.raises(AlreadyExists):
            tracker.submit(spec)
        assert list((tmp_path / "state" / "jobs").rglob("*.json")) == []
        Path(spec.output).rmdir()
        tracker.submit(spec)
        assert ended(tracker).state == "succeeded"


def test_resubmitting_the_same_job_is_idempotent(cluster, tmp_path):
    spec = job(tmp_path)
    with running(cluster, tmp_path) as tracker:
        refused: list[BaseException] = []

        def submit() -> None:
            try:
                tracker.submit(spec)
            except BaseException as error:
                refused.append(error)

        threads = [threading.Thread(target=submit) for _ in range(4)]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        assert refused == []
        with pytest.raises(AlreadyExists):
            tracker.submit(job(tmp_path, name="another"))
        assert ended(tracker).state == "succeeded"
        resting(tracker)
        tracker.submit(spec)
        assert len(cluster.launched) == 3


def test_successor_tracker_adopts_running_attempts_without_relaunching(tmp_path):
    """Take over when the maps are done and the reduce is running."""

    def does(work: Work) -> Result | None:
        return succeed(work) if work.split is not None else None

    spec = job(tmp_path)
    with FakeWorkers(AGENTS, does) as cluster:
        with running(cluster, tmp_path, end=False) as first:
            first.submit(spec)
            until(lambda: first.view(JOB).reduces.running == 1)
        before = list(cluster.launched)
        with running(cluster, tmp_path) as second:
            until(lambda: second.view(JOB).reduces.running == 1)
            assert second.view(JOB).maps.done == 2
            assert cluster.launched == before
            second.kill(JOB, "seen enough")
            ended(second)


def test_superseded_tracker_exits_and_cannot_kill_jobs(tmp_path):
    with FakeWorkers(AGENTS, lambda _: None) as cluster:
        first = started(cluster, tmp_path)
        first.submit(job(tmp_path))
        until(lambda: first.view(JOB).maps.running == 2)
        with running(cluster, tmp_path) as second:
            with pytest.raises(Unavailable):
                first.kill(JOB, "too late")
            with pytest.raises(Superseded):
                first.join(30)
            with pytest.raises(Unavailable):
                first.view(JOB)
            assert second.view(JOB).maps.running == 2
            second.kill(JOB, "seen enough")
            assert ended(second).why == "seen enough"
        first.stop(end=False)


def test_successor_tracker_completes_an_interrupted_job_cleanup(cluster, tmp_path):
    """Stop the first tracker before the agents acknowledge the purge."""
    cluster.answers_forget = False
    spec = job(tmp_path)
    with running(cluster, tmp_path, end=False) as first:
        first.submit(spec)
        ended(first)
    assert (tmp_path / "state" / "jobs" / JOB / "job.json").exists()
    cluster.answers_forget = True
    with running(cluster, tmp_path) as second:
        resting(second)
        assert second.view(JOB).state == "succeeded"
    assert not (tmp_path / "state" / "jobs" / JOB).exists()
    assert sorted(written(spec)) == ["_SUCCESS", "part-00000"]


def test_lost_worker_fails_its_attempts_and_a_cleanup_task_is_launched(tmp_path):
    lost = threading.Event()

    def does(work: Work) -> Result | None:
        return succeed(work) if work.split is not None or lost.is_set() else None

    spec = job(tmp_path)
    with FakeWorkers(AGENTS, does) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(spec)
        until(lambda: states(tracker, "reduce") == ["running"])
        lost.set()
        worker = tracker.tasks(JOB, "reduce")[0].attempts[0].worker_id
        cluster.lose_worker("a1", worker, "memory limit exceeded: 300 MB")
        view = ended(tracker)
        assert view.state == "succeeded"
        assert view.reduces.attempts_failed == 1
        failure = tracker.tasks(JOB, "reduce")[0].attempts[0].failure
        assert failure is not None
        # The message is the agent's reason, not just that the worker exited.
        assert failure.message.startswith("memory limit exceeded: 300 MB")
        resting(tracker)
        commands = [list(one.command.arguments) for one in cluster.commands]
        assert [sweep.command(commands[0][4], worker, JOB)] == commands


def test_inverse_offer_is_accepted_without_killing_attempts(tmp_path):
    with FakeWorkers(AGENTS, lambda work: None) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(job(tmp_path, maps=3))
        until(lambda: len(cluster.works) == 3)
        cluster.request_revocation("a1", Resources.of(cpus=1.5))
        until(lambda: any(call.type == Call.ACCEPT_INVERSE_OFFERS for call in cluster.calls))
        assert Call.KILL not in [call.type for call in cluster.calls]
        tracker.kill(JOB, "seen enough")
        ended(tracker)


def test_successor_tracker_completes_an_interrupted_output_file_commit(cluster, tmp_path):
    """Stop the first tracker after it journals the winning attempt but before it moves the part."""
    spec = job(tmp_path, maps=2, reduces=0)
    stuck = threading.Event()

    def commit(self: OutputCommitter, part_url: str) -> None:
        stuck.set()
        raise OSError(5, "Input/output error")

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(OutputCommitter, "commit", commit)
        with running(cluster, tmp_path, end=False) as first:
            first.submit(spec)
            assert stuck.wait(30)
            until(lambda: first.view(JOB).maps.committing == 2)
    assert "_SUCCESS" not in written(spec)
    with running(cluster, tmp_path) as second:
        assert ended(second).state == "succeeded"
    assert sorted(written(spec)) == ["_SUCCESS", "part-00000", "part-00001"]
    assert len(cluster.launched) == 2


def test_output_prepared_for_a_job_that_never_started_is_reused(cluster, tmp_path):
    """Simulate a crash between preparing the output and starting the job, then submit the same job
    or another one with that output.
    """
    again, other = job(tmp_path), job(tmp_path, "job_20261128141500_0002")
    mine = msgspec.structs.replace(other, output=str(tmp_path / "out-2"))
    with running(cluster, tmp_path) as tracker:
        for made in (again, msgspec.structs.replace(mine, job_id="job_20261128141500_0003")):
            spec = msgspec.structs.replace(made, staging=tracker.staging(made.job_id))
            tracker.store.put_job(spec)
            OutputCommitter(spec).prepare(state=tracker.store.directory.url)
        tracker.submit(again)
        tracker.submit(mine)
        assert ended(tracker).state == "succeeded"
        assert ended(tracker, mine.job_id).state == "succeeded"
        with pytest.raises(AlreadyExists):
            tracker.submit(msgspec.structs.replace(mine, job_id="job_20261128141500_0004"))
    for spec in (again, mine):
        assert sorted(written(spec)) == ["_SUCCESS", "part-00000"]


def test_output_in_use_by_a_running_job_is_refused(tmp_path):
    with FakeWorkers(AGENTS, lambda _: None) as cluster, running(cluster, tmp_path) as tracker:
        first = job(tmp_path)
        tracker.submit(first)
        second = job(tmp_path, "job_20261128141500_0002", output=first.output)
        with pytest.raises(AlreadyExists, match=f"{JOB} is writing it"):
            tracker.submit(second)
        tracker.kill(JOB, "seen enough")
        ended(tracker)


def in_the_way(work: Work) -> Result:
    """Put a directory where the output's last file, _SUCCESS, must go."""
    place = Path(work.out.removeprefix("file://")).parents[2] / "_SUCCESS"
    place.mkdir(exist_ok=True)
    return succeed(work)


def test_output_commit_error_is_shown_until_a_retry_succeeds(tmp_path):
    spec = job(tmp_path, maps=1, reduces=0)
    with FakeWorkers(AGENTS, in_the_way) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(spec)
        until(lambda: tracker.view(JOB).trouble is not None)
        view = tracker.view(JOB)
        assert view.state == "finishing"
        assert view.trouble is not None
        assert view.trouble.what == "committing the job"
        assert "IsADirectoryError" in view.trouble.why
        assert view.trouble.tries >= 1
        assert view.trouble.until_s == pytest.approx(view.trouble.since_s + 600)
        (Path(spec.output) / "_SUCCESS").rmdir()
        view = ended(tracker)
        assert (view.state, view.trouble) == ("succeeded", None)
    assert sorted(written(spec)) == ["_SUCCESS", "part-00000"]


def test_job_fails_with_the_cause_when_output_commit_times_out(tmp_path):
    spec = job(tmp_path, maps=1, reduces=0, conf={"mesos.output.patience": "0.05"})
    with FakeWorkers(AGENTS, in_the_way) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(spec)
        view = ended(tracker)
        assert view.state == "failed"
        assert view.failure is not None
        assert "committing the job failed: IsADirectoryError" in view.failure.message
        assert "(2 tries in " in view.failure.message
        resting(tracker)
        assert tracker.view(JOB).failure == view.failure
    assert sorted(written(spec)) == ["part-00000"]


def test_task_is_rerun_when_its_output_file_is_deleted_before_commit(tmp_path):
    """Simulate an external cleanup of the output directory."""
    lost: list[str] = []

    def does(work: Work) -> Result:
        result = succeed(work)
        if not lost:
            lost.append(work.attempt)
            Path(work.out.removeprefix("file://")).unlink()
        return result

    spec = job(tmp_path, maps=1, reduces=0)
    with FakeWorkers(AGENTS, does) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(spec)
        assert ended(tracker).state == "succeeded"
        [task] = tracker.tasks(JOB)
        assert [attempt.state for attempt in task.attempts] == ["failed", "done"]
    assert sorted(written(spec)) == ["_SUCCESS", "part-00000"]


def test_concurrently_submitted_jobs_all_succeed(cluster, tmp_path):
    specs = [job(tmp_path, f"job_20261128141500_{number:04}", maps=1) for number in range(1, 41)]
    with running(cluster, tmp_path) as tracker:

        def submit(part: list[JobSpec]) -> None:
            for spec in part:
                tracker.submit(spec)

        parts = (specs[:10], specs[10:20], specs[20:30], specs[30:])
        threads = [threading.Thread(target=submit, args=(part,)) for part in parts]
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
        for spec in specs:
            assert ended(tracker, spec.job_id).state == "succeeded"
        resting(tracker)
        assert [view.job_id for view in tracker.views()] == [spec.job_id for spec in specs]


@pytest.mark.parametrize("make", [lambda place: place.mkdir(), lambda place: None])
def test_tracker_state_directory_is_created_or_reused_and_the_epoch_increments(
    cluster, tmp_path, make: Callable[[Path], None]
):
    make(tmp_path / "state")
    with running(cluster, tmp_path) as tracker:
        assert tracker.info.active
        assert tracker.info.epoch == 1
    with running(cluster, tmp_path) as tracker:
        assert tracker.info.epoch == 2


def test_tracker_stop_does_not_hang_after_a_failed_start(cluster, tmp_path):
    (tmp_path / "state").write_text("in the way")
    tracker = Tracker(TrackerOptions(master=cluster.address, state=str(tmp_path / "state")))
    with pytest.raises(OSError, match="state"):
        tracker.start()
    stopping = threading.Thread(target=lambda: tracker.stop(end=tracker.is_idle), daemon=True)
    stopping.start()
    stopping.join(10)
    assert not stopping.is_alive()


def test_job_level_failure_is_reported_without_retry(tmp_path):
    def does(work: Work) -> Result | None:
        return Failure(blame="job", message="no such program")

    with FakeWorkers(AGENTS, does) as cluster, running(cluster, tmp_path) as tracker:
        tracker.submit(job(tmp_path))
        view = ended(tracker)
        assert view.failure is not None
        assert view.failure.message == "no such program"
        # The failure is reported immediately and is not retried.
        assert len(cluster.launched) == 2


def test_unknown_worker_is_shut_down(cluster, tmp_path):
    with running(cluster, tmp_path):
        cluster.message("a1", "worker-7-1", encode(Progress(attempts={})))
        until(lambda: "worker-7-1" in shut_down(cluster))


def shut_down(cluster: FakeWorkers) -> list[str]:
    return [call.shutdown.executor_id.value for call in cluster.calls if call.type == Call.SHUTDOWN]
