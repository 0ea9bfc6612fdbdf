"""Failures of the sharing benchmark's MPI jobs, on a real Slurm."""

import pytest

from bench.processes import BenchFailed, processes
from bench.sharing import drivers
from bench.sharing.workload import MPI, Job
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", *drivers.MPI_PROGRAMS)
CRASHING = '#!/bin/sh\n[ "$SLURM_PROCID" = 1 ] && kill -SEGV $$\nexec "$0.real" "$@"\n'


def test_mpi_rank_that_crashes_at_start_up_fails_the_benchmark_and_is_named():
    with processes() as running:
        _, address = running.daemon("master")
        flags = "--master", address, "--resources", "cpus:4;mem:8192", "--tasks-on-exit=end"
        running.daemon("agent", *flags)
        site = drivers.Site(running, address, MPI, speed=1)
        site.directory.mkdir()
        with drivers.mpi_jobs(site) as submit:
            program = site.directory / "ranks"
            program.rename(program.with_suffix(".real"))
            program.write_text(CRASHING)
            program.chmod(0o755)
            poll = submit(Job(0, 0, ((1000, 1000),)))
            with pytest.raises(BenchFailed, match=r"(?s)mpi job 0 failed.*task 1: Segmentation"):
                until(poll)
