"""Benchmark of web farm autoscaling, with real haproxy and Apache and a synthetic load.

This is the published Mesos experiment scaled down to one machine. The load ramps up and down, then
jumps tenfold, and finally the server is redeployed repeatedly. Every missing or incorrect response
is counted.

The target is checked against the offered load, which is known exactly. The load per server may
exceed the target for one sampling period plus the time that new servers take to start.
"""

from __future__ import annotations

import asyncio
import math
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass
from typing import Final

from bench.processes import BenchFailed, Processes, processes
from bench.report import Result, Row, count_errors
from bench.stats import Spread
from bench.webfarm.load import Load
from bench.webfarm.monitor import FarmMonitor, Sample, farm_argv
from bench.webfarm.plots import draw

TARGET: Final = 40.0
POLL_S: Final = 0.2
# Allowance for one farm control loop interval and one benchmark polling interval.
SLACK_S: Final = 0.5 + POLL_S


@dataclass(frozen=True)
class Plan:
    """Workload parameters; `peak` is in sessions per second, `period_s` is the farm's --period."""

    peak: float
    agents: int
    up_s: float
    hold_s: float
    down_s: float
    step_s: float
    replacements: int
    calm_s: float
    period_s: float


FULL: Final = Plan(
    peak=260,
    agents=8,
    up_s=120,
    hold_s=30,
    down_s=150,
    step_s=40,
    replacements=50,
    calm_s=8,
    period_s=3,
)
QUICK: Final = Plan(
    peak=60,
    agents=3,
    up_s=4,
    hold_s=2,
    down_s=2,
    step_s=6,
    replacements=1,
    calm_s=1,
    period_s=1.5,
)


def run(quick: bool = False) -> Result:
    plan = QUICK if quick else FULL
    with processes() as running:
        return asyncio.run(_measure(running, plan))


async def _measure(running: Processes, plan: Plan) -> Result:
    _, master = running.daemon("master")
    for number in range(plan.agents):
        low = 23000 + 20 * number
        resources = f"cpus:1;mem:512;ports:[{low}-{low + 19}]"
        flags = ["--master", master, "--resources", resources, "--tasks-on-exit=end"]
        running.daemon(f"agent-{number}", *flags)
    monitor = FarmMonitor(running)
    argv = farm_argv(running, master, "up", *monitor.options, "--max", str(plan.agents))
    argv += ["--target-sessions", str(TARGET), "--period", f"{plan.period_s * 1000:.0f}ms"]
    calm, cool = f"{plan.calm_s * 1000:.0f}ms", f"{plan.calm_s * 500:.0f}ms"
    argv += ["--calm", calm, "--cool-down", cool]
    wrapper = running.start("webfarm", argv)
    load = Load(monitor.port)
    users = asyncio.create_task(load.run())
    try:
        await monitor.until(lambda sample: sample.serving == 1)
        samples = await _ramp(plan, load, monitor)
        step = await _step(plan, load, monitor)
        replaced_s = await _replace(running, master, plan, load, monitor)
    finally:
        load.stop()
        await users
        running.finish("down", farm_argv(running, master, "down"), 90)
        wrapper.wait(30)
    in_use = sum("in use" in path.read_text(errors="replace") for path in monitor.logs())
    return _result(plan, samples, step, replaced_s, load, monitor, in_use)


async def _ramp(plan: Plan, load: Load, monitor: FarmMonitor) -> list[Sample]:
    """Ramp the load up, hold it and ramp it down; return the samples."""
    start_s, end_s = time.monotonic(), plan.up_s + plan.hold_s + plan.down_s
    samples = []
    while (now_s := time.monotonic() - start_s) < end_s:
        down = max(0.0, now_s - plan.up_s - plan.hold_s) / plan.down_s
        load.per_s = max(5.0, plan.peak * (min(1.0, now_s / plan.up_s) - down))
        samples.append(monitor.sample(now_s, load.per_s))
        await asyncio.sleep(POLL_S)
    return samples


async def _step(plan: Plan, load: Load, monitor: FarmMonitor) -> list[Sample]:
    """Let the farm shrink to one server, then raise the load tenfold; return the samples."""
    load.per_s = min(plan.peak, 10 * TARGET) / 10
    await monitor.until(lambda sample: sample.serving == sample.wanted <= 1)
    load.per_s *= 10
    start_s, samples = time.monotonic(), []
    while (now_s := time.monotonic() - start_s) < plan.step_s:
        samples.append(monitor.sample(now_s, load.per_s))
        await asyncio.sleep(POLL_S)
    return samples


async def _replace(
    running: Processes, master: str, plan: Plan, load: Load, monitor: FarmMonitor
) -> list[float]:
    """Redeploy a one-server farm repeatedly and return the seconds that each deploy took."""
    load.per_s = 20.0
    await monitor.until(lambda sample: sample.serving == sample.wanted <= 1)
    took = []
    site = running.directory / "site"
    site.mkdir()
    (site / "index.html").write_text("another page")
    for turn in range(plan.replacements):
        argv = farm_argv(running, master, "deploy", f"{site}/")
        start_s = time.monotonic()
        await asyncio.to_thread(running.finish, f"deploy-{turn}", argv, 90)
        took.append(time.monotonic() - start_s)
    return took


def _result(
    plan: Plan,
    samples: list[Sample],
    step: list[Sample],
    replaced_s: list[float],
    load: Load,
    monitor: FarmMonitor,
    in_use: int,
) -> Result:
    if not any(sample.per_server is not None for sample in samples):
        raise BenchFailed("the farm reported no load")
    peak = max(sample.serving for sample in samples)
    ramp = longest(samples, lambda s: s.serving < servers_for(s.offered))
    held = longest(step, lambda s: s.serving < servers_for(s.offered))
    start_s = max(longest(part, lambda s: s.serving < s.wanted) for part in (samples, step))
    timeout_s = plan.period_s + start_s + SLACK_S
    rows = [
        Row("servers at the peak", Spread.of([peak]), "servers", digits=0),
        Row(
            "  load divided by target",
            Spread.of([servers_for(plan.peak)]),
            "servers",
            floor=True,
            digits=0,
        ),
        Row("ramp: longest time above the target", Spread.of([ramp]), "s"),
        Row("tenfold load: time above the target", Spread.of([held]), "s"),
        Row("  one period plus the slowest server start", Spread.of([timeout_s]), "s", floor=True),
        Row("redeployment", Spread.of(replaced_s), "s"),
        Row("requests", Spread.of([load.sent]), "requests", digits=0),
        Row("requests lost", Spread.of([len(load.lost)]), "requests", digits=0),
        Row("port conflicts", Spread.of([in_use]), "instances", digits=0),
    ]
    return Result(
        name="webfarm",
        title="webfarm: autoscaling under changing load",
        rows=rows,
        aim=(
            "no lost requests or port conflicts; overloaded for at most one period plus a "
            "server start"
        ),
        reached=(
            f"{len(load.lost)} of {load.sent} requests lost; {len(replaced_s)} "
            f"redeployments, {in_use} port conflicts; overloaded for at most "
            f"{max(ramp, held):.1f} s, including {start_s:.1f} s of server start-up (period: "
            f"{plan.period_s:g} s)"
        ),
        met=not load.lost and not in_use and max(ramp, held) <= timeout_s,
        parameters={**asdict(plan), "target": TARGET},
        details={
            "ramp": [asdict(sample) for sample in samples],
            "step": [asdict(sample) for sample in step],
            "lost": load.lost[:100],
            "retries": monitor.retries,
        },
        notes=["The load generator, balancer, servers and cluster share this machine."],
        errors=[
            *count_errors("lost requests", len(load.lost)),
            *count_errors("port conflicts", in_use),
        ],
    )


def longest(samples: list[Sample], predicate: Callable[[Sample], bool]) -> float:
    """Return the longest time in seconds for which consecutive samples satisfy `predicate`."""
    longest_s, since_s = 0.0, None
    for sample in samples:
        if not predicate(sample):
            since_s = None
            continue
        since_s = sample.at_s if since_s is None else since_s
        longest_s = max(longest_s, sample.at_s + POLL_S - since_s)
    return longest_s


def servers_for(load: float) -> int:
    """Return the minimum number of servers that keeps each at or below the target load."""
    return max(1, math.ceil(load / TARGET - 1e-9))


__all__ = ["draw", "longest", "run", "servers_for"]
