"""One program must behave the same on `ClusterExecutor` and on `ProcessPoolExecutor`."""

import subprocess
import sys

import pytest

from tests.kit.local import environment
from tests.kit.waiting import LIMIT_S

PROGRAM = """
import asyncio, dataclasses, pathlib, sys, threading, time
from concurrent.futures import *
from unittest import TestCase
from mesos_py.futures import ClusterExecutor

raises = TestCase().assertRaises
model, cache = None, {}

@dataclasses.dataclass
class Point:
    x: int

class Own(Exception):
    pass

def load(value):
    global model
    model = cache["key"] = value

def state():
    return model, cache

def fail():
    raise Own("mine")

def held(gate):
    pathlib.Path(gate + ".started").touch()
    while not pathlib.Path(gate).exists():
        time.sleep(0.01)
    return gate

def hold(pool, gate):
    future = pool.submit(held, gate)
    while not pathlib.Path(gate + ".started").exists():
        time.sleep(0.01)
    return future

async def in_loop(pool):
    return await asyncio.get_running_loop().run_in_executor(pool, pow, 2, 3)

def results(Pool):
    with Pool(2, initializer=load, initargs=(7,)) as pool:
        for chunksize in (1, 7, 1000):
            found = pool.map(pow, range(300), [2] * 200, chunksize=chunksize)
            assert list(found) == [n * n for n in range(200)]
        assert list(pool.map(abs, [])) == []
        assert pool.submit(dict, fn=1, self=2).result() == {"fn": 1, "self": 2}
        assert pool.submit(state).result() == (7, {"key": 7})
        assert pool.submit(Point, 1).result() == Point(1)
        assert asyncio.run(in_loop(pool)) == 8
        error = pool.submit(fail).exception()
        assert type(error) is Own and 'raise Own("mine")' in str(error.__cause__)
        raises(SystemExit, pool.submit(sys.exit, 3).result)
        raises(TypeError, pool.submit(id, threading.Lock()).result)
        raises(TypeError, pool.submit(threading.Lock).result)
        raises(ValueError, pool.map, abs, [1], chunksize=0)
        found = pool.map(divmod, [1, 1], [1, 0])
        assert next(found) == (1, 0)
        raises(ZeroDivisionError, next, found)
        last = [pool.submit(abs, n) for n in range(20)]
    assert [each.result(0) for each in last] == list(range(20))
    raises(RuntimeError, pool.submit, abs, 1)
    pool.shutdown()

def timeouts_and_cancellation(Pool):
    with Pool(1) as pool:
        running = hold(pool, "first")
        assert running.running() and not running.cancel()
        raises(TimeoutError, running.result, 0.01)
        queued = [pool.submit(time.monotonic) for _ in range(20)]
        raises(TimeoutError, next, pool.map(open, ["never"], "w", timeout=0.01))
        raises(TimeoutError, next, as_completed(queued, 0.01))
        cancelled = queued.pop()
        assert cancelled.cancel() and cancelled.cancel()
        raises(CancelledError, cancelled.result)
        pathlib.Path("first").touch()
        assert not wait([*queued, cancelled]).not_done
        times = [each.result() for each in queued]
        assert times == sorted(times)

        running = hold(pool, "second")
        queued = [pool.submit(abs, 1) for _ in range(20)]
        done = threading.Event()
        queued[-1].add_done_callback(lambda _: done.set())
        pool.shutdown(wait=False, cancel_futures=True)
        done.wait()
        pathlib.Path("second").touch()
        assert queued[-1].cancelled() and running.result() == "second"
    assert not pathlib.Path("never").exists()

def failures(Pool):
    raises(ValueError, Pool, 0)
    raises(TypeError, Pool, initializer=1)
    with Pool(1, initializer=fail) as pool:
        raises(BrokenExecutor, pool.submit(abs, 1).result)
        raises(BrokenExecutor, pool.submit, abs, 1)

if __name__ == "__main__":
    Pool = globals()[sys.argv[1]]
    for check in (results, timeouts_and_cancellation, failures):
        check(Pool)
    pool = Pool(1)
    pool.submit(print, "runs without a shutdown")
"""


@pytest.mark.parametrize("kind", ["ProcessPoolExecutor", "ClusterExecutor"])
def test_ordering_timeouts_cancellation_and_shutdown_are_standard(mesos, tmp_path, kind):
    program = PROGRAM
    for name in ("first", "second", "never"):
        program = program.replace(f'"{name}"', repr(str(tmp_path / name)))
    (tmp_path / "main.py").write_text(program)
    ended = subprocess.run(
        [sys.executable, tmp_path / "main.py", kind],
        env=environment(mesos.address),
        capture_output=True,
        text=True,
        timeout=2 * LIMIT_S,
    )
    assert (ended.returncode, ended.stdout) == (0, "runs without a shutdown\n"), ended.stderr
    mesos.wait_until(lambda: not mesos.operator.frameworks().frameworks)
