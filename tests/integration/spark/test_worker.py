"""The worker's launcher, without a Spark cluster."""

import os
import signal
import socket
import subprocess

import psutil
import pytest

from frameworks.spark import worker
from frameworks.spark.installation import find_installation
from mesos_py import MesosPyError
from tests.kit.waiting import until


def test_a_zombie_child_does_not_delay_a_spark_workers_exit():
    with subprocess.Popen(["bash", "-c", "trap '' PWR; sleep 0.1 & exec sleep 60"]) as process:
        until(lambda: psutil.Process(process.pid).name() == "sleep")
        worker._decommission(process)
    assert process.returncode == -signal.SIGTERM


@pytest.mark.needs("java")
def test_spark_worker_reports_a_version_mismatch_or_an_unreachable_master(tmp_path):
    given = {"paths": {"SPARK_HOME": "/not/on/this/agent"}, "version": "3.5.0"}
    with pytest.raises(MesosPyError, match=r"differs from the Spark master's 3\.5\.0"):
        worker._start(given, tmp_path)

    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        given["url"] = f"spark://127.0.0.1:{closed.getsockname()[1]}"
        given["version"] = find_installation(os.environ).version
        with pytest.raises(MesosPyError, match=r"cannot reach the Spark master.*--host"):
            worker._start(given, tmp_path)
