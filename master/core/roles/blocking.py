"""Find the users who hold nothing and have long waited behind a user above their fair share.

A fair share preempts only preemptible work, so one user can hold the whole cluster for as long as
the time limits allow. Ending that is a decision for people. The master therefore only reports it,
to the operator through `doctor` and to the holder through a notification.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from master.allocator.needs import allows
from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.allocation import AgentRow, Need, Queued
from mesos_py.base.clock import Now
from mesos_py.policy import ancestors
from mesos_py.resources.vector import MILLI

LONG_WAIT_S: Final = 12 * 3600.0


class _Party(NamedTuple):
    user: str
    role: str


@dataclass(frozen=True, slots=True)
class Blocking:
    """One user's long wait behind another. Quantities are in thousandths.

    Attributes:
        waiting: A framework of the user who waits.
        holding: A framework of the user who holds too much of `resource` in `role`.
        user_limit: The role's limits for each user, with a new limit on `resource`.
    """

    waiting: Framework
    since_wall_s: float
    holding: Framework
    role: str
    resource: str
    held: int
    share: int
    user_limit: Mapping[str, int]


def find(c: Cluster, queue: Iterable[Queued], now: Now) -> list[Blocking]:
    """Return at most one finding for each waiting user, with the longest wait first."""
    entries = sorted((q for q in queue if q.framework_id in c.frameworks), key=lambda q: q.since_s)
    overdue = [each for each in entries if now.monotonic_s - each.since_s >= LONG_WAIT_S]
    if not overdue:
        return []
    usage = _Usage(c, entries)
    found: dict[str, Blocking] = {}
    for entry in overdue:
        user = c.user_of(c.frameworks[entry.framework_id])
        # A long sweep was submitted long ago, but its owner has not waited since then.
        since_s = max(entry.since_s + now.wall_s - now.monotonic_s, usage.last_held_s(user))
        is_long = now.wall_s - since_s >= LONG_WAIT_S
        if is_long and user not in found and (blocking := usage.blocking(entry, since_s)):
            found[user] = blocking
    return list(found.values())


class _Usage:
    """What each user holds and waits for."""

    def __init__(self, c: Cluster, queue: Iterable[Queued]) -> None:
        self._c = c
        self._held: defaultdict[_Party, Counter[str]] = defaultdict(Counter)
        self._last_held_s: dict[str, float] = {}
        # By resource name: who holds the resource or waits for it.
        self._contenders: defaultdict[str, set[_Party]] = defaultdict(set)
        for framework in c.frameworks.values():
            for role in framework.roles:
                party = _Party(c.user_of(framework), role)
                self._held[party].update(c.ledger.held(framework.framework_id, role))
        for party, held in self._held.items():
            for name in +held:
                self._contenders[name].add(party)
        for entry in queue:
            party = _Party(c.user_of(c.frameworks[entry.framework_id]), entry.need.role)
            for name in entry.need.resources.scalars:
                self._contenders[name].add(party)

    def last_held_s(self, user: str) -> float:
        """Return the Unix time at which the user's last task ended, or infinity if one runs."""
        if user not in self._last_held_s:
            c = self._c
            known = (*c.frameworks.values(), *c.completed_frameworks.values())
            own = [each for each in known if c.user_of(each) == user]
            ends = (task.ended_wall_s or 0.0 for each in own for task in each.completed_tasks)
            is_running = any(each.tasks for each in own)
            self._last_held_s[user] = math.inf if is_running else max(ends, default=-math.inf)
        return self._last_held_s[user]

    def blocking(self, entry: Queued, since_wall_s: float) -> Blocking | None:
        """Name the user who is furthest above their share of what the entry lacks, if any."""
        c, waiting = self._c, self._c.frameworks[entry.framework_id]
        together = entry.count if entry.need.gang else 1
        agent_ids = _suitable_agents(c, entry.need)
        if (name := _lacking_resource(c, entry.need, together, agent_ids)) is None:
            return None
        holders = {
            _Party(c.user_of(framework), owner.role): framework
            for agent_id in agent_ids
            for owner, amount in c.ledger.allocations(agent_id).items()
            if name in amount.plain.scalars and (framework := c.frameworks.get(owner.framework_id))
        }
        shares = {
            each: self._share(each, name) for each in holders if each.user != c.user_of(waiting)
        }
        excess = {each: self._held[each][name] - share for each, share in shares.items()}
        holder = max(sorted(excess), key=excess.__getitem__, default=None)
        if holder is None or excess[holder] <= 0:
            return None
        limit = shares[holder]
        if holder.role in ancestors(entry.need.role):
            # The limit will also apply to the waiting work, which must still be able to start.
            limit = max(limit, together * entry.need.resources.scalars[name])
        limits = {**c.policy(holder.role).user_limit, name: MILLI * math.ceil(limit / MILLI)}
        held = self._held[holder][name]
        return Blocking(
            waiting, since_wall_s, holders[holder], holder.role, name, held, shares[holder], limits
        )

    def _share(self, party: _Party, name: str) -> int:
        """Divide a resource among the contending roles by weight, and then equally among users."""
        c, parties = self._c, self._contenders[name] | {party}
        roles = {each.role for each in parties}
        branches = {above for role in roles for above in ancestors(role)}
        amount = float(c.ledger.cluster_total().get(name, 0))
        for role in sorted(ancestors(party.role), key=len):
            parent = role.rpartition("/")[0]
            siblings = (each for each in branches if each.rpartition("/")[0] == parent)
            # The users of the parent role itself count as one more sibling, of weight 1.
            weights = sum(c.policy(each).weight for each in siblings) + (parent in roles)
            policy = c.policy(role)
            amount = max(amount * policy.weight / weights, policy.guarantee.get(name, 0))
        return max(1, round(amount / sum(each.role == party.role for each in parties)))


def _suitable_agents(c: Cluster, need: Need) -> list[str]:
    """Return the agents that could run one of the tasks if nothing else ran there."""
    active = (a for a in c.agents.values() if not a.why_inactive and c.ledger.has(a.agent_id))
    rows = (AgentRow(agent.agent_id, agent.host, c.capacity(agent)) for agent in active)
    return [r.agent_id for r in rows if r.total.plain.contains(need.resources) and allows(need, r)]


def _lacking_resource(
    c: Cluster, need: Need, together: int, agent_ids: Collection[str]
) -> str | None:
    """Return the scarcest resource of a need, or None if the need waits for something else."""
    size = {name: milli for name, milli in need.resources.scalars.items() if milli}
    if not (size and agent_ids):
        return None
    free = [c.ledger.unallocated(each).plain.scalars for each in agent_ids]
    fitting = sum(min(each.get(name, 0) // milli for name, milli in size.items()) for each in free)
    if fitting >= together:
        return None
    return min(sorted(size), key=lambda name: sum(each.get(name, 0) // size[name] for each in free))
