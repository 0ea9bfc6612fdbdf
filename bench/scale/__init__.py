"""Benchmark of a new framework's scheduling delay and the master's load on a full cluster.

These targets are not part of the verdict: at most 250 µs of CPU per task and 800 MB with 50,000
agents, and a twentieth of the delay and a tenth of the CPU per task of Apache Mesos with 10,000.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Any, Final

from bench.kit.security import Target, secure_master
from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row
from bench.scale.apache_mesos import measure_mesos
from bench.scale.workload import PROBE_ROLE, Load
from bench.stats import Spread, margin, percentile
from master.flags import MasterFlags

SIZES: Final = (1_000, 5_000, 10_000, 25_000, 50_000)
TARGET_S: Final = 1.0
TARGET_BUSY: Final = 0.97
QUICK: Final = Load(
    agents=200,
    frameworks=8,
    roles=4,
    task_s=1.5,
    task_sd_s=0.5,
    together=50,
    probes=2,
    probe_s=0.5,
    fill_within_s=10,
    settle_s=0.5,
)


@dataclass(frozen=True)
class Options:
    """Command-line options; see `apache_mesos.measure_mesos` for `peer` and `peer_load`."""

    sizes: Sequence[int] = SIZES
    front: str = "lean"
    peer: Path | None = None
    peer_load: Path | None = None
    tls: bool = False


def run(quick: bool, overrides: Options | None = None) -> Result:
    options = overrides if overrides is not None else Options()
    loads = [QUICK] if quick else [Load(agents=size) for size in options.sizes]
    if options.tls:
        loads = [replace(load, tls=True, together=1) for load in loads]
    rows: list[Row] = []
    details: dict[str, Any] = {}
    delays: list[float] = []
    for load in loads:
        results = measure(load, options.front)
        delays = [probe["finished"] - load.probe_s for probe in results["steady"]["probes"]]
        rows += _rows(load, results, delays)
        details[str(load.agents)] = results
        if options.peer is not None and options.peer_load is not None:
            theirs = _compare_with_mesos(options.peer, options.peer_load, load)
            rows += _mesos_rows(theirs, results["steady"], delays)
            details[str(load.agents)]["peer"] = theirs
    load = loads[-1]
    p95_s = percentile(delays, 95)
    busy = details[str(load.agents)]["steady"]["running"] / (load.agents * load.slots)
    return Result(
        name="scale_tls" if options.tls else "scale",
        title=f"scale: full clusters, {load.frameworks} frameworks, tasks of {load.task_s:g} s; "
        f"front {options.front}{', one TLS connection per agent' if options.tls else ''}",
        rows=rows,
        aim=f"p95 under {TARGET_S:g} s with {load.agents} agents, {TARGET_BUSY:.0%} busy",
        reached=f"p95 {p95_s:.2f} s of delay for a new framework's task, {busy:.1%} busy",
        met=p95_s < TARGET_S and busy >= TARGET_BUSY,
        parameters={"loads": [asdict(each) for each in loads], "front": options.front},
        details=details,
        notes=[
            f"{size} agents: error during the run: {results['complaints'][0]}"
            for size, results in details.items()
            if results["complaints"]
        ],
    )


def measure(load: Load, front: str = MasterFlags.front) -> dict[str, Any]:
    """Run the load generator against a single master with a SQLite registry and default flags."""
    flags = () if front == MasterFlags.front else ("--front", front)
    with processes() as running:
        if load.tls:
            roles = [PROBE_ROLE, *(f"role-{number}" for number in range(load.roles))]
            return _run_load(running, load, secure_master(running, roles, *flags))
        process, address = running.daemon("master", *flags)
        return _run_load(running, load, Target(address, process.pid))


def _compare_with_mesos(program: Path, load_program: Path, load: Load) -> dict[str, Any]:
    """Measure Apache Mesos under the same load; on failure return {"failed": reason}."""
    try:
        with processes() as running:
            results: dict[str, Any] = measure_mesos(program, load_program, running, load)
            return results
    except BenchFailed as error:
        return {"failed": str(error)}


def _run_load(running: Processes, load: Load, master: Target) -> dict[str, Any]:
    argv = [sys.executable, "-m", "bench.scale.load", "--master", master.address]
    argv += ["--master-pid", str(master.pid), "--load", json.dumps(asdict(load))]
    if load.tls:
        argv += ["--agent-identity", str(master.agent_identity)]
        argv += ["--framework-identity", str(master.framework_identity)]
    timeout_s = load.register_within_s + load.fill_within_s + load.settle_s
    timeout_s += (load.probes + 1) * (load.probe_s + load.probe_within_s)
    results: dict[str, Any] = running.run("load", argv, timeout_s)
    return results


def _row(what: str, values: Sequence[float], unit: str, digits: int = 2, **more: Any) -> Row:
    return Row(what, Spread.of(values), unit, digits=digits, **more)


def _rows(load: Load, results: dict[str, Any], delays: list[float]) -> list[Row]:
    steady, registration, alone = results["steady"], results["registration"], results["alone"]
    seconds = steady["seconds"]
    mean = sum(delays) / len(delays)
    cycles, cycle_s = results["cycles"]
    messages = steady["to_master"] + steady["from_master"]
    busy = steady["running"] / (load.agents * load.slots)
    spread = f"mean {mean:.3f} ± {margin(delays):.3f}, 95th {percentile(delays, 95):.3f}"
    return [
        _row(f"{load.agents} agents: delay of a new framework's task", delays, "s", 3, note=spread),
        _row(
            "  delay on an empty cluster",
            [alone["finished"] - alone["asked"]],
            "s",
            3,
            floor=True,
        ),
        _row("  launches", [steady["launched"] / seconds], "1/s", 0, note=f"{busy:.1%} busy"),
        _row("  messages", [messages / seconds], "1/s", 0, note="both directions"),
        _row(
            "  master CPU",
            [100 * steady["cpu_s"] / seconds],
            "%",
            0,
            note=f"load average {results['load_average']:.1f} before",
        ),
        _row("  CPU per task", [1e6 * steady["cpu_s"] / max(1, steady["launched"])], "µs", 0),
        _row("  load generator CPU", [100 * steady["generator_cpu_s"] / seconds], "%", 0),
        _row("  master memory", [steady["memory_bytes"] / 2**20], "MB", 0),
        _row(
            "  allocation cycle, mean",
            [1e3 * cycle_s / max(1, cycles)],
            "ms",
            1,
            note=f"{cycles / seconds:.0f} per second, longest since the start "
            f"{1e3 * results['longest_cycle_s']:.0f} ms",
        ),
        _row(
            "  time to register all agents",
            [registration["seconds"]],
            "s",
            1,
            note=f"{1e3 * registration['cpu_s'] / load.agents:.2f} ms of CPU each",
        ),
    ]


def _mesos_rows(theirs: dict[str, Any], steady: dict[str, Any], delays: list[float]) -> list[Row]:
    if "failed" in theirs:
        return [_row("  Apache Mesos: run failed", [0.0], "1/s", 0, note=theirs["failed"])]
    delay = theirs["probe_total_minus_1s_ms"]
    if delay is None:
        return [_row("  Apache Mesos: no probe completed", [theirs["launches_per_s"]], "1/s", 0)]
    note = f"{theirs['launches_per_s']} launches/s, CPU {theirs['master_cpu_percent']} %, "
    note += f"{theirs['master_rss_mb']} MB, 95th {delay['p95'] / 1e3:.3f}"
    median_s = delay["p50"] / 1e3
    task_s = theirs["master_cpu_percent"] / 100 / max(1, theirs["launches_per_s"])
    our_task_s = steady["cpu_s"] / max(1, steady["launched"])
    return [
        _row("  delay with Apache Mesos", [median_s], "s", 3, note=note),
        _row("    times our median", [median_s / percentile(delays, 50)], "x", 1),
        _row("  CPU per task with Apache Mesos", [1e6 * task_s], "µs", 0),
        _row("    times ours", [task_s / our_task_s], "x", 1),
    ]
