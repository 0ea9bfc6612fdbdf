"""Faults in RDD executors: tasks that crash, hang or leave processes behind."""

from __future__ import annotations

import contextlib
import os
import pickle
import signal
import subprocess
import sys
import time
from pathlib import Path

import psutil
import pytest

from frameworks.rdd.compute.lineage import Shuffled
from frameworks.rdd.errors import FetchFailed
from frameworks.rdd.protocol.messages import (
    CancelTask,
    Died,
    FetchLost,
    Killed,
    Raised,
    RunTask,
    StageWork,
    Succeeded,
)
from tests.kit.rdd.drivers import TIMEOUT_S, Driver, dependency, mapped, payloads, slices
from tests.kit.waiting import until

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module")
def driver():
    with Driver() as made:
        # Open the long-lived connection for blocks.
        made.call(lambda: bytes(3 << 20))
        yield made


def gone(*pids: int) -> bool:
    """Return whether the processes exit within the timeout."""
    end_s = time.monotonic() + TIMEOUT_S
    while time.monotonic() < end_s:
        if not any(_runs(pid) for pid in pids):
            return True
        time.sleep(0.02)
    return False


def _runs(pid: int) -> bool:
    with contextlib.suppress(psutil.NoSuchProcess):
        return psutil.Process(pid).status() != psutil.STATUS_ZOMBIE
    return False


def deep(found):
    return deep([found])


class Unpicklable(Exception):
    def __reduce__(self):
        raise TypeError("not this one")


class Needs(Exception):
    """An exception that cannot be rebuilt from its args."""

    def __init__(self, one, two):
        super().__init__(f"{one} and {two}")


@pytest.mark.parametrize(
    ("act", "expected"),
    [
        (lambda: os._exit(3), "exit code 3"),
        (lambda: os._exit(0), "exit code 0"),
        (lambda: os.kill(os.getpid(), signal.SIGKILL), "SIGKILL"),
        (lambda: os.kill(os.getpid(), signal.SIGSEGV), "SIGSEGV"),
        (lambda: os.closerange(3, 256), "close file descriptors that it does not own"),
    ],
)
def test_dead_rdd_worker_is_reported_and_replaced(driver, act, expected):
    outcome = driver.outcome(driver.start(act))
    assert isinstance(outcome, Died)
    assert expected in outcome.message
    assert driver.call(lambda: "next") == "next"


@pytest.mark.parametrize(
    ("act", "kind", "text"),
    [
        (lambda: sys.exit("enough"), "SystemExit", "enough"),
        (lambda: (_ for _ in ()).throw(KeyboardInterrupt()), "KeyboardInterrupt", ""),
        (lambda: deep([]), "RecursionError", "recursion"),
        (lambda: (each for each in [1]), "TypeError", "cannot pickle 'generator'"),
    ],
)
def test_system_exit_and_similar_errors_are_reported_as_rdd_task_exceptions(
    driver, act, kind, text
):
    outcome = driver.outcome(driver.start(act))
    assert isinstance(outcome, Raised)
    assert outcome.kind == kind
    assert text in outcome.message


def raising(error):
    def raises():
        raise error

    return raises


def test_unpicklable_rdd_task_exception_is_reported_as_message_and_traceback(driver):
    def unpicklable():
        raise Unpicklable("a text")

    def needs():
        raise Needs(1, 2)

    for act, text in ((unpicklable, "a text"), (needs, "1 and 2")):
        outcome = driver.outcome(driver.start(act))
        assert isinstance(outcome, Raised)
        assert outcome.message == text
        assert outcome.exception == b""
        assert f"in {act.__name__}" in outcome.traceback

    outcome = driver.outcome(driver.start(raising(ValueError("x", 1))))
    assert isinstance(outcome, Raised)
    assert pickle.loads(outcome.exception).args == ("x", 1)


def test_chained_exception_from_a_generator_is_reported_with_its_cause(driver):
    def breaks(_split, elements):
        for each in elements:
            yield each
            try:
                raise KeyError("inner")
            except KeyError as error:
                raise ValueError("outer") from error

    node = mapped(slices([[1, 2]]), 2, breaks)
    key = driver.define(StageWork(node, function=lambda _, xs: list(xs)))
    outcome = driver.outcome(driver.run(key, 0, payloads(node, 0)))
    assert isinstance(outcome, Raised)
    assert outcome.traceback.index("KeyError: 'inner'") < outcome.traceback.index(
        "ValueError: outer"
    )
    assert "frameworks/rdd" not in outcome.traceback


def test_unloadable_rdd_task_code_is_a_fatal_error(driver):
    class Missing:
        def __reduce__(self):
            return __import__, ("no_such_module",)

    work = StageWork(slices([[1]]), function=Missing())
    outcome = driver.outcome(driver.run(driver.define(work), 0))
    assert isinstance(outcome, Raised)
    assert (outcome.kind, outcome.fatal) == ("ModuleNotFoundError", True)


def test_cancel_stops_an_rdd_task_even_if_it_suppresses_the_interrupt(driver, tmp_path):
    def sleeps():
        try:
            (tmp_path / "asleep").touch()
            time.sleep(100)
        finally:
            (tmp_path / "tidied").touch()

    def stubborn():
        while True:
            with contextlib.suppress(BaseException):
                (tmp_path / "stubborn").touch()
                time.sleep(100)

    for act, file in ((sleeps, "asleep"), (stubborn, "stubborn")):
        task = driver.start(act)
        appears(tmp_path / file)
        driver.send(CancelTask(task, "not wanted"))
        driver.send(CancelTask(task, "said twice"))
        assert driver.outcome(task) == Killed("not wanted")
    assert (tmp_path / "tidied").exists()


def appears(path: Path) -> None:
    until(path.exists)


def test_queued_rdd_task_is_cancelled_immediately(driver, tmp_path):
    def waits():
        while not (tmp_path / "go").exists():
            time.sleep(0.01)

    running = [driver.start(waits) for _ in range(2)]
    waiting = driver.start(lambda: None)
    driver.send(CancelTask(waiting, "not wanted"))
    assert driver.outcome(waiting) == Killed("not wanted")
    (tmp_path / "go").touch()
    assert all(isinstance(driver.outcome(task), Succeeded) for task in running)
    # Cancelling a finished or unknown task has no effect.
    driver.send(CancelTask(running[0], "too late"))
    driver.send(CancelTask(10**9, "unknown"))
    assert driver.call(lambda: 1) == 1


def test_child_processes_of_an_rdd_task_die_with_its_worker(driver):
    def leaves():
        return os.getpid(), subprocess.Popen(["sleep", "1000"]).pid

    worker, left = driver.call(leaves)
    assert _runs(left)
    os.kill(worker, signal.SIGKILL)
    assert gone(left)


def test_rdd_task_that_forks_returns_only_the_parents_result(driver):
    def forks():
        return os.fork()

    assert driver.call(forks) > 0
    assert driver.call(lambda: 1) == 1


def test_rdd_task_of_an_undefined_stage_is_reported_as_killed(driver):
    task_id = 10**6
    driver.send(RunTask(task_id, "never-defined", 1, 0, 0, b""))
    assert isinstance(driver.outcome(task_id), Killed)


def test_lost_shuffle_output_is_reported_even_if_user_code_catches_it(driver):
    needs = dependency(slices([[("a", 1)], [("b", 2)]]), number=77)
    outputs = driver.shuffle(needs)
    for output in outputs:
        Path(output.path).unlink()

    def hides(_split, elements):
        with contextlib.suppress(FetchFailed):
            yield from elements

    node = mapped(Shuffled(2, 3, shuffle=needs), 3, hides)
    key = driver.define(StageWork(node, function=lambda _, xs: list(xs)), {77: outputs})
    split = needs.partitioner("a")
    outcome = driver.outcome(driver.run(key, split))
    assert isinstance(outcome, FetchLost)
    assert (outcome.shuffle_id, outcome.map_index) == (77, 0)


SCRIPT = """
import os, sys, time
from tests.kit.rdd.drivers import Driver
with Driver() as driver:
    def waits():
        import subprocess
        left = subprocess.Popen(["sleep", "1000"]).pid
        print("pids", os.getppid(), os.getpid(), left, file=sys.stderr, flush=True)
        while True:
            time.sleep(1)
    driver.start(waits)
    print("executor", driver.backend._process.pid, driver.backend._directory, file=sys.stderr,
        flush=True)
    time.sleep(1000)
"""


def test_killed_rdd_driver_leaves_no_processes_or_directories(tmp_path):
    driver = subprocess.Popen(
        [sys.executable, "-c", SCRIPT],
        cwd=tmp_path,
        env={**os.environ, "PYTHONPATH": str(ROOT), "TMPDIR": str(tmp_path)},
        stderr=subprocess.PIPE,
        text=True,
    )
    assert driver.stderr is not None
    with driver, driver.stderr:
        expected: dict[str, str] = {}
        while not {"executor", "pids"} <= expected.keys():
            # Other processes may write to stderr too.
            word, _, rest = driver.stderr.readline().partition(" ")
            assert word, "it has ended"
            expected[word] = rest
        executor, directory = expected["executor"].split()
        pids = [int(pid) for pid in (executor, *expected["pids"].split())]
        assert all(_runs(pid) for pid in pids)
        driver.kill()
        driver.wait()
        assert gone(*pids)
        until(lambda: not Path(directory).exists())


def test_rdd_executor_that_is_killed_leaves_no_process_and_is_replaced(tmp_path):
    with Driver(conf={"spark.local.dir": str(tmp_path)}) as driver:
        assert driver.backend._process is not None
        executor = psutil.Process(driver.backend._process.pid)
        # Wait until both workers have started.
        until(lambda: len(executor.children(recursive=True)) >= 3)
        pids = [each.pid for each in executor.children(recursive=True)]
        executor.kill()
        number, reason = driver.lost.get(timeout=TIMEOUT_S)
        assert (number, "SIGKILL" in reason) == ("1", True)
        assert gone(*pids)
        assert driver.executor().executor_id == "2"
        assert driver.call(lambda: 1) == 1
        assert [each.name for each in next(tmp_path.iterdir()).iterdir()] == ["2"]
    assert not list(tmp_path.iterdir())
