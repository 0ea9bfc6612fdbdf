"""Benchmark of master CPU time per task, compared with a server that only replays messages."""

from __future__ import annotations

import json
import sys
from dataclasses import asdict
from pathlib import Path
from typing import Any

from bench.master_cpu.workload import Load
from bench.processes import LOOPBACK, Processes, processes
from bench.report import Result, Row, step
from bench.stats import Spread

PACKAGE = "bench.master_cpu"


QUICK = Load(agents=20, frameworks=4, roles=2, warm_up_s=0.3, window_s=0.5, runs=2)


def run(quick: bool) -> Result:
    load = QUICK if quick else Load()
    windows, echoes = [], []
    # Alternate the two servers so that background load affects both.
    for _ in range(load.runs):
        with processes() as running:
            recording = running.directory / "recording"
            windows.append(measure_master(running, load, recording))
            echoes.append(measure_echo(running, recording))
    return result(load, windows, echoes)


@step
def measure_master(running: Processes, load: Load, recording: Path, *flags: str) -> Any:
    """Record one window and return the master's CPU time, task count and traffic."""
    process, address = running.daemon("master", *flags)
    argv = [sys.executable, "-m", f"{PACKAGE}.load", "--master", address]
    argv += ["--master-pid", str(process.pid), "--recording", str(recording)]
    argv += ["--load", json.dumps(asdict(load))]
    window = running.run("load", argv, 120 + 3 * (load.warm_up_s + load.window_s))
    running.stop(process)
    return window


@step
def measure_echo(running: Processes, recording: Path) -> Any:
    """Replay a recorded window and return the echo server's CPU time."""
    name = "echo"
    port_file = running.directory / "echo.port"
    argv = [sys.executable, "-m", f"{PACKAGE}.echo", "--recording", str(recording)]
    process = running.start(name, [*argv, "--port-file", str(port_file)])
    port = running.wait_for(port_file, process, name)
    argv = [sys.executable, "-m", f"{PACKAGE}.replay", "--recording", str(recording)]
    argv += ["--server", f"{LOOPBACK}:{port}", "--server-pid", str(process.pid)]
    results = running.run("replay", argv, 120)
    running.stop(process)
    return results


def result(load: Load, windows: list[Any], echoes: list[Any]) -> Result:
    master = Spread.of([w["cpu_s"] / w["tasks"] * 1e6 for w in windows])
    echo = Spread.of([e["cpu_s"] / w["tasks"] * 1e6 for w, e in zip(windows, echoes, strict=True)])
    ratios = [w["cpu_s"] / e["cpu_s"] for w, e in zip(windows, echoes, strict=True)]
    ratio = Spread.of(ratios)
    rate = Spread.of([w["tasks"] / w["seconds"] for w in windows])
    rows = [
        Row("master, CPU per task", master, "µs"),
        Row("grpc.aio echo of the same messages", echo, "µs", floor=True),
        Row("ratio", ratio, "x", digits=2),
        Row("task throughput", rate, "1/s", digits=0),
        *traffic_rows(windows),
    ]
    return Result(
        name="master_cpu",
        title=f"master_cpu: {load.agents} emulated agents of {load.slots} slots, "
        f"{load.frameworks} frameworks",
        rows=rows,
        aim="at most 3 times the echo server's CPU",
        reached=f"{ratio.median:.2f} times the echo server's CPU",
        met=ratio.median <= 3,
        parameters=asdict(load),
        details={"windows": windows, "echoes": echoes},
    )


def traffic_rows(windows: list[Any]) -> list[Row]:
    rows = []
    for kind in ("agent", "framework"):
        for way in ("in", "out"):
            traffic = [w["traffic"][kind] for w in windows]
            per_task = Spread.of(
                [t[f"messages_{way}"] / w["tasks"] for t, w in zip(traffic, windows, strict=True)]
            )
            batch = Spread.of([t[f"entries_{way}"] / max(1, t[f"messages_{way}"]) for t in traffic])
            what = f"messages {way}, {kind} streams, per task"
            rows.append(
                Row(what, per_task, "", digits=2, note=f"{batch.median:.1f} entries per message")
            )
    return rows
