"""Record the Spark master's replies: `mesos-py local -- python -m tests.kit.spark.record`.

The fixtures show two workers: one idle, and one that runs the only executor of an application that
is limited to one core.
"""

import os
import subprocess
import tempfile
from pathlib import Path

from frameworks.runtime.elastic_workers import resolve_master
from frameworks.spark.cluster import ClusterOptions, SparkCluster, client_environment
from frameworks.spark.core.scaling import Limits
from frameworks.spark.installation import find_installation
from tests.kit.waiting import until

FIXTURES = Path(__file__).parents[2] / "fixtures/spark"
PROGRAM = "import pyspark, sys; pyspark.SparkContext(); sys.stdin.read()"
APPLICATIONS = {
    "limited": ["spark.cores.max=1", "spark.dynamicAllocation.initialExecutors=3"],
    # Its executors fit on no worker.
    "unlimited": ["spark.dynamicAllocation.enabled=false", "spark.executor.memory=2g"],
}


def main(directory):
    spark = find_installation(os.environ)
    limits = Limits(min_workers=2, max_workers=2)
    options = ClusterOptions(
        master=resolve_master(None), name="record", directory=directory, limits=limits
    )
    script = directory / "job.py"
    script.write_text(PROGRAM)
    with SparkCluster(spark, {}, options, print) as cluster:
        drivers = []
        for name, extra in APPLICATIONS.items():
            conf = [*(f"{key}={value}" for key, value in cluster.conf.items()), *extra]
            argv = [spark.program("spark-submit"), "--name", name]
            argv += [*(word for each in conf for word in ("--conf", each)), script]
            env = os.environ | client_environment(spark, {})
            drivers.append(subprocess.Popen(argv, env=env, stdin=subprocess.PIPE))

        def settled():
            cluster.step()
            states = sorted(each.state for each in cluster.workers.view.workers)
            return states == ["busy", "idle"] and len(cluster.applications) == 2

        until(settled, 300)
        pages = {"state.json": "/json/", "gone.html": "/app/?appId=none"}
        pages |= {f"{app.name}.html": f"/app/?appId={app.id}" for app in cluster.applications}
        (FIXTURES / spark.version).mkdir(exist_ok=True)
        for name, path in pages.items():
            (FIXTURES / spark.version / name).write_text(cluster._master._get(path))
        for driver in drivers:
            driver.terminate()
            driver.communicate()


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as temporary:
        main(Path(temporary))
