"""Benchmark of the task history: lookups among a million tasks, and master CPU per task."""

from __future__ import annotations

import asyncio
import dataclasses
import random
import shutil
import time
import uuid
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Any, Final

from bench import master_cpu
from bench.master_cpu.workload import Load
from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread
from master.core.state.records import Framework, Task
from master.history import rows, store
from mesos_py.base.clock import Now
from mesos_py.base.history_file import NAME, HistoryFile
from mesos_py.operator import OperatorClient
from mesos_py.resources import Resources
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

TASKS: Final = 1_000_000
LOOKUPS: Final = 50
# The measurement window starts after the history's caches have filled, and spans a whole number of
# its write intervals.
LOAD: Final = Load(warm_up_s=8.0, window_s=8.0, runs=8)
SPAN_S: Final = 29 * 86_400
MAX_LOOKUP_MS: Final = 100
MAX_OVERHEAD_PERCENT: Final = 5
_BATCH: Final = 50_000
_MASTER_ID: Final = uuid.UUID(int=1)


def run(quick: bool) -> Result:
    count, load = (5000, master_cpu.QUICK) if quick else (TASKS, LOAD)
    with processes() as running:
        file = running.directory / "master" / NAME
        file.parent.mkdir()
        asyncio.run(fill(file.parent, count))
        size = file.stat().st_size
        lookups, scans = measure_queries(running, count)
        off, on = measure_cpu(running, load, size)
    pairs = zip(map(_per_task_us, off), map(_per_task_us, on), strict=True)
    overhead = Spread.of([100 * (with_it / without - 1) for without, with_it in pairs])
    writer = Spread.of([100 * each["threads_cpu_s"] / each["cpu_s"] for each in on])
    # Comparing runs with and without a history is noisy. The overhead is at least the CPU share of
    # the history's writer thread, so report the larger of the two figures.
    percent = max(overhead.median, writer.median)
    slowest_ms = max(map(max, lookups.values()))
    return Result(
        name="history",
        title=f"history: {count:,} stored tasks",
        rows=[
            *(Row(what, Spread.of(times), "ms") for what, times in (lookups | scans).items()),
            Row("file size per task", Spread.of([size / count]), "B", digits=0),
            Row("master CPU per task, full history", Spread.of([*map(_per_task_us, on)]), "µs"),
            Row("without a history", Spread.of([*map(_per_task_us, off)]), "µs", floor=True),
            Row("overhead", overhead, "%"),
            Row(
                "CPU outside the event loop's thread, full history",
                writer,
                "%",
            ),
        ],
        aim=f"lookups under {MAX_LOOKUP_MS} ms; under {MAX_OVERHEAD_PERCENT}% more CPU per task",
        reached=f"slowest lookup {slowest_ms:.0f} ms; {percent:.1f}% more CPU per task",
        met=slowest_ms < MAX_LOOKUP_MS and percent < MAX_OVERHEAD_PERCENT,
        parameters={"tasks": count, **dataclasses.asdict(load)},
        details={"off": off, "on": on},
    )


def _per_task_us(window: dict[str, float]) -> float:
    return window["cpu_s"] / window["tasks"] * 1e6


def _task_id(number: int) -> str:
    return f"job-{number // 100}.{number % 100}.run"


async def fill(directory: Path, count: int) -> None:
    """Write a history of `count` one-minute tasks, in jobs of 100, that spans SPAN_S."""
    framework = Framework("", pb.FrameworkInfo(), (), Now(0, 0))
    task = Task("", "", "", "", "", Resources.of(cpus=1, mem=128), state=pb.TASK_FINISHED)
    status = pb.TaskStatus(timestamp=time.time(), uuid=_MASTER_ID.bytes, state=pb.TASK_RUNNING)
    status.task_id.value = status.executor_id.value = _task_id(count)
    status.agent_id.value = status.container_status.container_id.value = str(_MASTER_ID)
    task.statuses.keep(status)
    status.state, status.message = pb.TASK_FINISHED, "Command exited with status 0"
    task.statuses.keep(status)
    encoder, began_s = rows.Encoder(), time.time() - SPAN_S - 60

    def row(number: int) -> rows.Row:
        task.task_id, task.name = _task_id(number), f"step {number}"
        if not number % 100:
            framework.framework_id = f"{_MASTER_ID}-{number // 100:04}"
            framework.set_info(pb.FrameworkInfo(name="batch", user="nobody"))
            task.role = f"role-{number // 100 % 20}"
        task.agent_id = f"{_MASTER_ID}-S{number % 500}"
        task.launched_wall_s = began_s + SPAN_S * number / count
        return encoder.task(framework, task, task.launched_wall_s + 60)

    file = HistoryFile(directory, store.SCHEMA)
    try:
        for start in range(0, count, _BATCH):
            batch = [row(number) for number in range(start, min(count, start + _BATCH))]
            await file.write(partial(store.add, rows=batch))
    finally:
        await file.close()


@step
def measure_queries(running: Processes, count: int) -> tuple[dict[str, list[float]], ...]:
    """Time indexed lookups and full scans from a client of a real master, in milliseconds."""
    process, address = running.daemon("master")
    rng = random.Random(1)

    def timed(call: Callable[[int], object], times: int = LOOKUPS) -> list[float]:
        found = []
        for number in rng.sample(range(count), times):
            began_s = time.perf_counter()
            if not call(number):
                raise BenchFailed(f"the history has no result for task {number}")
            found.append((time.perf_counter() - began_s) * 1e3)
        return found

    with OperatorClient(address, timeout_s=120) as client:
        client.version()

        def find(**fields: Any) -> object:
            return client.task_history(history_pb2.TaskQuery(**fields)).records

        lookups = {
            "lookup by ID": timed(lambda n: find(search=_task_id(n))),
            "lookup by name": timed(lambda n: find(search=f"step {n}")),
            "lookup by ID prefix": timed(lambda n: find(search=_task_id(n)[:-2])),
            "newest 100 tasks": timed(lambda _: find(limit=100)),
        }
        scans = {
            "scan for one framework": timed(lambda _: find(framework=f"{_MASTER_ID}-0000"), 3),
            "usage of all tasks": timed(lambda _: client.usage_report().rows, 3),
        }
    running.stop(process)
    return lookups, scans


@step
def measure_cpu(running: Processes, load: Load, size: int) -> tuple[list[Any], list[Any]]:
    """Measure the master's CPU use with the task history disabled, and with a full history.

    A full history must prune old records as it writes.
    """
    windows: dict[int, list[Any]] = {0: [], size: []}
    for number in range(load.runs):
        # Alternate the order, so that a drift in the machine's speed affects both configurations.
        for limit in sorted(windows, reverse=bool(number % 2)):
            with processes() as fresh:
                (fresh.directory / "master").mkdir()
                kept, lent = (each.directory / "master" / NAME for each in (running, fresh))
                shutil.move(kept, lent)
                recording, flag = fresh.directory / "recording", f"--history-max-size={limit}B"
                windows[limit].append(master_cpu.measure_master(fresh, load, recording, flag))
                shutil.move(lent, kept)
    return windows[0], windows[size]
