"""Benchmark of the allocation cycle time of each allocator, without a daemon.

The cluster is full, with two tasks per agent and 200 frameworks in 20 roles. Cycles are timed with
one agent changed, with 100 changed and with all agents free. Runs at half and a quarter of the size
show whether the cost depends on the cluster size.
"""

from __future__ import annotations

import gc
import itertools
import time
import tracemalloc
from collections.abc import Callable
from typing import Any, Final

from bench.report import Result, Row, step
from bench.stats import Spread, percentile
from master.core.state.cluster_view import TenantLedger
from master.core.state.ledger import Holder
from master.term import ALLOCATORS
from mesos_py.allocation import (
    AgentChanged,
    AgentRow,
    Allocator,
    AllocatorOptions,
    ClusterView,
    FrameworkChanged,
    FrameworkRow,
    Freed,
    Grant,
    Need,
)
from mesos_py.base import plugins
from mesos_py.constraints import Host
from mesos_py.resources import Resources

SIZES: Final = (12_500, 25_000, 50_000)
FRAMEWORKS: Final = 200
ROLES: Final = 20
TASK: Final = Resources.of(cpus=1, mem=128)
AGENT: Final = Resources.of(cpus=2, mem=256)
CHANGED: Final = 100
REPEATS: Final = 50
MEASURED_AGENTS: Final = 5_000
PENDING: Final = 50_000
NEEDS_PER_FRAMEWORK: Final = 1_000
# Maximum growth of the incremental cycle time when the cluster is four times as large.
TARGET_GROWTH: Final = 2.0
TARGET_PASS_MS: Final = 200.0


class Cluster:
    """An allocator and its ledger, where every grant is immediately filled with tasks."""

    def __init__(self, name: str) -> None:
        factory = plugins.resolve("mesos_py.allocators", ALLOCATORS, name, "allocator")
        self.allocator: Allocator = factory(AllocatorOptions())
        self.view = TenantLedger({}, {}, {})
        self.now_s = 1000.0
        self._numbers = itertools.count()
        self.holders: dict[str, list[Holder]] = {}

    def add_agents(self, count: int) -> None:
        for number in range(count):
            agent_id = f"agent-{number}"
            self.view.put_agent(agent_id, AGENT, {})
            self.holders[agent_id] = []
            row = AgentRow(agent_id, Host(f"host-{number}", {}), AGENT)
            self.allocator.tell(AgentChanged(row))

    def add_framework(self, name: str, role: str, needs: tuple[Need, ...] = ()) -> None:
        self.allocator.tell(FrameworkChanged(FrameworkRow(name, name, (role,), needs=needs)))

    def cycle(self) -> tuple[float, list[Grant]]:
        """Run one allocation cycle and return its CPU seconds and grants."""
        self.now_s += 0.01
        view: ClusterView = self.view
        start_s = time.thread_time()
        grants = self.allocator.allocate(view, self.now_s)
        return time.thread_time() - start_s, grants

    def launch_tasks(self, grants: list[Grant]) -> None:
        for grant in grants:
            offer_id = f"offer-{next(self._numbers)}"
            self.view.offer(
                grant.agent_id, offer_id, grant.framework_id, grant.role, grant.resources
            )
            claims, left = [], grant.resources
            while left.contains(TASK):
                name = f"task-{next(self._numbers)}"
                holder = Holder(grant.framework_id, grant.role, "task", name)
                claims.append((holder, TASK))
                left = left - TASK
            self.view.claim(grant.agent_id, claims, [offer_id])
            self.holders[grant.agent_id] += [holder for holder, _ in claims]

    def fill(self) -> tuple[list[float], int]:
        """Allocate until the cluster is full; return the cycle times and number of grants."""
        seconds: list[float] = []
        count = 0
        while True:
            elapsed_s, grants = self.cycle()
            if not grants:
                return seconds, count
            seconds.append(elapsed_s)
            count += len(grants)
            self.launch_tasks(grants)

    def end_task(self, agent_id: str) -> None:
        self.view.release(agent_id, self.holders[agent_id].pop(0))
        self.allocator.tell(Freed(agent_id))


def run(quick: bool) -> Result:
    sizes = tuple(size // 100 for size in SIZES) if quick else SIZES
    repeats = 5 if quick else REPEATS
    rows: list[Row] = []
    details: dict[str, Any] = {}
    growths, longest_ms = [], 0.0
    # Without a plan, that allocator is drf. `bench.plans` measures it with one.
    for name in (each for each in ALLOCATORS if each != "plan"):
        results = {size: measure(name, size, repeats) for size in sizes}
        rows += _rows(name, results)
        memory = measure_memory(name, 50 if quick else MEASURED_AGENTS)
        what = f"{name}: memory per agent, tasks included"
        rows.append(Row(what, Spread.of([memory]), "bytes", digits=0))
        details[name] = {str(size): each for size, each in results.items()}
        first, last = results[sizes[0]], results[sizes[-1]]
        growths += [_median(last, key) / _median(first, key) for key in ("one", "hundred")]
        pending = measure_pending(name, PENDING // 100 if quick else PENDING, repeats)
        rows += _pending_rows(name, pending)
        details[name]["pending"] = pending
        longest_ms = max(longest_ms, 1e3 * max(pending["passes"]))
    worst = max(growths)
    return Result(
        name="allocation",
        title=f"allocation: cycle time with {FRAMEWORKS} frameworks in {ROLES} roles",
        rows=rows,
        aim=(
            f"an incremental cycle takes at most {TARGET_GROWTH:g} times as long on a cluster 4 "
            f"times the size; a pass over {PENDING} waiting tasks takes at most "
            f"{TARGET_PASS_MS:g} ms"
        ),
        reached=f"largest growth {worst:.2f} times; longest pass {longest_ms:.0f} ms",
        met=worst <= TARGET_GROWTH and longest_ms <= TARGET_PASS_MS,
        parameters={"sizes": sizes, "frameworks": FRAMEWORKS, "roles": ROLES},
        details=details,
    )


@step
def measure(name: str, agents: int, repeats: int) -> dict[str, Any]:
    cluster = _cluster_with_frameworks(name)
    cluster.add_agents(agents)
    filling, grants = cluster.fill()

    def changed(count: int) -> float:
        for index in range(count):
            cluster.end_task(f"agent-{(index * 7919) % agents}")
        elapsed_s, results = cluster.cycle()
        cluster.launch_tasks(results)
        # The allocator may have deferred some agents to later cycles.
        cluster.fill()
        return elapsed_s

    return {
        "none": [cluster.cycle()[0] for _ in range(repeats)],
        "one": _repeated(repeats, lambda: changed(1)),
        "hundred": _repeated(repeats, lambda: changed(min(CHANGED, agents))),
        "filling": filling,
        "per_grant": sum(filling) / grants,
    }


def _cluster_with_frameworks(name: str) -> Cluster:
    cluster = Cluster(name)
    for number in range(FRAMEWORKS):
        cluster.add_framework(f"framework-{number}", f"role-{number % ROLES}")
    return cluster


@step
def measure_memory(name: str, agents: int) -> float:
    """Return the allocator and ledger memory in bytes per agent with two tasks."""
    cluster = _cluster_with_frameworks(name)

    def grow() -> None:
        cluster.add_agents(agents)
        cluster.fill()

    return _allocated_bytes(grow) / agents


def _allocated_bytes(step: Callable[[], object]) -> int:
    gc.collect()
    tracemalloc.start()
    try:
        step()
        gc.collect()
        return tracemalloc.get_traced_memory()[0]
    finally:
        tracemalloc.stop()


@step
def measure_pending(name: str, tasks: int, repeats: int) -> dict[str, Any]:
    """Measure cycle time and memory with `tasks` waiting tasks and one two-CPU agent."""
    cluster = Cluster(name)
    cluster.add_agents(1)
    each = min(NEEDS_PER_FRAMEWORK, tasks)

    def state() -> None:
        for number in range(tasks // each):
            needs = tuple(Need(f"role-{number}", TASK, name=f"task-{n}") for n in range(each))
            cluster.add_framework(f"framework-{number}", f"role-{number}", needs)

    memory = _allocated_bytes(state) / tasks
    passes, _ = cluster.fill()

    def ended() -> float:
        cluster.end_task("agent-0")
        elapsed_s, results = cluster.cycle()
        cluster.launch_tasks(results)
        return elapsed_s

    return {"passes": passes + _repeated(repeats, ended), "memory": memory}


def _repeated(times: int, step: Callable[[], float]) -> list[float]:
    step()
    return [step() for _ in range(times)]


def _median(results: dict[str, Any], key: str) -> float:
    return percentile(results[key], 50)


def _rows(name: str, results: dict[int, dict[str, Any]]) -> list[Row]:
    rows = []
    for size, each in results.items():
        for key, what in (
            ("one", f"{name}, {size} agents: 1 agent changed"),
            ("hundred", f"  {CHANGED} agents changed"),
            ("none", "  no changes"),
        ):
            ms = [1e3 * value for value in each[key]]
            rows.append(Row(what, Spread.of(ms), "ms", key == "none", digits=3))
        ms = [1e3 * value for value in each["filling"]]
        note = (
            f"{len(ms)} cycles, {sum(ms):.0f} ms total, {1e6 * each['per_grant']:.1f} µs per grant"
        )
        rows.append(Row("  all agents free", Spread.of(ms), "ms", note=note, digits=1))
    return rows


def _pending_rows(name: str, results: dict[str, Any]) -> list[Row]:
    ms = [1e3 * value for value in results["passes"]]
    return [
        Row(f"{name}: pass with {PENDING} waiting tasks", Spread.of(ms), "ms", digits=1),
        Row("  memory per waiting task", Spread.of([results["memory"]]), "bytes", digits=0),
    ]
