"""Hold freed resources for a waiting gang or large task, so that small tasks cannot starve it.

No task is killed for such a hold. It goes to the most entitled large work, and to further work only
on agents that the earlier work cannot use.

A hold waits only for tasks that are likely to end: those with a time limit, and those younger than
the horizon, which grows to half of the wait. So a service cannot keep an agent idle, and tasks of
any finite length are waited for eventually.

Work that cannot run beside what others are entitled to only gets a short turn now and then.
"""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cmp_to_key
from itertools import islice
from typing import Final, Literal, NamedTuple, Protocol, TypeAlias

from master.allocator.placement import can_host, usable_by
from master.allocator.revocation.holds import Hold, Holds, Unit
from master.allocator.revocation.needs import Bundle, Demand, running_members
from master.allocator.revocation.quantities import Quantities, add, covers, subtract
from master.allocator.revocation.reach import Reach
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, AllocatorOptions, ClusterView, Tenant
from mesos_py.backfill import Machine, plan_hold

Waiting: TypeAlias = Mapping[Contender, Mapping[Bundle, int]]
_Key: TypeAlias = tuple[Contender, Bundle]
# Why work pauses. It then gets no hold at all, no turn, or no hold beyond its share.
_Pause: TypeAlias = Literal["wasted", "turn", "revoked"]

# How long a turn lasts. Others get twice as long between two turns.
TURN_S: Final = 8.0
# A need that waits this long is a backlog: passing or backfilling a hold takes less.
_BACKLOG_S: Final = 3.0
# Work that still waits after this long may get a turn instead of an ordinary hold.
_PASSED_S: Final = 30.0
# The first pause, which doubles each time.
_FIRST_PAUSE_S: Final = 30.0
_MAX_PAUSE_S: Final = 600.0
# Maximum needs that one pass plans, and agents that it reads for each beyond those of its hold.
_MAX_PLANS: Final = 8
_MAX_AGENTS: Final = 500
# Maximum kinds of bundles considered per framework.
_MAX_KINDS: Final = 8


class Policy(Protocol):
    """An allocator's rules for holds, valid for one pass."""

    def compare(self, one: Contender, other: Contender) -> int:
        """Return a negative number if `one` comes first, a positive one if `other` does, or 0."""
        ...

    def outranks(self, one: Contender, other: Contender) -> bool:
        """Return whether `one` has a higher priority, so that `other` must never delay it."""
        ...

    def allows(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        """Return whether limits and others' guarantees would ever let it have that much more."""
        ...

    def excluded(self, contender: Contender, bundle: Bundle) -> Collection[str]:
        """Return the agents on which it could never have even one more."""
        ...

    def is_entitled(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        """Return whether that much more stays within its share."""
        ...

    def fits_beside_others(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        """Return whether that much more leaves the others what they need within their shares."""
        ...

    def owed(self, contender: Contender, waiting: Mapping[Bundle, int]) -> Quantities:
        """Return the part of its unmet needs that resources could be revoked for."""
        ...

    def replaceable(self, contender: Contender, waiting: Mapping[Bundle, int]) -> Quantities:
        """Return the part of its unmet needs for which it keeps what its own tasks free."""
        ...


class Inputs(NamedTuple):
    """The state for one pass. `waiting` is the unmet needs, without counting offers."""

    view: ClusterView
    now_s: float
    waiting: Waiting
    contenders: Callable[[], Iterable[Contender]]
    demand_of: Callable[[Contender], Demand | None]
    reach: Callable[[], Reach]
    policy: Callable[[], Policy]


@dataclass(slots=True)
class _Wait:
    """Since when a need has been unmet, since when no unit has started, and how many wait."""

    first_s: float
    since_s: float
    count: int


class LargeWork:
    """The planner of `Holds.waiting`.

    Attributes:
        units: The holds in force, by framework and bundle.
        changed: The agents whose hold has changed. The reader clears it.
    """

    def __init__(
        self, options: AllocatorOptions, agents: Mapping[str, AgentRow], holds: Holds
    ) -> None:
        self._options = options
        self._agents = agents
        self._holds = holds
        self.units: dict[_Key, Unit] = {}
        self.changed: dict[str, None] = {}
        self._waits: dict[_Key, _Wait] = {}
        # The end and length of the latest pause of each kind.
        self._pauses: dict[tuple[Contender, _Pause], tuple[float, float]] = {}
        self._next_turn_s = self._planned_s = -math.inf
        self.wake_s = math.inf
        self._cursor = 0

    def update(self, inputs: Inputs) -> None:
        """Release the holds that are not needed, and plan again if that is due."""
        now_s, options = inputs.now_s, self._options
        self.wake_s = math.inf
        if not options.hold_horizon_s or not (inputs.waiting or self._waits):
            return
        self._track(inputs.waiting, now_s)
        for key, unit in list(self.units.items()):
            contender, bundle = key
            ended = key not in self._waits or self._is_revoked_for(contender, bundle)
            if ended or unit.until_s <= now_s:
                self._end(key, now_s, wasted=not ended)
        due_s = self._planned_s + max(0.05, options.revocation_interval_s)
        if now_s >= due_s:
            self._planned_s = now_s
            self._plan(inputs)
        elif self._waits:
            self.wake_s = due_s
        for key, unit in self.units.items():
            unit.update(key[0], inputs.view, now_s, options.revocation_hold_s)
            self.wake_s = min(self.wake_s, unit.until_s)
            if unit.ready:
                self.wake_s = min(self.wake_s, now_s + 1.0)
            elif unit.start_s == math.inf:
                # The tasks in its way may outlive the horizon.
                self.wake_s = min(self.wake_s, now_s + self._horizon_s(key, now_s) / 8)

    def paused_s(self, contender: Contender, now_s: float, *kinds: _Pause) -> float:
        """Return how much longer a framework's pauses of these kinds last."""
        ends_s = (self._pauses.get((contender, each), (now_s, 0.0))[0] for each in kinds)
        return max(0.0, max(ends_s) - now_s)

    def revoked(self, contender: Contender, now_s: float) -> None:
        """Record that a framework loses tasks. A new hold would only have them revoked again."""
        until_s, length_s = self._pauses.get((contender, "revoked"), (-math.inf, 0.0))
        # Tasks that are revoked at about the same time count once.
        if now_s >= until_s - length_s + TURN_S:
            self._pause(contender, "revoked", now_s)

    def _pause(self, contender: Contender, kind: _Pause, now_s: float) -> None:
        self._pauses = {c: p for c, p in self._pauses.items() if p[0] + _MAX_PAUSE_S > now_s}
        last_s = self._pauses.get((contender, kind), (0.0, 0.0))[1]
        pause_s = min(max(_FIRST_PAUSE_S, 2 * last_s), _MAX_PAUSE_S)
        self._pauses[contender, kind] = now_s + pause_s, pause_s

    def _track(self, waiting: Waiting, now_s: float) -> None:
        waits = {}
        for contender, bundles in waiting.items():
            for bundle, count in islice(bundles.items(), _MAX_KINDS):
                wait = self._waits.get((contender, bundle)) or _Wait(now_s, now_s, count)
                if count < wait.count and not bundle.gang:
                    wait.since_s = now_s
                wait.count = count
                waits[contender, bundle] = wait
        self._waits = waits

    def _is_revoked_for(self, contender: Contender, bundle: Bundle) -> bool:
        return any(hold.is_for(contender) and bundle in hold.bundles for hold in self._holds)

    def _horizon_s(self, key: _Key, now_s: float) -> float:
        return max(self._options.hold_horizon_s, (now_s - self._waits[key].since_s) / 2)

    def _end(self, key: _Key, now_s: float, *, wasted: bool = False) -> None:
        unit = self.units.pop(key)
        for hold in unit.holds:
            del self._holds.waiting[hold.agent_id]
            self.changed[hold.agent_id] = None
        if unit.is_turn:
            self._next_turn_s = now_s + 2 * TURN_S
        if wasted or unit.is_turn:
            self._pause(key[0], "turn" if unit.is_turn else "wasted", now_s)

    # --- Planning --------------------------------------------------------------------------------

    def _plan(self, inputs: Inputs) -> None:
        chosen: dict[_Key, Unit] = {}
        if candidates := list(self._candidates(inputs)):
            policy, reach, taken, budget = inputs.policy(), inputs.reach(), 0, _MAX_PLANS
            order = cmp_to_key(policy.compare)
            candidates.sort(key=lambda key: (order(key[0]), self._waits[key].since_s))
            # A turn that has begun runs to its end.
            candidates.sort(key=lambda key: key not in self.units or not self.units[key].is_turn)
            for key in candidates:
                mask = reach.of_bundle(*key)
                count = self._waits[key].count if key[1].gang else 1
                if not budget or not mask or mask & taken or not policy.allows(*key, count):
                    continue
                budget -= 1
                unit = self._plan_unit(inputs, policy, key, count)
                used = {agent_id for other in chosen.values() for agent_id in other.counts}
                if unit is not None and used.isdisjoint(unit.counts):
                    chosen[key], taken = unit, taken | mask
        for key in [key for key in self.units if key not in chosen]:
            self._end(key, inputs.now_s)
        self._install(chosen)

    def _install(self, chosen: dict[_Key, Unit]) -> None:
        waiting = self._holds.waiting
        before = dict(waiting)
        waiting.clear()
        waiting.update((hold.agent_id, hold) for unit in chosen.values() for hold in unit.holds)
        # Offers follow who may pass and backfill, which can change although the agents have not.
        self.changed.update(dict.fromkeys((*before, *waiting)))
        self.units = chosen

    def _candidates(self, inputs: Inputs) -> Iterator[_Key]:
        """Yield the needs that have waited long enough and that smaller tasks could overtake."""
        rivals = _Rivals(inputs)
        for key, wait in self._waits.items():
            contender, bundle = key
            if not rivals.may_overtake(contender, bundle, wait.count):
                continue
            due_s = wait.since_s + self._options.revocation_patience_s
            due_s = max(due_s, inputs.now_s + self.paused_s(contender, inputs.now_s, "wasted"))
            if due_s > inputs.now_s and (key not in self.units):
                self.wake_s = min(self.wake_s, due_s)
            elif not self._is_revoked_for(contender, bundle):
                yield key

    def _plan_unit(self, inputs: Inputs, policy: Policy, key: _Key, count: int) -> Unit | None:
        (contender, bundle), now_s, old = key, inputs.now_s, self.units.get(key)
        entitled = policy.is_entitled(contender, bundle, count)
        # What others only run will end. What they keep waiting for will replace it.
        is_contested = any(
            other is not contender and now_s - wait.first_s >= _BACKLOG_S
            for (other, _), wait in self._waits.items()
        )
        needs_turn = (old is not None and old.is_turn) or (
            is_contested and not (entitled or policy.fits_beside_others(*key, count))
        )
        due_s = now_s + (0.0 if entitled else self.paused_s(contender, now_s, "revoked"))
        turn_s = max(due_s, self._next_turn_s, now_s + self.paused_s(contender, now_s, "turn"))
        if now_s < (due_s := turn_s if needs_turn else due_s):
            self.wake_s = min(self.wake_s, due_s)
            return None
        agents = self._window(inputs.reach(), key, count)
        excluded = policy.excluded(*key)
        tenants = {
            agent.agent_id: inputs.view.tenants(agent.agent_id)
            for agent in agents
            if agent.agent_id not in excluded
        }
        is_raced = entitled and not contender.contending
        is_large = count > 1 or old is not None or _has_smaller(contender, bundle, tenants.values())
        if not (is_large or is_raced):
            return None
        # If tasks in its way are still young after so long, others keep passing the hold.
        is_passed = (
            old is not None and not old.ready and now_s - self._waits[key].since_s >= _PASSED_S
        )
        unit = None
        if needs_turn or (is_passed and now_s >= turn_s):
            unit = self._place(inputs, key, count, tenants, is_turn=True)
        if unit is None and not needs_turn:
            unit = self._place(inputs, key, count, tenants, is_turn=False)
        if unit is None:
            return None
        if old is not None and old.is_turn == unit.is_turn and (old.is_turn or old.ready):
            unit.until_s = old.until_s
        unit.is_entitled = entitled
        unit.passes = self._passes(inputs, policy, contender, entitled, unit.is_turn)
        return unit

    def _place(
        self,
        inputs: Inputs,
        key: _Key,
        count: int,
        tenants: Mapping[str, Sequence[Tenant]],
        *,
        is_turn: bool,
    ) -> Unit | None:
        """Choose the agents for a hold, or return None if it would wait for too long."""
        (contender, bundle), demand = key, inputs.demand_of(key[0])
        horizon_s = TURN_S if is_turn else self._horizon_s(key, inputs.now_s)
        latest_s = inputs.now_s + TURN_S if is_turn else math.inf
        machines = [
            self._machine(inputs, contender, agent_id, each, horizon_s, latest_s)._replace(
                running=running_members(inputs.view, contender, demand, bundle, agent_id)
            )
            for agent_id, each in tenants.items()
        ]
        plan = plan_hold(machines, bundle.resources.scalars, count, bundle.per_agent)
        if plan is None:
            return None
        holds = [
            Hold(contender.framework_id, contender.role, agent_id, [bundle] * units)
            for agent_id, units in plan.counts.items()
        ]
        return Unit(holds, start_s=plan.start_s, until_s=latest_s, is_turn=is_turn)

    def _window(self, reach: Reach, key: _Key, count: int) -> list[AgentRow]:
        """Return the agents of the current hold, followed by a rotating sample of the others."""
        found = list(reach.agents(reach.of_bundle(*key)))
        if len(found) > (size := max(_MAX_AGENTS, 2 * count)):
            start = self._cursor = (self._cursor + size) % len(found)
            found = (found[start : start + size] + found[:size])[:size]
        held = self.units[key].counts if key in self.units else ()
        rows = map(self._agents.get, dict.fromkeys((*held, *(each.agent_id for each in found))))
        return [row for row in rows if row is not None and can_host(*key, row, reach.reservations)]

    def _machine(
        self,
        inputs: Inputs,
        contender: Contender,
        agent_id: str,
        tenants: Sequence[Tenant],
        horizon_s: float,
        latest_s: float,
    ) -> Machine:
        free = dict(usable_by(contender, inputs.view.free(agent_id)).scalars)
        for offer in inputs.view.on_offer(agent_id):
            add(free, usable_by(contender, offer.resources + offer.reserved).scalars)
        releases = [
            (each.until_s, each.reusable.scalars)
            for each in tenants
            if not each.short
            and (each.until_s < latest_s or inputs.now_s - each.since_s <= horizon_s)
        ]
        return Machine(agent_id, subtract(free, self._holds.total_held(agent_id)), releases)

    def _passes(
        self, inputs: Inputs, policy: Policy, holder: Contender, entitled: bool, is_turn: bool
    ) -> dict[Contender, Quantities | None]:
        """Return the frameworks that may take held resources, and how much (None means all)."""
        found: dict[Contender, Quantities | None] = {}
        overdue_s = inputs.now_s - self._options.revocation_patience_s
        since_s: dict[Contender, float] = {}
        for (other, _), wait in self._waits.items():
            since_s[other] = min(wait.since_s, since_s.get(other, math.inf))
        for other in inputs.contenders():
            if other is holder:
                continue
            if policy.outranks(other, holder) or (
                not (entitled or is_turn) and policy.compare(other, holder) < 0
            ):
                found[other] = None
            elif not is_turn and other in since_s:
                owed = policy.owed(other, inputs.waiting[other])
                if owed and since_s[other] <= overdue_s:
                    found[other] = owed
                elif owed:
                    # It may yet find room elsewhere.
                    self.wake_s = min(self.wake_s, inputs.now_s + since_s[other] - overdue_s)
        return found


class _Rivals:
    """The smallest tasks of the frameworks that want or hold resources."""

    def __init__(self, inputs: Inputs) -> None:
        # An empty size stands for a framework without needs, whose tasks may be of any size.
        self._sizes: dict[frozenset[tuple[str, int]], list[Contender]] = {}
        for one in inputs.contenders():
            if (demand := inputs.demand_of(one)) is not None:
                sizes = [bundle.resources.scalars for bundle in islice(demand.bundles, _MAX_KINDS)]
            else:
                sizes = [{}] if one.contending or one.watching else []
            for size in sizes:
                self._sizes.setdefault(frozenset(size.items()), []).append(one)

    def may_overtake(self, contender: Contender, bundle: Bundle, count: int) -> bool:
        """Return whether another framework could take resources that a need cannot use yet."""
        is_gang = bool(bundle.gang) and count > 1
        if is_gang and contender.contending:
            return True  # Even alone, it may never be offered the right parts at once.
        # Offers reach other frameworks before one that uses transactions sees the resources.
        always = is_gang or not contender.contending
        return any(
            (always or not covers(dict(size), bundle.resources.scalars))
            and any(other is not contender for other in others)
            for size, others in self._sizes.items()
        )


def _has_smaller(contender: Contender, bundle: Bundle, tenants: Iterable[Sequence[Tenant]]) -> bool:
    """Return whether one task of another framework would free too little for the bundle."""
    return any(
        each.framework_id != contender.framework_id
        and each.resources.scalars
        and not covers(each.resources.scalars, bundle.resources.scalars)
        for some in tenants
        for each in some
    )
