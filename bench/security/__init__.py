"""Benchmark of the cost of TLS, authentication, ACLs and the audit log."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from dataclasses import asdict
from typing import Final

from bench.kit.security import Target, secure_flags, secure_master
from bench.launch import AGENT, TIMEOUT_S, Launcher
from bench.processes import Processes, processes
from bench.report import Result, Row, step
from bench.security.load import Load, measure
from bench.stats import Spread, percentile
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.security.identity import Identity
from mesos_py.v1.types_pb2 import FrameworkInfo

MAX_OVERHEAD_PERCENT: Final = 15.0
QUICK: Final = Load(agents=10, frameworks=2, task_s=0.05, warm_up_s=0.2, window_s=0.4, runs=2)
_WARM_UP_LAUNCHES: Final = 10


def run(quick: bool) -> Result:
    load, launches = (QUICK, 5) if quick else (Load(), 200)
    # Label -> unit, and the values without and with security.
    measured: dict[str, tuple[str, list[list[float]]]] = {}
    for front in ("grpc", "lean"):
        measured[f"master CPU per task, --front {front}"] = "µs", _cpu_per_task(front, load)
        measured[f"launch latency, --front {front}"] = "ms", _latency(front, load.runs, launches)
    rows, overheads = [], {}
    for name, (unit, (plain, secure)) in measured.items():
        percent = [100 * (after / before - 1) for before, after in zip(plain, secure, strict=True)]
        overheads[name] = percentile(percent, 50)
        digits = 2 if unit == "ms" else 0
        rows += [
            Row(name, Spread.of(secure), unit, digits=digits),
            Row("  without security", Spread.of(plain), unit, True, digits=digits),
            Row("  overhead", Spread.of(percent), "%"),
        ]
    worst = max(overheads, key=overheads.__getitem__)
    return Result(
        name="security",
        title="security: mutual TLS, a default-deny policy and the audit log",
        rows=rows,
        aim=f"under {MAX_OVERHEAD_PERCENT:g}% more master CPU per task and launch latency",
        reached=f"at most {overheads[worst]:.1f}% ({worst})",
        met=overheads[worst] < MAX_OVERHEAD_PERCENT,
        parameters={**asdict(load), "launches_per_run": launches},
        details={name: values for name, (_, values) in measured.items()},
    )


def _start_masters(running: Processes, front: str) -> tuple[Target, Target]:
    """Start a master without security and one with it."""
    plain, address = running.daemon("master-plain", "--front", front)
    return Target(address, plain.pid), secure_master(running, ["*"], "--front", front)


@step
def _cpu_per_task(front: str, load: Load) -> list[list[float]]:
    with processes() as running:
        windows = asyncio.run(measure(_start_masters(running, front), load))
    return [[each.cpu_s / each.tasks * 1e6 for each in found] for found in windows]


@step
def _latency(front: str, runs: int, launches: int) -> list[list[float]]:
    with processes() as running:
        targets = _start_masters(running, front)
        for name, target in zip(("agent-plain", "agent-secure"), targets, strict=True):
            flags = secure_flags(target.agent_identity) if target.agent_identity else []
            flags += ["--master", target.address, "--resources", AGENT, "--tasks-on-exit=end"]
            running.daemon(name, *flags)
        return asyncio.run(_alternate(targets, runs, launches))


async def _alternate(targets: Sequence[Target], runs: int, launches: int) -> list[list[float]]:
    """Launch on each cluster in turn, and return each one's median latency per run."""
    async with contextlib.AsyncExitStack() as stack, asyncio.timeout(TIMEOUT_S):
        launchers = []
        for target in targets:
            directory = target.framework_identity
            client = SchedulerClient(
                FrameworkInfo(name="bench-security"),
                target.address,
                connect_timeout_s=10,
                identity=Identity.from_directory(directory) if directory else Identity(),
            )
            launchers.append(Launcher(await stack.enter_async_context(client)))
        samples: list[list[float]] = [[] for _ in targets]
        for number in range(_WARM_UP_LAUNCHES + runs * launches):
            for launcher, found in zip(launchers, samples, strict=True):
                found.append((await launcher.launch(f"task-{number}")).running)
    starts = range(_WARM_UP_LAUNCHES, len(samples[0]), launches)
    return [[percentile(found[at : at + launches], 50) for at in starts] for found in samples]
