"""The experiments of the Megos report (M1, M2) and two on lending (M3, M4), in virtual time.

The cluster has nine agents with 16 slots each, as in IBM Research Report H-0324. A task takes one
slot.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Final
from zoneinfo import ZoneInfo

from bench.plans.virtual import Load, PlannedCluster
from mesos_py.allocation import AllocatorOptions
from mesos_py.policy import RolePolicy

AGENTS: Final = [16] * 9
ZONE: Final = "Asia/Jerusalem"
TASK_S: Final = 120.0
HOUR_S: Final = 3600.0
A1, A2 = "Mesos/DeptA/ConsA1", "Mesos/DeptA/ConsA2"
B1, B2, B3 = (f"Mesos/DeptB/ConsB{number}" for number in (1, 2, 3))


def plan_text(settings: Mapping[str, str], options: str = "", tables: str = "") -> str:
    """Build a plan with the report's consumer tree and the given settings by path."""
    paths = ("Mesos", "Mesos/DeptB", B1, B2, B3, "Mesos/DeptA", A1, A2)
    rows = (", ".join(filter(None, (f'path = "{p}"', settings.get(p)))) for p in paths)
    return (
        f"schema = 1\nconsumer = [{', '.join(f'{{ {row} }}' for row in rows)}]\n"
        f'[plan]\nname = "megos"\ntimezone = "{ZONE}"\n{options}\n'
        f'[[group]]\nname = "all"\nslot = "cpus:0.25;mem:512"\n{tables}'
    )


_OWNERS: Final = {"Mesos": "owned = 32", "Mesos/DeptB": "owned = 32", B3: "owned = 32"}


@dataclass
class Run:
    """A finished experiment, with the slots that each framework held over time."""

    cluster: PlannedCluster
    loads: dict[str, Load]
    times_s: list[float] = field(default_factory=list)
    held: dict[str, list[int]] = field(default_factory=dict)

    def advance(self, until_s: float, step_s: float) -> None:
        """Run, and sample the holdings after every step."""
        while self.cluster.loop.now_s < until_s:
            self.cluster.run_until(min(until_s, self.cluster.loop.now_s + step_s))
            self.times_s.append(self.cluster.loop.now_s)
            for name, load in self.loads.items():
                self.held.setdefault(name, []).append(len(load.running))

    def now(self) -> tuple[int, ...]:
        """Return the number of running tasks of each framework."""
        return tuple(len(load.running) for load in self.loads.values())

    def at(self, at_s: float) -> tuple[int, ...]:
        """Return the last sample up to a time."""
        index = max(i for i, each in enumerate(self.times_s) if each <= at_s)
        return tuple(each[index] for each in self.held.values())

    def rates(self, name: str, sample_s: float) -> list[float]:
        """Return a framework's finished tasks per hour in consecutive samples."""
        counts = [0] * round(self.times_s[-1] / sample_s)
        for each in self.loads[name].finished:
            counts[min(len(counts), math.ceil(each.ended_s / sample_s)) - 1] += 1
        return [count * HOUR_S / sample_s for count in counts]

    @property
    def kills(self) -> int:
        return sum(len(load.killed) for load in self.loads.values())


def _start(cluster: PlannedCluster, roles: Sequence[str], task_s: float) -> Run:
    loads = {f"F{n}": Load(cluster, role, task_s=task_s) for n, role in enumerate(roles, 1)}
    return Run(cluster, loads)


def time_policy(
    options: str = 'order = "no-share-reclaim"',
    *,
    start: datetime = datetime(2026, 6, 1, 14, tzinfo=ZoneInfo(ZONE)),  # noqa: B008
    boundary: str = "16:00",
    hours: float = 4,
    lead_s: float = 45.0,
) -> Run:
    """M1: ConsB1 and ConsB2 share 1:4 until the boundary, then 4:1. ConsB3 keeps its 32 idle.

    The frameworks start `lead_s` late, so that the boundary falls in the middle of their tasks.
    """
    cluster = PlannedCluster(AGENTS, start.timestamp())
    interval = (
        f'[[interval]]\nname = "evening"\nfrom = "{boundary}"\nto = "24:00"\n'
        f'set = [{{ path = "{B1}", share_ratio = 4 }}, {{ path = "{B2}", share_ratio = 1 }}]'
    )
    cluster.apply(plan_text({**_OWNERS, B2: "share_ratio = 4"}, options, interval))
    cluster.run_until(lead_s)
    run = _start(cluster, (B1, B2), TASK_S)
    run.advance(hours * HOUR_S, 10.0)
    return run


def hierarchy(*, flat: bool = False, phase_s: float = HOUR_S) -> Run:
    """M2: DeptA:DeptB and ConsA1:ConsA2 are 4:1. F1 stops after one phase, and F2 after two.

    `flat` runs the report's baseline instead: DRF with the weights 16, 4 and 4.
    """
    if flat:
        weights = {"a1": 16.0, "a2": 4.0, "b1": 4.0}
        policies = {role: RolePolicy(weight=weight) for role, weight in weights.items()}
        cluster = PlannedCluster(AGENTS, 0.0, "drf", AllocatorOptions(policies=policies))
        run = _start(cluster, list(weights), TASK_S)
    else:
        cluster = PlannedCluster(AGENTS)
        cluster.apply(plan_text({"Mesos/DeptA": "share_ratio = 4", A1: "share_ratio = 4"}))
        run = _start(cluster, (A1, A2, B1), TASK_S)
    for phase, name in enumerate(("F1", "F2", ""), 1):
        run.advance(phase * phase_s, 10.0)
        if name:
            run.loads[name].set_want(0)
    return run


def owner_returns(want: int = 32, lend_limit: int = 32) -> Run:
    """Run experiment M3, in which a consumer takes back the slots that it has lent.

    ConsB1 and ConsB2 borrow the slots that ConsB3 owns. After 60 s, ConsB3 asks for resources. As
    in Megos, tasks of any age can be preempted, even for a share beyond the owned slots.
    """
    cluster = PlannedCluster(AGENTS, options=AllocatorOptions(fair_share_wait_s=0.0))
    settings = {
        **_OWNERS,
        B1: "borrow = true",
        B2: "borrow = true, share_ratio = 4",
        B3: f"owned = 32, lend = true, lend_limit = {lend_limit}",
    }
    cluster.apply(plan_text(settings))
    run = _start(cluster, (B1, B2), math.inf)
    run.loads["F3"] = Load(cluster, B3, 0, stated=True)
    run.advance(60.0, 1.0)
    run.loads["F3"].set_want(want)
    run.advance(180.0, 1.0)
    return run


def siblings_first(want: int) -> Run:
    """M4: of 96 slots, ConsB3 lends 32. Its sibling ConsB1 wants `want`, and ConsA1 everything."""
    cluster = PlannedCluster(AGENTS[:6])
    borrow = "borrow = true"
    cluster.apply(plan_text({**_OWNERS, B3: "owned = 32, lend = true", B1: borrow, A1: borrow}))
    run = Run(cluster, {"B1": Load(cluster, B1, want, stated=True), "A1": Load(cluster, A1)})
    run.advance(120.0, 10.0)
    return run
