"""The functions that PSI/J's tests import. Its source distribution has only the test files."""

from datetime import timedelta
from pathlib import Path

from psij import JobExecutor, JobState
from psij.executors.batch.slurm import SlurmExecutorConfig


def _get_executor_instance(params, job=None):
    if job is not None:
        job.spec.launcher = params.launcher
    config = SlurmExecutorConfig(queue_polling_interval=1, initial_queue_polling_delay=1)
    return JobExecutor.get_instance(params.executor, config=config)


def _get_timeout(_):
    return timedelta(minutes=2)


def _make_test_dir():
    (Path.home() / ".psij/test").mkdir(parents=True, exist_ok=True)


def assert_completed(job, status, attached=False):
    assert status is not None, f"job {job.native_id} has not ended"
    assert status.state == JobState.COMPLETED, status.message
