"""Per-agent pooling of offers during one placement round."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Final

from frameworks.mapreduce.core.state.cluster import Agent
from frameworks.mapreduce.core.state.effects import AgentOffer, Decline, Launch, Start
from frameworks.mapreduce.core.state.jobs import Phase
from frameworks.mapreduce.core.state.scheduler_state import State
from mesos_py.resources import Resources
from mesos_py.resources.usable import usable
from mesos_py.resources.vector import EMPTY

_MIN_REFUSE_S: Final = 0.05
# Minimum number of task durations needed before using a time-limited offer.
_MIN_SAMPLES: Final = 3
_SAFETY_FACTOR: Final = 1.5


@dataclass(slots=True)
class OfferPool:
    """The combined offers of one agent.

    Attributes:
        available: The part of `offered` that is left for tasks, whether reserved or not. If
            `starts_worker` is set, the new worker's resources are already subtracted.
        refuse_s: The offer filter duration for the unused resources.
    """

    agent: Agent
    offer_ids: tuple[str, ...]
    offered: Resources
    starts_worker: bool
    available: Resources
    max_task_s: float | None
    refuse_s: float
    starts: list[Start] = field(default_factory=list)

    def reoffer_within(self, seconds: float) -> None:
        """Shorten the offer filter so that the remainder is offered again within `seconds`."""
        self.refuse_s = max(_MIN_REFUSE_S, min(self.refuse_s, seconds))

    def fits(self, phase: Phase) -> bool:
        if not self.available.contains(phase.rules.needs):
            return False
        if self.max_task_s is None:
            return True
        times = [took_s for _agent, took_s in phase.durations]
        return len(times) >= _MIN_SAMPLES and _SAFETY_FACTOR * max(times) <= self.max_task_s


def pool_offers(state: State, offers: Sequence[AgentOffer]) -> list[OfferPool]:
    """Pool offers by agent, keeping each time-limited offer separate."""
    usual: dict[str, list[AgentOffer]] = {}
    short: list[AgentOffer] = []
    seen: set[str] = set()
    for offer in offers:
        if offer.offer_id not in seen:
            seen.add(offer.offer_id)
            if offer.max_task_s is None:
                usual.setdefault(offer.agent_id, []).append(offer)
            else:
                short.append(offer)
    return [
        _make_pool(state, matching) for matching in [*usual.values(), *([offer] for offer in short)]
    ]


def _make_pool(state: State, offers: Sequence[AgentOffer]) -> OfferPool:
    first = offers[0]
    offered = first.resources
    for offer in offers[1:]:
        offered += offer.resources
    available = usable(offered)
    agent = state.cluster.seen(first.agent_id, first.hostname, first.rack, available, state.now_s)
    ids = tuple(offer.offer_id for offer in offers)
    if starts_worker := agent.worker is None or not agent.worker.confirmed:
        needs = state.options.worker_needs
        available = available - needs if available.contains(needs) else EMPTY
    refuse_s = state.options.refuse_s
    return OfferPool(agent, ids, offered, starts_worker, available, first.max_task_s, refuse_s)


def may_have_worker(state: State, pool: OfferPool) -> bool:
    """Return whether the agent has a worker or may start one."""
    if pool.agent.worker is not None:
        return True
    maximum = state.options.max_workers
    # Workers are long-lived, so they cannot start on a time-limited offer.
    return pool.max_task_s is None and (maximum is None or state.cluster.worker_count() < maximum)


def max_available(pools: Iterable[OfferPool]) -> Resources:
    """Return the largest remaining amount of each resource across the pools."""
    maximum: dict[str, int] = {}
    for pool in pools:
        for name, milli in pool.available.scalars.items():
            maximum[name] = max(milli, maximum.get(name, 0))
    return Resources(maximum)


def accept_or_decline(state: State, pool: OfferPool) -> None:
    state.declined = True
    if not pool.starts:
        for offer_id in pool.offer_ids:
            state.emit(Decline(offer_id, pool.refuse_s))
        return
    assert pool.agent.worker is not None
    state.emit(
        Launch(
            pool.offer_ids,
            pool.agent.agent_id,
            pool.agent.worker.worker_id,
            tuple(pool.starts),
            pool.refuse_s,
            pool.offered,
            pool.starts_worker,
        )
    )
