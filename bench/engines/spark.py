"""A Spark SQL join and aggregation: `mesos-py spark submit` against a plain standalone cluster."""

from __future__ import annotations

import functools
import os
import socket
import sys
import time
from pathlib import Path
from typing import Any, Final

from bench.engines.compare import TIMEOUT_S, WORKERS, compare
from bench.processes import LOOPBACK, POLL_S, READY_TIMEOUT_S, BenchFailed, Processes
from bench.report import Result
from frameworks.spark.installation import Installation, find_installation
from mesos_py.errors import MesosPyError

_JOB: Final = Path(__file__).with_name("spark_job.py")


def run(quick: bool) -> Result:
    try:
        spark = find_installation(os.environ)
    except MesosPyError as error:
        raise BenchFailed(error.message) from None
    rows = 100_000 if quick else 10_000_000
    title = f"spark: a join of {rows:,} rows on Spark {spark.version}, {WORKERS} workers"
    return compare("spark", title, functools.partial(_run_job, spark, rows), 1 if quick else 5)


def _run_job(
    spark: Installation, rows: int, running: Processes, master: str | None
) -> dict[str, Any]:
    if master is None:
        variables = spark.environment | {"PYSPARK_PYTHON": sys.executable}
        argv = ["env", *(f"{name}={value}" for name, value in variables.items())]
        argv += [spark.program("spark-submit"), "--master", _start_by_hand(spark, running)]
        argv += ["--conf", f"spark.driver.host={LOOPBACK}"]
    else:
        argv = [sys.executable, "-m", "mesos_py.cli", "spark", "submit", "--master", master]
        # The manual setup has no encryption either.
        argv += ["--num-executors", str(WORKERS), "--conf", "spark.authenticate=false"]
    output: dict[str, Any] = running.run(
        "job", [*argv, str(_JOB), str(rows), str(WORKERS)], TIMEOUT_S
    )
    return output


def _start_by_hand(spark: Installation, running: Processes) -> str:
    """Start a master and workers with Spark's defaults, and return the master's URL."""
    with socket.create_server((LOOPBACK, 0)) as probe:
        port = probe.getsockname()[1]
    url = f"spark://{LOOPBACK}:{port}"
    env = spark.environment | {
        "SPARK_LOCAL_IP": LOOPBACK,
        "SPARK_LOCAL_DIRS": str(running.directory),
        "SPARK_MASTER_OPTS": "-Dspark.master.rest.enabled=false",
    }
    launcher, package = spark.program("spark-class"), "org.apache.spark.deploy"
    common = ["--host", LOOPBACK, "--webui-port", "0"]
    argv = [launcher, f"{package}.master.Master", *common, "--port", str(port)]
    process = running.start("spark-master", argv, env)
    deadline_s = time.monotonic() + READY_TIMEOUT_S
    while "New state: ALIVE" not in running.log_tail("spark-master"):
        if process.poll() is not None or time.monotonic() > deadline_s:
            raise BenchFailed(f"no Spark master:\n{running.log_tail('spark-master')}")
        time.sleep(10 * POLL_S)
    for number in range(WORKERS):
        argv = [launcher, f"{package}.worker.Worker", *common, "--cores", "1", "--memory", "1g"]
        argv += ["--work-dir", str(running.directory / f"work-{number}"), url]
        running.start(f"spark-worker-{number}", argv, env)
    return url
