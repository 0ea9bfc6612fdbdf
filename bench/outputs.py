"""Moving a run's outputs to another agent, compared with rsync, and the cost of keeping results."""

from __future__ import annotations

import os
import shutil
import socket
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import mesos_py
from bench.processes import BenchFailed, Processes, cpu_seconds, processes
from bench.report import Result, Row, step
from bench.stats import Spread
from bench.uploads import memory_mb
from mesos_py import Offer, Resources, SchedulerDriver, TaskStatus

MIN_RATIO: Final = 0.5
MAX_EXTRA_MB: Final = 150
MAX_OVERHEAD: Final = 0.1
_SAMPLE_S: Final = 0.5
_NEED: Final = Resources.of(cpus=0.1, mem=32)
_BLOCK: Final = 1 << 20
_BATCHES: Final = 10


def run(quick: bool) -> Result:
    size_mb, small_files, tasks, runs = (8, 20, 20, 1) if quick else (2048, 20_000, 3000, 3)
    samples: dict[str, list[float]] = defaultdict(list)
    shapes = {"large": (4, size_mb * _BLOCK // 4), "small": (small_files, 4096)}
    for _ in range(runs):
        with processes() as running:
            address, kinds = _start_cluster(running)
            for shape, (count, size) in shapes.items():
                for name, value in move(running, address, kinds, count, size).items():
                    samples[f"{shape}: {name}"].append(value)
            for name, value in keep(address, tasks).items():
                samples[name].append(value)
    found = {name: Spread.of(values) for name, values in samples.items()}
    ratio = found["large: rsync"].median / found["large: run --from"].median
    overhead = found["kept"].median / found["not kept"].median - 1
    worst = max(max(values) for name, values in samples.items() if "memory" in name)
    rows = [
        Row(name, each, "MB", digits=0)
        if "memory" in name
        else Row(name, each, "s", digits=2, floor="rsync" in name or "not" in name)
        for name, each in found.items()
    ]
    return Result(
        "outputs",
        f"Outputs of {size_mb} MB in 4 files and of {small_files} small files; {tasks} small tasks",
        rows,
        aim=f"at least {MIN_RATIO:g} times the speed of rsync, under {MAX_EXTRA_MB} MB of extra "
        f"memory in any process, and under {MAX_OVERHEAD:.0%} more time for a small task",
        reached=f"{ratio:.2f} times, at most {worst:.0f} MB, and {overhead:+.1%}",
        met=ratio >= MIN_RATIO and worst < MAX_EXTRA_MB and overhead < MAX_OVERHEAD,
        parameters={"size_mb": size_mb, "small_files": small_files, "tasks": tasks, "runs": runs},
        notes=["`run --from` is timed as a whole, with the start of the client and of the task."],
    )


def _start_cluster(running: Processes) -> tuple[str, dict[int, str]]:
    master, address = running.daemon("master")
    kinds = {master.pid: "master"}
    for number, host in enumerate(("127.0.0.2", "127.0.0.3")):
        flags = "--master", address, "--hostname", host, "--resources", "cpus:4;mem:4096"
        kinds[running.daemon(f"agent-{number}", *flags)[0].pid] = "agent"
    return address, kinds


def _cli(address: str, command: str, *words: str) -> list[str]:
    return [sys.executable, "-m", "mesos_py.cli", command, "--master", address, *words]


@step
def move(
    running: Processes, address: str, kinds: dict[int, str], count: int, size: int
) -> dict[str, float]:
    """Return the seconds to move `count` files, the master's CPU seconds, and the extra memory."""
    source, name = running.directory / "source", f"files-{count}"
    source.mkdir()
    for number in range(count):
        block = os.urandom(min(size, _BLOCK))
        (source / str(number)).write_bytes(block * (size // len(block)))
    words = "-d", "--name", name, "--host", "127.0.0.2", "--output", "out", f"cp -r {source} out"
    subprocess.run(_cli(address, "run", *words), check=True, capture_output=True)
    subprocess.run(_cli(address, "logs", "-f", name), check=True, capture_output=True)
    os.sync()
    check = f"test $(ls out | wc -l) = {count} && test $(stat -c %s out/0) = {size}"
    # A task with outputs of its own starts only when the copy is on disk, like a later attempt.
    taking = "--from", name, "--host", "127.0.0.3", "--output", f"{name}.ok"
    master = next(iter(kinds))
    before, peaks, cpu_s = memory_mb("VmRSS"), dict[int, float](), cpu_seconds([master])
    began_s = time.perf_counter()
    argv = _cli(address, "run", *taking, f"{check} && touch {name}.ok")
    client = running.start(name, ["env", "-C", str(running.directory), *argv])
    while True:
        try:
            client.wait(_SAMPLE_S)
            break
        except subprocess.TimeoutExpired:
            peaks |= memory_mb("VmHWM")
    found = {"run --from": time.perf_counter() - began_s}
    if client.returncode:
        raise BenchFailed(f"the outputs did not arrive:\n{running.log_tail(name)}")
    found["master's CPU time"] = cpu_seconds([master]) - cpu_s
    peaks |= memory_mb("VmHWM")
    found["extra memory"] = max(peak - before.get(pid, 0.0) for pid, peak in peaks.items())
    os.sync()
    found["rsync"] = _rsync(running, source)
    shutil.rmtree(source)
    return found


def _rsync(running: Processes, source: Path) -> float:
    """Return the seconds that rsync takes through its daemon, over loopback and without SSH."""
    with socket.create_server(("127.0.0.1", 0)) as probe:
        port = probe.getsockname()[1]
    config, dest = running.directory / "rsyncd.conf", running.directory / "copy"
    config.write_text(f"use chroot = no\nuid = {os.getuid()}\n[source]\npath = {source}\n")
    options = f"--config={config}", f"--port={port}", "--address=127.0.0.1"
    daemon = running.start("rsyncd", ["rsync", "--daemon", "--no-detach", *options])
    url, null = f"rsync://127.0.0.1:{port}/", subprocess.DEVNULL
    while daemon.poll() is None and subprocess.call(["rsync", url], stdout=null, stderr=null):
        time.sleep(0.05)
    began_s = time.perf_counter()
    subprocess.run(["rsync", "-a", f"{url}source/", dest], check=True)
    took_s = time.perf_counter() - began_s
    running.stop(daemon)
    shutil.rmtree(dest)
    return took_s


class _SmallTasks(mesos_py.Scheduler):
    """A scheduler that runs `true` a number of times."""

    def __init__(self, count: int, *, keeps_results: bool) -> None:
        self._waiting = [str(number) for number in range(count)]
        self._keeps_results = keeps_results
        self.left = count

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        placed, self._waiting = mesos_py.match_offers(offers, self._waiting, lambda _: _NEED)
        for offer, names in placed:
            tasks = [mesos_py.command_task(n, n, offer, ["true"], resources=_NEED) for n in names]
            for each in tasks:
                each.keep_results = self._keeps_results
            driver.launch_tasks(offer, tasks, mesos_py.Filters(refuse_seconds=0))

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        self.left -= status.state == mesos_py.TASK_FINISHED
        if not self.left or (mesos_py.has_ended(status) and status.state != mesos_py.TASK_FINISHED):
            driver.stop()


@step
def keep(address: str, tasks: int) -> dict[str, float]:
    """Return the seconds for small tasks that keep their results, and for ones that do not."""
    found: dict[str, float] = defaultdict(float)
    # Short batches in this order cancel out a drift in the machine's speed.
    for name in ("kept", "not kept", "not kept", "kept") * (_BATCHES // 2):
        scheduler = _SmallTasks(tasks // _BATCHES, keeps_results=name == "kept")
        began_s = time.perf_counter()
        SchedulerDriver(scheduler, mesos_py.FrameworkInfo(name="small"), address).run()
        found[name] += time.perf_counter() - began_s
        if scheduler.left:
            raise BenchFailed(f"{scheduler.left} small tasks did not succeed")
    return found
