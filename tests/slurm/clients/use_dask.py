"""Scale a `SLURMCluster` up and to zero."""

import os
import subprocess
import time

from dask_jobqueue import SLURMCluster
from distributed import Client

if __name__ == "__main__":
    options = {"host": "127.0.0.1", "dashboard_address": None}
    cluster = SLURMCluster(cores=1, memory="1GB", scheduler_options=options)
    with cluster, Client(cluster) as client:
        cluster.scale(2)
        client.wait_for_workers(2)
        assert client.submit(os.system, os.environ["GATED"]).result() == 0
        assert len(set(client.run(os.getenv, "SLURM_JOB_ID").values())) == 2
        cluster.scale(0)
        while client.nthreads() or subprocess.check_output(["squeue", "-h", "--me"]):
            time.sleep(1)
