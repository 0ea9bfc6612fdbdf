"""Run one job through PSI/J."""

import os

from psij import Job, JobExecutor, JobSpec, JobState
from psij.executors.batch.slurm import SlurmExecutorConfig

if __name__ == "__main__":
    # Poll often, so that an outage is noticed, and tolerate as long an outage as by default.
    config = SlurmExecutorConfig(queue_polling_interval=2, queue_polling_error_threshold=30)
    job = Job(JobSpec("/bin/sh", ["-c", os.environ["GATED"]]))
    executor = JobExecutor.get_instance("slurm", config=config)
    executor.submit(job)
    assert job.wait().state == JobState.COMPLETED, job.status
