"""Benchmark of a new framework's scheduling delay and the master's load on a full cluster.

One target does not affect whether the benchmark passes: with 10,000 agents, Apache Mesos uses 8
times as much CPU as all of the master's processes.
"""

from __future__ import annotations

import itertools
import json
import os
import sys
from collections.abc import Callable, Sequence
from dataclasses import asdict, dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from bench.kit.security import Target, secure_master
from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, step
from bench.scale.apache_mesos import mesos_master
from bench.scale.workload import PROBE_ROLE, Load
from bench.stats import Spread, mean_text, percentile
from master.flags import MasterFlags

SIZES: Final = (1_000, 5_000, 10_000, 25_000, 50_000)
TARGET_S: Final = 1.0
TARGET_BUSY: Final = 0.97
_PROGRAMS: Final = {
    "main": "scheduling process",
    "master.api.frontend": "front ends",
    "master.history.bulk_writer": "history process",
}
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
    """The benchmark's command-line options.

    `peer` is a script that starts Apache Mesos; see `apache_mesos.mesos_master`.
    """

    sizes: Sequence[int] = SIZES
    front: str = "lean"
    peer: Path | None = None
    tls: bool = False
    # The `mesos-py` commands of other installations to compare.
    masters: Sequence[Path] = ()
    probes: int | None = None
    runs: int = 1
    # Tasks per second on the full cluster. By default, the rate grows with the cluster.
    rate: int | None = None


def _loads(quick: bool, options: Options) -> list[Load]:
    loads = [QUICK] if quick else [Load(agents=size) for size in options.sizes]
    if options.tls and options.peer is not None:
        raise BenchFailed("--peer cannot be combined with --tls")
    if options.tls:
        loads = [replace(load, tls=True, together=1) for load in loads]
    if options.probes is not None:
        loads = [replace(load, probes=options.probes) for load in loads]
    if options.rate is not None:
        loads = [load.at_rate(options.rate) for load in loads]
    return loads


def run(quick: bool, overrides: Options | None = None) -> Result:
    options = overrides if overrides is not None else Options()
    loads = _loads(quick, options)
    others: dict[str, Callable[[Load], dict[str, Any]]] = {
        str(program): partial(measure, front=options.front, program=program)
        for program in options.masters
    }
    if options.peer is not None:
        others["Apache Mesos"] = partial(_measure_mesos, options.peer)
    rows: list[Row] = []
    failures: list[str] = []
    details: dict[str, Any] = {}
    largest: list[dict[str, Any]] = []
    for load, number in itertools.product(loads, range(1, options.runs + 1)):
        suffix = f", run {number}" if options.runs > 1 else ""
        results = details[f"{load.agents}{suffix}"] = measure(load, options.front)
        rows += _rows(f"{load.agents} agents{suffix}", load, results)
        if load is loads[-1]:
            largest.append(results)
        for name, measure_other in others.items():
            label = f"{load.agents} agents{suffix}, {name}"
            try:
                theirs = details[label] = measure_other(load)
            except BenchFailed as error:
                failures.append(f"{label}: {error}")
            else:
                rows += _rows(label, load, theirs) + _ratios(load, theirs, results)
    # Judge the benchmark by the worst run on the largest cluster.
    load = loads[-1]
    p95_s = max(percentile(_delays(load, each), 95) for each in largest)
    busy = min(_busy(load, each) for each in largest)
    return Result(
        name="scale_tls" if options.tls else "scale",
        title=f"scale: full clusters, {load.frameworks} frameworks, tasks of {load.task_s:.3g} s; "
        f"front {options.front}{', one TLS connection per agent' if options.tls else ''}",
        rows=rows,
        aim=f"p95 under {TARGET_S:g} s with {load.agents} agents, {TARGET_BUSY:.0%} busy",
        reached=f"p95 {p95_s:.2f} s of delay for a new framework's task, {busy:.1%} busy",
        met=p95_s < TARGET_S and busy >= TARGET_BUSY,
        parameters={"loads": [asdict(each) for each in loads], "front": options.front},
        details=details,
        notes=[_capacity(load, each) for each in largest],
        errors=failures
        + [
            f"{label}: {results['complaints'][0]}"
            for label, results in details.items()
            if results["complaints"]
        ],
    )


@step
def measure(
    load: Load, front: str = MasterFlags.front, program: Path | None = None
) -> dict[str, Any]:
    """Run the load generator against a single master with a SQLite registry and default flags.

    `program` is the `mesos-py` command of another installation.
    """
    flags = () if front == MasterFlags.front else ("--front", front)
    with processes() as running:
        if program is not None:
            running.command = [str(program)]
        if load.tls:
            roles = [PROBE_ROLE, *(f"role-{number}" for number in range(load.roles))]
            return _run_load(running, load, secure_master(running, roles, *flags))
        process, address = running.daemon("master", *flags)
        return _run_load(running, load, Target(address, process.pid))


@step
def _measure_mesos(program: Path, load: Load) -> dict[str, Any]:
    with mesos_master(program) as master, processes() as running:
        return _run_load(running, load, master, "--mesos")


def _run_load(running: Processes, load: Load, master: Target, *flags: str) -> dict[str, Any]:
    argv = [sys.executable, "-m", "bench.scale.load", "--master", master.address, *flags]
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


def _delays(load: Load, results: dict[str, Any]) -> list[float]:
    return [probe["finished"] - load.probe_s for probe in results["steady"]["probes"]]


def _busy(load: Load, results: dict[str, Any]) -> float:
    return float(results["steady"]["running"] / (load.agents * load.slots))


def _capacity(load: Load, results: dict[str, Any]) -> str:
    """Say whether the master sustained the load's task rate, and how close it was to its limit."""
    steady, busy = results["steady"], _busy(load, results)
    seconds, scheduling_s = steady["seconds"], steady["programs"]["main"]["cpu_s"]
    cores = (steady["cpu_s"] + steady["generator_cpu_s"]) / seconds
    return (
        f"{load.agents} agents at {load.rate:.0f} tasks/s: "
        f"{'sustained' if busy >= TARGET_BUSY else 'NOT sustained'}, "
        f"with {steady['launched'] / seconds:.0f} launches/s and {busy:.1%} of the slots busy. "
        f"The scheduling process used {scheduling_s / seconds:.0%} of the one core that limits it. "
        f"The master used {steady['memory_bytes'] / 2**20:.0f} MB. "
        f"The master and the load generator used {cores:.2f} of {os.cpu_count()} cores."
    )


def _task_cpu_s(results: dict[str, Any], program: str | None = None) -> float:
    """Return the master's CPU seconds per task, for one `program` or for all its processes."""
    steady = results["steady"]
    usage = steady if program is None else steady["programs"][program]
    return float(usage["cpu_s"] / max(1, steady["launched"]))


def _program_rows(results: dict[str, Any]) -> list[Row]:
    return [
        _row(
            f"    {_PROGRAMS.get(name, name)}",
            [1e6 * _task_cpu_s(results, name)],
            "µs",
            0,
            note=f"{usage['memory_bytes'] / 2**20:.0f} MB",
        )
        for name, usage in results["steady"]["programs"].items()
    ]


def _rows(label: str, load: Load, results: dict[str, Any]) -> list[Row]:
    delays = _delays(load, results)
    steady, registration, alone = results["steady"], results["registration"], results["alone"]
    seconds = steady["seconds"]
    messages = steady["to_master"] + steady["from_master"]
    busy = _busy(load, results)
    spread = f"mean {mean_text(delays, 3)}, 95th {percentile(delays, 95):.3f}"
    return [
        _row(f"{label}: delay of a new framework's task", delays, "s", 3, note=spread),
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
        _row("  CPU per task", [1e6 * _task_cpu_s(results)], "µs", 0),
        *_program_rows(results),
        _row("  load generator CPU", [100 * steady["generator_cpu_s"] / seconds], "%", 0),
        _row("  master memory", [steady["memory_bytes"] / 2**20], "MB", 0),
        *_cycle_rows(results),
        _row(
            "  time to register all agents",
            [registration["seconds"]],
            "s",
            1,
            note=f"{1e3 * registration['cpu_s'] / load.agents:.2f} ms of CPU each",
        ),
    ]


def _cycle_rows(results: dict[str, Any]) -> list[Row]:
    cycles, cycle_s = results["cycles"]
    if not cycles:
        return []
    note = f"{cycles / results['steady']['seconds']:.0f} per second, longest since the start "
    note += f"{1e3 * results['longest_cycle_s']:.0f} ms"
    return [_row("  allocation cycle, mean", [1e3 * cycle_s / cycles], "ms", 1, note=note)]


def _ratios(load: Load, theirs: dict[str, Any], ours: dict[str, Any]) -> list[Row]:
    delay = percentile(_delays(load, theirs), 50) / percentile(_delays(load, ours), 50)
    cpu = _task_cpu_s(theirs) / _task_cpu_s(ours)
    main = _task_cpu_s(theirs, "main") / _task_cpu_s(ours, "main")
    return [
        _row("  median delay, relative to this checkout", [delay], "x"),
        _row("  CPU per task, relative to this checkout", [cpu], "x"),
        _row("    scheduling process only", [main], "x"),
    ]
