"""Run Parsl apps in a Slurm job. With the argument `srun`, use `SrunLauncher`."""

import concurrent.futures
import os
import sys

import parsl
from parsl.executors import HighThroughputExecutor
from parsl.launchers import SrunLauncher
from parsl.providers import SlurmProvider


@parsl.bash_app
def run(command):
    return command


if __name__ == "__main__":
    provider = SlurmProvider(launcher=SrunLauncher()) if "srun" in sys.argv else SlurmProvider()
    executor = HighThroughputExecutor(provider=provider, address="127.0.0.1")
    with parsl.load(parsl.Config(executors=[executor])):
        gated = run(os.environ["GATED"])
        while not gated.done():
            # Parsl itself polls only once a minute, and so could miss an outage.
            assert not any(each.terminal for each in provider.status(list(provider.resources)))
            concurrent.futures.wait([gated], timeout=2)
        assert gated.result() == 0
        [job_id] = provider.resources
        assert run(f"test $SLURM_JOB_ID = {job_id}").result() == 0
