"""The engine with real executors: crashes, cancellation and live status."""

from __future__ import annotations

import json
import os
import signal
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil
import pytest

from frameworks.rdd import SparkContext
from frameworks.rdd.conf import SparkConf
from frameworks.rdd.errors import JobCancelled, JobFailed, NotPicklable
from tests.kit.waiting import gone, until

ROOT = Path(__file__).parents[3]
LIMIT_S = 120


def executor() -> psutil.Process:
    """Return the executor process of this process's context."""
    found = []
    for child in psutil.Process().children():
        with suppress(psutil.Error):  # it has just exited or is a zombie
            if "frameworks.rdd.executor" in child.cmdline():
                found.append(child)
    (one,) = found
    return one


@pytest.fixture
def sc(tmp_path: Path) -> Iterator[SparkContext]:
    conf = SparkConf().set("spark.local.dir", str(tmp_path)).set("spark.ui.port", "0")
    with SparkContext("local[2, 3]", "engine", conf=conf) as made:
        yield made


def test_rdd_results_stay_correct_after_worker_and_executor_crashes(sc, tmp_path):
    """Kill a worker, then twice the executor with its cached data, within one program."""
    marks = tmp_path / "marks"
    marks.mkdir()
    seen = sc.accumulator(0)

    def first_time(name: str) -> bool:
        try:
            (marks / name).touch(exist_ok=False)
        except FileExistsError:
            return False
        return True

    def fragile(each: int) -> tuple[int, int]:
        if each == 30 and first_time("worker"):
            os._exit(9)
        return each % 7, each

    expected = {key: sum(range(key, 70, 7)) for key in range(7)}
    sums = sc.parallelize(range(70), 8).map(fragile).reduceByKey(int.__add__, 3)
    kept = sums.mapValues(lambda value: value).cache()
    assert dict(kept.collect()) == expected
    # Large enough that the data is not sent to tasks that find it cached.
    blocks = sc.parallelize([bytes(10_000)] * 4, 2).cache()
    assert [blocks.map(len).sum() for _ in range(2)] == [40_000, 40_000]
    for _ in range(2):
        killed = executor()
        killed.kill()
        # On a busy machine the kill takes a moment, during which the workers keep running.
        until(partial(gone, killed.pid))
        # The driver may not have noticed the loss yet.
        assert dict(kept.collect()) == expected
        assert [blocks.map(len).sum() for _ in range(2)] == [40_000, 40_000]
    sc.parallelize(range(5), 3).foreach(seen.add)
    assert seen.value == 10

    def poison(_: int) -> None:
        os._exit(9)

    with pytest.raises(JobFailed, match="failed 3 times"):
        sc.parallelize([1], 1).foreach(poison)
    assert sc.parallelize([1, 2]).sum() == 3


def test_rdd_jobs_can_be_monitored_and_cancelled_and_report_user_errors(sc, tmp_path):
    chain = sc.parallelize(range(4), 2)
    for _ in range(2000):
        chain = chain.map(lambda each: each + 1)
    assert chain.collect() == [2000, 2001, 2002, 2003]

    errors: list[BaseException] = []

    def wait_long(each: int) -> None:
        (tmp_path / f"runs-{each}").touch()
        threading.Event().wait()

    def run() -> None:
        sc.setJobGroup("slow", "waits")
        try:
            sc.parallelize([0, 1], 2).foreach(wait_long)
        except JobCancelled as error:
            errors.append(error)

    thread = threading.Thread(target=run)
    thread.start()
    until(lambda: len(list(tmp_path.glob("runs-*"))) == 2)
    assert sc.uiWebUrl is not None
    with urllib.request.urlopen(sc.uiWebUrl + "/api", timeout=LIMIT_S) as answer:
        view = json.load(answer)
    assert [(each["group"], each["description"]) for each in view["jobs"][:1]] == [
        ("slow", "waits")
    ]
    assert sorted(each["partition"] for each in view["tasks"]) == [0, 1]
    (job,) = sc.statusTracker().getActiveJobsIds()
    assert sc.statusTracker().getJobIdsForGroup("slow") == [job]
    sc.cancelJobGroup("slow")
    thread.join(LIMIT_S)
    assert "was cancelled" in str(errors[0])
    # Both slots are free again.
    assert sc.parallelize(range(4), 4).map(lambda each: each).count() == 4

    lock = threading.Lock()
    with pytest.raises(NotPicklable, match="variable 'lock' captured by function"):
        sc.parallelize([1]).map(lambda each: (each, lock)).count()
    with pytest.raises(NotPicklable, match="only the driver can call transformations and actions"):
        sc.parallelize([1]).map(lambda _: chain.count()).count()
    with pytest.raises(JobFailed, match=r"^Traceback") as caught:
        sc.parallelize([0]).map(lambda each: 1 / each).collect()
    assert isinstance(caught.value.__cause__, ZeroDivisionError)


SCRIPT = """
import os, pathlib, threading, time
from frameworks.rdd import SparkContext

def wait(each):
    pathlib.Path(f"worker-{os.getpid()}").touch()
    while True:
        time.sleep(1)

with SparkContext("local[2]", "interrupted") as sc:
    try:
        sc.parallelize([0, 1], 2).foreach(wait)
    except KeyboardInterrupt:
        print("interrupted", sc.parallelize(range(10), 4).sum(), flush=True)
"""


def test_ctrl_c_cancels_the_rdd_job_but_the_context_stays_usable(tmp_path):
    program = subprocess.Popen(
        [sys.executable, "-c", SCRIPT],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "TMPDIR": str(tmp_path)},
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert program.stdout is not None
    with program, program.stdout:
        try:
            until(lambda: len(list(tmp_path.glob("worker-*"))) == 2)
            # Signal the whole process group, as a terminal does.
            os.killpg(program.pid, signal.SIGINT)
            assert program.stdout.read() == "interrupted 45\n"
            assert program.wait(LIMIT_S) == 0
        finally:
            if program.poll() is None:
                os.killpg(program.pid, signal.SIGKILL)
    # Workers that are killed at shutdown take a moment to exit on a busy machine.
    for path in tmp_path.glob("worker-*"):
        until(partial(gone, int(path.name.removeprefix("worker-"))))
