"""The analytic model of Mesos (Konwinski's dissertation, sections 4.6 to 4.10), by simulation.

Times are in units of the mean task duration. A framework is entitled to `k` slots that other
frameworks hold at first, and its job needs `beta` time units on all of them.
"""

from __future__ import annotations

import math
import random
from collections.abc import Iterator
from statistics import fmean
from typing import Final, NamedTuple

from master.simulator.cluster import VirtualCluster, VirtualFramework
from master.simulator.events import EventLoop
from master.simulator.figures.comparison import Comparison, check, close, trend
from master.simulator.replay.queue_player import play
from master.simulator.replay.scenario import Scenario
from master.simulator.replay.trace import TraceJob
from mesos_py.allocation import AllocatorOptions
from mesos_py.policy import RolePolicy
from mesos_py.resources import Resources

SIZES: Final = (10, 30, 100, 300, 1000)
BETA: Final = 4.0
_SAMPLES: Final = 200_000


class Outcome(NamedTuple):
    """The behaviour of an elastic framework, and of a rigid one that waits for all slots."""

    ramp_up: float
    elastic_completion: float
    rigid_completion: float
    rigid_utilization: float


def published(k: int, beta: float, *, exponential: bool) -> Outcome:
    """Return the values of table 4.1, which are limits for large `k` and `beta`."""
    if exponential:
        return Outcome(math.log(k), 1 + beta, math.log(k) + beta, beta / (math.log(k) - 1 + beta))
    return Outcome(1, 0.5 + beta, 1 + beta, beta / (0.5 + beta))


def simulate(k: int, beta: float, rng: random.Random, *, exponential: bool) -> Outcome:
    """Return the means over many samples of the times at which the slots become free."""
    ramp_ups, completions, wastes = [], [], []
    for _ in range(_SAMPLES // k):
        free_at = sorted(rng.expovariate(1) if exponential else rng.random() for _ in range(k))
        ramp_ups.append(free_at[-1])
        wastes.append(k * free_at[-1] - sum(free_at))
        completions.append(_elastic_completion(free_at, beta * k))
    ramp_up, utilization = fmean(ramp_ups), beta * k / (beta * k + fmean(wastes))
    return Outcome(ramp_up, fmean(completions), ramp_up + beta, utilization)


def _elastic_completion(free_at: list[float], work: float) -> float:
    """Return when the work is done if each slot is used from the time that it becomes free."""
    end, total = math.inf, work
    for used, start in enumerate(free_at, start=1):
        if start >= end:
            break
        total += start
        end = total / used
    return end


def curves(seed: int) -> dict[bool, dict[int, Outcome]]:
    """Simulate all sizes, for constant (False) and exponential (True) task durations."""
    rng = random.Random(seed)
    return {e: {k: simulate(k, BETA, rng, exponential=e) for k in SIZES} for e in (False, True)}


def lottery_shares(weights: list[int], slots: int, seed: int) -> list[float]:
    """Return the share of contended slots that the real lottery allocator offers to each weight."""
    policies = {f"role-{n}": RolePolicy(weight=weight) for n, weight in enumerate(weights)}
    cluster = VirtualCluster(EventLoop(), "lottery", AllocatorOptions(policies, seed=seed))
    frameworks = [VirtualFramework(cluster, role) for role in policies]
    for framework in frameworks:
        framework.set_needs_offers(True)
    for _ in range(slots):
        cluster.add_agent(Resources.of(cpus=1))
    cluster.settle()
    return [len(framework.offers) / slots for framework in frameworks]


def nodes_full_of_long_tasks(long_share: float, slots: int, rng: random.Random) -> float:
    """Return the fraction of nodes without a short task, under random placement."""
    return fmean(all(rng.random() < long_share for _ in range(slots)) for _ in range(_SAMPLES))


def large_task_wait(min_offer_cpus: int, seed: int) -> tuple[float, float]:
    """Return a 4-CPU task's wait among 1-CPU tasks on the real core, and the longest small task."""
    rng = random.Random(seed)
    small = [
        TraceJob("", "small", 0, rng.uniform(0.5, 1.5), Resources.of(cpus=1)) for _ in range(400)
    ]
    large = TraceJob("", "large", 2, 1, Resources.of(cpus=4))
    options = AllocatorOptions(min_offer=(Resources.of(cpus=min_offer_cpus),), seed=seed)
    scenario = Scenario(2, Resources.of(cpus=4), options=options, offers_only=True)
    starts = play([*small, large], scenario)
    wait = next(start.wait_s for start in starts if start.job is large)
    return wait, max(job.duration_s for job in small)


def compare(found: dict[bool, dict[int, Outcome]], seed: int) -> Iterator[Comparison]:
    """Compare the published model with simulations, given the result of `curves`."""
    for exponential, curve in found.items():
        expected = published(100, BETA, exponential=exponential)
        kind = "exponential" if exponential else "constant"
        for name, value, measured in zip(Outcome._fields, expected, curve[100], strict=True):
            yield close(f"{kind}, k = 100: {name.replace('_', ' ')}", value, measured, 0.05)
    harmonic = sum(1 / n for n in range(1, 101))
    yield close("exponential ramp-up, exact form H(100)", harmonic, found[True][100].ramp_up, 0.05)
    weights = [1, 2, 3, 4]
    for weight, share in zip(weights, lottery_shares(weights, 4000, seed), strict=True):
        yield close(f"lottery: share of weight {weight} in 10", weight / 10, share, 0.15)
    full = nodes_full_of_long_tasks(0.5, 8, random.Random(seed))
    yield close("nodes with 8 long tasks, if half are long", 0.5**8, full, 0.15)
    for cpus in (4, 8):
        waste = _fragmentation(cpus, 1.1, seed)
        subject = f"waste of 1.1-CPU tasks on {cpus} CPUs"
        yield check(subject, f"below {1.1 / cpus:.1%}", f"{waste:.2%}", waste < 1.1 / cpus)
    starved, longest = large_task_wait(1, seed)
    yield trend("large task among small: wait", "starves", f"{starved:.3g}", starved > 10 * longest)
    wait, longest = large_task_wait(4, seed)
    yield trend(
        "with a minimum offer size", f"at most {longest:.2g}", f"{wait:.3g}", wait <= longest
    )


def _fragmentation(cpus: int, task_cpus: float, seed: int) -> float:
    """Return the unused fraction of an agent that the real core has filled with equal tasks."""
    job = TraceJob("", "*", 0, 1, Resources.of(cpus=task_cpus), count=cpus)
    starts = play([job], Scenario(1, Resources.of(cpus=cpus), options=AllocatorOptions(seed=seed)))
    return 1 - task_cpus * sum(start.count for start in starts if not start.wait_s) / cpus
