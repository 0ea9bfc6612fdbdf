"""Dask clusters for tests."""

import uuid

from frameworks.dask import MesosCluster
from tests.kit.waiting import LIMIT_S


def dask_cluster(cluster, scheduler_options=(), **options):
    scheduler = {"dashboard": False, "dashboard_address": "127.0.0.1:0", **dict(scheduler_options)}
    return MesosCluster(cluster.address, scheduler_options=scheduler, **options)


def names(cluster):
    """Return the workers' names, read on the scheduler's thread, which modifies them."""

    async def read():
        return {ws.name for ws in cluster.scheduler.workers.values()}

    return cluster.sync(read)


def unrepeatable(client, name):
    """Store a value on a worker that could not be computed again."""
    future = client.submit(uuid.uuid4, workers=[name], allow_other_workers=True, pure=False)
    return future, future.result(LIMIT_S)
