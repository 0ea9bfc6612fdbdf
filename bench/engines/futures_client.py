"""A script, `futures_client.py ENGINE WORKERS CALLS MASTER --out FILE`, that times trivial calls.

The script also runs in Ray's separate virtual environment, so each engine imports only what it
needs.
"""

from __future__ import annotations

import json
import os
import statistics
import sys
import tempfile
import time
from collections.abc import Callable
from concurrent.futures import Executor, ProcessPoolExecutor
from contextlib import ExitStack
from multiprocessing import get_context
from pathlib import Path
from typing import Any

# Submits one call for each argument, and then waits for all results.
RunCalls = Callable[[range], list[Any]]


def trivial(number: int) -> tuple[int, int]:
    return number, os.getpid()


def _start(stack: ExitStack, engine: str, workers: int, master: str) -> RunCalls:
    if engine == "ray":
        import ray

        # Use /tmp, because Ray creates Unix sockets here and their paths must be short.
        directory = stack.enter_context(tempfile.TemporaryDirectory(dir="/tmp"))
        ray.init("local", num_cpus=workers, include_dashboard=False, _temp_dir=directory)
        stack.callback(ray.shutdown)
        remote = ray.remote(trivial)
        return lambda numbers: ray.get([remote.remote(n) for n in numbers])
    if engine == "dask":
        from distributed import Client, LocalCluster

        cluster = LocalCluster(n_workers=workers, threads_per_worker=1, dashboard_address=None)
        client = stack.enter_context(Client(stack.enter_context(cluster)))
        return lambda numbers: client.gather(
            [client.submit(trivial, n, pure=False) for n in numbers]
        )
    pool: Executor
    if engine == "mesos-py":
        from mesos_py.futures import ClusterExecutor

        pool = stack.enter_context(ClusterExecutor(workers, master=master))
    else:
        pool = stack.enter_context(ProcessPoolExecutor(workers, get_context("fork")))
    return lambda numbers: [each.result() for each in [pool.submit(trivial, n) for n in numbers]]


def _timed(run: RunCalls, count: int) -> float:
    start_s = time.perf_counter()
    results = run(range(count))
    took_s = time.perf_counter() - start_s
    if [number for number, _ in results] != list(range(count)):
        sys.exit("the results are wrong")
    return took_s


def main() -> None:
    engine, workers, calls, master, _, out = sys.argv[1:]
    count = int(calls)
    with ExitStack() as stack:
        start_s = time.perf_counter()
        run = _start(stack, engine, int(workers), master)
        run(range(1))
        found = {"first_s": time.perf_counter() - start_s}
        pids: set[int] = set()
        while len(pids) < int(workers):
            pids.update(pid for _, pid in run(range(100)))
        found["trip_ms"] = 1000 * statistics.median(_timed(run, 1) for _ in range(count // 50))
        found["short_rate"] = count // 10 / _timed(run, count // 10)
        found["rate"] = count / _timed(run, count)
    Path(out).write_text(json.dumps(found))


if __name__ == "__main__":
    main()
