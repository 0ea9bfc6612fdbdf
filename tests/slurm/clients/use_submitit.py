"""Run the submitit scenario that the argument names."""

import os
import signal
import sys
import time
from pathlib import Path

import pytest
import submitit
from submitit.core.utils import FailedJobError, UncompletedJobError

executor = submitit.AutoExecutor("logs")
assert executor.cluster == "slurm"
executor.update_parameters(timeout_min=60)


def wait_for(condition):
    while not condition():
        time.sleep(0.2)


def calls():
    assert executor.submit(os.system, os.environ["GATED"]).result() == 0
    executor.update_parameters(slurm_array_parallelism=2)
    assert [each.result() for each in executor.map_array(pow, [2, 3, 4], [2, 2, 2])] == [4, 9, 16]
    with pytest.raises(FailedJobError, match="ZeroDivisionError"):
        executor.submit(divmod, 1, 0).result()
    job = executor.submit(time.sleep, 600)
    wait_for(lambda: job.get_info().get("State") == "RUNNING")
    job.cancel()
    wait_for(lambda: job.get_info()["State"].startswith("CANCELLED"))


def die():
    Path("died").touch()
    os.kill(os.getpid(), signal.SIGKILL)


def crash():
    job = executor.submit(die)
    job.wait()
    assert time.time() - Path("died").stat().st_mtime < 15
    # submitit itself now waits another 15 s for a result file.
    with pytest.raises(UncompletedJobError):
        job.result()
    assert job.state == "FAILED"


class Training(submitit.helpers.Checkpointable):
    starts = 0

    def __call__(self):
        self.starts += 1
        if os.environ.get("SLURM_RESTART_COUNT", "0") == "0":
            Path("training").touch()
            time.sleep(600)
        return self.starts


def resume():
    assert executor.submit(Training()).result() == 2


def time_limit():
    executor.update_parameters(timeout_min=1, slurm_signal_delay_s=40)
    resume()


if __name__ == "__main__":
    globals()[sys.argv[1]]()
