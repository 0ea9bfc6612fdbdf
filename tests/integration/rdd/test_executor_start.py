"""The start of a real executor process."""

import subprocess
import sys

from frameworks.rdd import SparkContext


def test_executor_starts_without_protobuf():
    code = "import sys, frameworks.rdd.executor.parent; print('google.protobuf' in sys.modules)"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "False\n"


def test_tasks_run_with_the_garbage_collector_enabled():
    with SparkContext("local[1]") as sc:
        assert sc.parallelize([0]).map(lambda _: __import__("gc").isenabled()).collect() == [True]
