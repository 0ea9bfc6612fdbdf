"""pandas jobs and memory kills on Spark and Dask, under the cgroups isolator."""

import dask.datasets
import pytest
from distributed import Client, KilledWorker

from tests.kit.agent import cgroup_host
from tests.kit.cluster import Cluster
from tests.kit.dask_clusters import dask_cluster
from tests.kit.spark.commands import LIMIT_S, QUICK, spark
from tests.kit.waiting import until

pytestmark = pytest.mark.extended

SPARK_JOB = """
import sys
from pyspark.sql import SparkSession

spark = SparkSession.builder.config("spark.sql.shuffle.partitions", 4).getOrCreate()
rows = spark.range(2_000_000).selectExpr("id % 8 AS shop", "id AS amount", "string(id) AS note")
best = rows.groupBy("shop").applyInPandas(lambda df: df.sort_values("note").head(2), rows.schema)
print("rows", len(best.collect()), flush=True)
spark.sparkContext.parallelize([3 << 30], 1).map(lambda size: len(b"x" * size)).collect()
"""


@pytest.fixture
def mesos(tmp_path, lacking):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    try:
        with Cluster(tmp_path) as cluster:
            cluster.start_agent("a", "cpus:4;mem:8192", isolation="cgroups", **cgroup_host.FLAGS)
            yield cluster
            until(lambda: not cluster.used(), LIMIT_S)
    finally:
        cgroup_host.remove_all()


@pytest.mark.needs("java")
def test_spark_default_memory_fits_pandas_and_a_kill_names_the_overhead(mesos, tmp_path):
    (tmp_path / "job.py").write_text(SPARK_JOB)
    # Use the whole heap, as caching would.
    options = [QUICK[0], f"{QUICK[1]} -Xms1g -XX:+AlwaysPreTouch", "-cspark.task.maxFailures=1"]
    with spark(mesos, "submit", *options, "--num-executors=1", "--executor-cores=2", "job.py") as s:
        assert s.wait() == 1
    before, result, after = s.output.partition("rows 16")
    assert result, before[-4000:]
    assert "out of memory" not in before
    assert "out of memory on spark-worker-1" in after.splitlines()[-1]
    assert "raise spark.executor.memoryOverhead, now 896m" in after.splitlines()[-1]


def test_dask_default_memory_fits_pandas(mesos, caplog):
    with dask_cluster(mesos, {"allowed_failures": 0}, cpus=4, n_workers=1) as c, Client(c):
        # Eight partitions of about 100 MB, the size that Dask recommends.
        frame = dask.datasets.timeseries("2000-01-01", "2000-01-09", freq="40ms", seed=1)
        ordered = frame.map_partitions(lambda each: each.sort_values("x"))
        assert ordered.groupby("name").y.count().sum().compute() == 8 * 86_400 * 25
    assert "out of memory" not in caplog.text


def test_dask_memory_kill_names_the_argument(mesos, caplog):
    options = {"config": {"distributed.worker.memory.terminate": False}}
    cluster = dask_cluster(mesos, {"allowed_failures": 0}, n_workers=1, worker_options=options)
    with cluster, Client(cluster) as client:
        with pytest.raises(KilledWorker):
            client.submit(lambda size: len(b"x" * size), 2 << 30).result(LIMIT_S)
        until(lambda: "raise MesosCluster(mem=...), now 1024 MB" in caplog.text)
    assert "Memory limit exceeded" in caplog.text
