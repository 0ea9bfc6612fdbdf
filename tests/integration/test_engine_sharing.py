"""The engine frameworks get their share of a full cluster by default, and use reservations."""

import pytest
from distributed import Client

from frameworks.dask import MesosCluster
from tests.kit.cluster import Cluster
from tests.kit.engines import filled, mapreduce_job
from tests.kit.waiting import LIMIT_S

RDD_PROGRAM = """
from frameworks.rdd import SparkContext
with SparkContext() as sc:
    print("sum", sc.parallelize(range(10), 1).sum())
"""


def run_mapreduce(cluster, directory):
    mapreduce_job(cluster, directory, "late")


def run_rdd(cluster, directory):
    program = directory / "program.py"
    program.write_text(RDD_PROGRAM)
    conf = ("--conf", "spark.mesos.role=late", "--conf", "spark.driver.host=127.0.0.1")
    ended = cluster.cli("rdd", "submit", *conf, str(program))
    assert b"sum 45" in ended.out, ended.err


def dask_cluster(cluster, role, workers):
    options = {"dashboard": False, "dashboard_address": "127.0.0.1:0"}
    return MesosCluster(cluster.address, role=role, n_workers=workers, scheduler_options=options)


def run_dask(cluster, directory):
    with dask_cluster(cluster, "late", 1) as dask, Client(dask) as client:
        assert client.submit(sum, [1, 2]).result(LIMIT_S) == 3


@pytest.mark.extended_except("run_dask")
@pytest.mark.parametrize("run", [run_mapreduce, run_rdd, run_dask])
def test_each_compute_engine_gets_its_share_of_a_cluster_filled_by_another_role(tmp_path, run):
    with Cluster(tmp_path, revocation_grace="1s") as cluster:
        cluster.start_agent("a", "cpus:2;mem:8192;disk:0")
        with filled(cluster, 2):
            run(cluster, tmp_path)


@pytest.mark.extended
def test_engine_gets_its_share_from_another_engine_of_the_same_user(tmp_path):
    with Cluster(tmp_path, revocation_grace="1s") as cluster:
        cluster.start_agent("a", "cpus:2;mem:8192;disk:0")
        with dask_cluster(cluster, "late", 2) as dask:
            dask.wait_for_workers(2, LIMIT_S)
            run_rdd(cluster, tmp_path)


@pytest.mark.extended
def test_compute_engines_run_on_resources_that_are_reserved_for_their_role(tmp_path):
    with Cluster(tmp_path) as cluster:
        cluster.start_agent("a", "cpus(late):0.5;cpus:0.5;mem(late):8192;disk:0")
        for run in (run_mapreduce, run_rdd):
            run(cluster, tmp_path)


@pytest.mark.extended
def test_an_idle_dask_cluster_yields_its_share_to_mapreduce(tmp_path):
    with Cluster(tmp_path, revocation_grace="1s") as cluster:
        cluster.start_agent("a", "cpus:2;mem:8192;disk:0")
        with dask_cluster(cluster, "idle", 2) as dask:
            dask.wait_for_workers(2, LIMIT_S)
            mapreduce_job(cluster, tmp_path, "late", maps=4)
            # It keeps its share, and has not started workers that were revoked again.
            assert len(cluster.history(dask.framework_id)) == 1
