"""Benchmark of the allocation cycle under a plan with 1,000 consumers, beside `drf`.

Both allocators get the same 10,000 agents and 1,000 frameworks, in a tree of 10 x 10 x 10 roles.
Half of the leaves own slots and lend them; the others borrow. A tenth of the frameworks suppress
offers once they have tasks, so their demand changes, and the targets are recomputed, as tasks end.
A cycle includes everything that the master calls around it. Cycles are 10 ms apart, and means are
reported so that the occasional recomputation counts.
"""

from __future__ import annotations

import itertools
import random
import statistics
import time
from typing import Final

from bench.allocation import TASK, Cluster
from bench.report import Result, Row, step
from bench.stats import Spread
from master.allocator.plan.allocator import PlanAllocator
from master.plans import parser
from mesos_py.allocation import FrameworkChanged, FrameworkRow, Grant

AGENTS: Final = 10_000
FAN_OUT: Final = 10
RUNS: Final = 3
TARGET_RATIO: Final = 1.2
# Agents changed per cycle -> cycles.
LOADS: Final = {1: 2000, 10: 1000, 100: 300}
FILLING: Final = "all agents free"


class TimedCluster(Cluster):
    """A cluster whose cycles also cover revocation planning and the answers to the last offers."""

    def __init__(self, name: str) -> None:
        super().__init__(name)
        self._last: list[Grant] = []
        self.revoked = 0

    def cycle(self) -> tuple[float, list[Grant]]:
        self.now_s += 0.01
        allocator, now_s = self.allocator, self.now_s
        answers = [(g, [TASK] * (g.resources.scalars["cpus"] // 1000)) for g in self._last]
        start_s = time.thread_time()
        if isinstance(allocator, PlanAllocator):
            for grant, tasks in answers:
                allocator.answered(grant, tasks, now_s, 5.0)
        self._last = allocator.allocate(self.view, now_s)
        self.revoked += len(allocator.revocations(self.view, now_s))
        allocator.next_wake_s()
        return time.thread_time() - start_s, self._last


def _leaves(fan_out: int) -> list[str]:
    return [f"d{a}/t{b}/c{c}" for a, b, c in itertools.product(range(fan_out), repeat=3)]


def plan_text(fan_out: int, slots: int) -> str:
    """Build a plan in which the even leaves own half of the slots between them."""
    each = slots // fan_out**3
    owners = (fan_out + 1) // 2
    rows = [f'path = "d{a}", owned = {each * owners * fan_out}' for a in range(fan_out)]
    for a, b in itertools.product(range(fan_out), repeat=2):
        rows.append(f'path = "d{a}/t{b}", owned = {each * owners}, share_ratio = {1 + b % 3}')
    for path in _leaves(fan_out):
        terms = "borrow = true" if int(path[-1]) % 2 else f"owned = {each}, lend = true"
        rows.append(f'path = "{path}", {terms}')
    consumers = ",\n".join(f"{{ {row} }}" for row in rows)
    return (
        f'schema = 1\nconsumer = [\n{consumers}]\n[plan]\nname = "bench"\ntimezone = "UTC"\n'
        '[[group]]\nname = "all"\nslot = "cpus:1;mem:128"\n'
    )


@step
def measure(name: str, agents: int, fan_out: int, scale: float) -> dict[str, list[float]]:
    """Return the CPU seconds of each cycle, by load."""
    cluster, roles = TimedCluster(name), _leaves(fan_out)
    if isinstance(cluster.allocator, PlanAllocator):
        cluster.allocator.set_plan(parser.load(plan_text(fan_out, 2 * agents)))
    for role in roles:
        cluster.add_framework(role, role)
    cluster.add_agents(agents)
    found = {FILLING: cluster.fill()[0]}
    for role in roles[::10]:
        row = FrameworkRow(role, role, (role,), suppressed=frozenset({role}))
        cluster.allocator.tell(FrameworkChanged(row))
    rng = random.Random(1)
    for changed, cycles in LOADS.items():
        seconds = found[f"{changed} agents changed"] = []
        for _ in range(max(3, int(cycles * scale))):
            for number in rng.sample(range(agents), changed):
                if cluster.holders[f"agent-{number}"]:
                    cluster.end_task(f"agent-{number}")
            elapsed_s, grants = cluster.cycle()
            cluster.launch_tasks(grants)
            seconds.append(elapsed_s)
    return found


def run(quick: bool) -> Result:
    size = (200, 3, 0.01) if quick else (AGENTS, FAN_OUT, 1.0)
    runs = [{name: measure(name, *size) for name in ("plan", "drf")} for _ in range(RUNS)]
    rows, ratios = [], {}
    for load in runs[0]["plan"]:
        # The allocators may need different numbers of cycles to fill the cluster.
        summary = sum if load == FILLING else statistics.mean
        ms = {name: [1e3 * summary(each[name][load]) for each in runs] for name in runs[0]}
        ratios[load] = statistics.median(p / d for p, d in zip(ms["plan"], ms["drf"], strict=True))
        longest = {name: 1e3 * max(max(each[name][load]) for each in runs) for name in ms}
        what = f"{load}, {'all cycles' if load == FILLING else 'mean cycle'}"
        note = f"{ratios[load]:.2f} times drf; longest cycle {longest['plan']:.1f} ms"
        rows.append(Row(f"plan: {what}", Spread.of(ms["plan"]), "ms", note=note, digits=3))
        note = f"longest cycle {longest['drf']:.1f} ms"
        rows.append(Row("  drf", Spread.of(ms["drf"]), "ms", floor=True, note=note, digits=3))
    worst = max(ratios.values())
    return Result(
        name="plans",
        title=f"plans: allocation cycles with {size[1] ** 3} consumers and {size[0]} agents",
        rows=rows,
        aim=f"a cycle costs at most {TARGET_RATIO:g} times that of drf",
        reached=f"at most {worst:.2f} times",
        met=worst <= TARGET_RATIO,
        parameters={"agents": size[0], "consumers": size[1] ** 3, "runs": RUNS},
        details={"ratios": ratios},
    )
