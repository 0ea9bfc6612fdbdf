"""Admission control for frameworks with mandatory needs.

A framework receives no offers until its mandatory needs fit the cluster together with those of all
admitted frameworks. Otherwise two frameworks could each hold half of the cluster and deadlock
waiting for the other half.

The fit is tested by first-fit-decreasing bin packing on the total resources of active agents: needs
pinned to an agent first, then the largest bundles. This heuristic may delay a framework that an
optimal packing would admit, but never admits one that does not fit. Resources held by frameworks
without mandatory needs are ignored.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from master.allocator.free_totals import reserved_scalars
from master.allocator.reservations import Reservations, may_use
from master.allocator.roles import Roster
from mesos_py.allocation import AgentRow, FrameworkRow, Need
from mesos_py.constraints import Constraint
from mesos_py.policy import RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.resources.usable import for_role, take_any, usable
from mesos_py.resources.vector import EMPTY, milli_text


@dataclass(slots=True)
class Admission:
    """Admission state of all frameworks, evaluated in registration order.

    After a relevant change, `refresh` re-evaluates only frameworks that are waiting or have raised
    their needs; the others stay admitted. A later framework that fits can overtake an earlier one
    that does not.
    """

    roster: Roster
    agents: Mapping[str, AgentRow]
    # Framework ID -> reason for waiting.
    waiting: dict[str, str] = field(default_factory=dict)
    _admitted: dict[str, tuple[Need, ...]] = field(default_factory=dict)
    # Frameworks to evaluate at the next refresh.
    _pending: dict[str, None] = field(default_factory=dict)
    _policies: Mapping[str, RolePolicy] = field(default_factory=dict)
    _reservations: Reservations = field(default_factory=lambda: Reservations({}))
    _changed: bool = False
    # Frameworks that stopped waiting because they dropped their mandatory needs.
    _newly_admitted: list[str] = field(default_factory=list)

    def copy(self) -> Admission:
        """Return a refreshed copy for use in a dry run."""
        clone = Admission(
            self.roster,
            self.agents,
            dict(self.waiting),
            dict(self._admitted),
            dict(self._pending),
            self._policies,
            self._reservations,
            self._changed,
        )
        clone.refresh()
        return clone

    # --- Events ----------------------------------------------------------------------------------

    def set_policy(self, policies: Mapping[str, RolePolicy], reservations: Reservations) -> None:
        self._policies = policies
        self._reservations = reservations
        self._changed = True

    def touch(self) -> None:
        """Schedule a re-evaluation because agents were added, removed or changed."""
        self._changed = True

    def update(self, row: FrameworkRow) -> None:
        """Record the mandatory needs of a new or changed framework."""
        needs = mandatory_needs(row)
        before = self._admitted.get(row.framework_id)
        if not needs:
            waited = row.framework_id in self.waiting
            self.forget(row.framework_id)
            if waited:
                self._newly_admitted.append(row.framework_id)
        elif before is not None and _covers(before, needs):
            self._changed = self._changed or needs != before
            self._admitted[row.framework_id] = needs
        else:
            self._pending[row.framework_id] = None
            self._changed = True

    def forget(self, framework_id: str) -> None:
        """Stop tracking a framework that was removed or has no mandatory needs."""
        if self._admitted.pop(framework_id, None) is not None:
            self._changed = True
        self.waiting.pop(framework_id, None)
        self._pending.pop(framework_id, None)

    # --- Evaluation ------------------------------------------------------------------------------

    def refresh(self) -> list[str]:
        """Re-evaluate admission if needed, and return the IDs of newly admitted frameworks."""
        changed, self._changed = self._changed, False
        admitted, self._newly_admitted = self._newly_admitted, []
        if not changed or not (self._pending or self.waiting):
            return admitted
        to_evaluate = {*self._pending, *self.waiting}
        self._pending.clear()
        admitted_rows = [one for one in self.roster.rows() if one.framework_id in self._admitted]
        packed = Packing(self.agents, self._policies, self._reservations)
        for row in admitted_rows:
            if row.framework_id not in to_evaluate:
                packed.admit(row)
        for row in self.roster.rows():
            if row.framework_id not in to_evaluate:
                continue
            reason = packed.admit(row)
            if reason:
                self.waiting[row.framework_id] = reason
                self._admitted.pop(row.framework_id, None)
            else:
                self.waiting.pop(row.framework_id, None)
                self._admitted[row.framework_id] = mandatory_needs(row)
                admitted.append(row.framework_id)
        return admitted


def mandatory_needs(row: FrameworkRow) -> tuple[Need, ...]:
    return tuple(one for one in row.needs if one.mandatory and one.count > 0 and one.resources)


def _covers(before: Iterable[Need], now: Iterable[Need]) -> bool:
    """Return whether the new needs are a subset of the previous ones."""
    previous: dict[Need, int] = {}
    for need in before:
        key = replace(need, count=1, name="", gang=False)
        previous[key] = previous.get(key, 0) + need.count
    for need in now:
        key = replace(need, count=1, name="", gang=False)
        previous[key] = previous.get(key, 0) - need.count
        if previous[key] < 0:
            return False
    return True


@dataclass(slots=True)
class _Item:
    """A need to be packed; `size` is the dominant cluster share of one bundle."""

    row: FrameworkRow
    need: Need
    size: float


class Packing:
    """A bin packing of mandatory needs onto the agents' total resources."""

    def __init__(
        self,
        agents: Mapping[str, AgentRow],
        policies: Mapping[str, RolePolicy],
        reservations: Reservations,
    ) -> None:
        self._agents = {one.agent_id: one for one in agents.values() if one.active}
        self._policies = policies
        self._reservations = reservations
        self._total: dict[str, int] = {}
        self._reserved_for: dict[str, dict[str, int]] = {}
        for agent in self._agents.values():
            _add(self._total, agent.total.scalars, 1)
            for role, amounts in reserved_scalars(agent.total).items():
                _add(self._reserved_for.setdefault(role, {}), amounts, 1)
        self._rows: list[FrameworkRow] = []
        self._capacity = {agent_id: agent.total for agent_id, agent in self._agents.items()}
        # (framework ID, role, needs GPUs) -> eligible agents.
        self._usable: dict[tuple[str, str, bool], list[AgentRow]] = {}
        # Role -> total mandatory needs of the role and its descendants.
        self._needed: dict[str, dict[str, int]] = {}

    def admit(self, row: FrameworkRow) -> str:
        """Pack the framework's needs. Return the reason if they do not fit, otherwise ""."""
        reason = self._check_totals(row)
        if reason:
            return reason
        items = self._items(row)
        available, reason = self._pack(items, dict(self._capacity))
        if reason and self._rows:
            # Repacking everything, largest first, may still succeed.
            everything = [item for one in self._rows for item in self._items(one)]
            available, repack_error = self._pack([*everything, *items], self._empty())
            if repack_error:
                others = len(self._rows)
                subject = "1 framework" if others == 1 else f"{others} frameworks"
                return f"{reason}, given the needs of {subject} admitted earlier"
            reason = ""
        if reason:
            return reason
        self._capacity = available
        self._rows.append(row)
        for need in mandatory_needs(row):
            self._count(need)
        return ""

    def _empty(self) -> dict[str, Resources]:
        return {agent_id: agent.total for agent_id, agent in self._agents.items()}

    def _count(self, need: Need) -> None:
        for role in ancestors(need.role):
            amounts = self._needed.setdefault(role, {})
            _add(amounts, need.resources.scalars, need.count)

    # --- Limits and guarantees -------------------------------------------------------------------

    def _check_totals(self, row: FrameworkRow) -> str:
        wanted: dict[str, dict[str, int]] = {}
        for need in mandatory_needs(row):
            for role in ancestors(need.role):
                _add(wanted.setdefault(role, {}), need.resources.scalars, need.count)
        for role, amounts in wanted.items():
            policy = self._policies.get(role)
            for name, limit in policy.limit.items() if policy is not None else ():
                needed = self._needed.get(role, {}).get(name, 0) + amounts.get(name, 0)
                if amounts.get(name, 0) and needed > limit:
                    return (
                        f"{milli_text(needed)} {name} are mandatory in role {role!r}, "
                        f"which is limited to {milli_text(limit)}"
                    )
        mine: dict[str, int] = {}
        for need in mandatory_needs(row):
            _add(mine, need.resources.scalars, need.count)
        for name, milli in mine.items():
            available = self._total.get(name, 0)
            needed = self._claimed(name, wanted)
            if needed > available:
                return (
                    f"it needs {milli_text(milli)} {name}, or {milli_text(needed)} including "
                    f"other needs and guarantees, but active agents have {milli_text(available)}"
                )
        return ""

    def _claimed(self, name: str, wanted: Mapping[str, Mapping[str, int]]) -> int:
        """Sum the cluster's mandatory needs and guarantees for a resource, including `wanted`."""
        roles = {*self._needed, *wanted}
        roles.update(role for role, one in self._policies.items() if name in one.guarantee)
        for role in list(roles):
            roles.update(ancestors(role))
        # Bottom-up: a role claims the larger of its guarantee and the sum of its own needs and its
        # children's claims.
        claimed: dict[str, int] = {}
        below: dict[str, int] = {}
        for role in sorted(roles, key=lambda one: -one.count("/")):
            needed = self._needed.get(role, {}).get(name, 0) + wanted.get(role, {}).get(name, 0)
            policy = self._policies.get(role)
            minimum = policy.guarantee.get(name, 0) if policy is not None else 0
            # Reservations count towards the guarantee.
            minimum = max(0, minimum - self._reserved(role, name))
            own = needed - below.get(role, 0)
            claim = max(minimum, own + claimed.get(role, 0))
            above = role.rpartition("/")[0]
            claimed[above] = claimed.get(above, 0) + claim
            below[above] = below.get(above, 0) + needed
        return claimed.get("", 0)

    def _reserved(self, role: str, name: str) -> int:
        """Return the quantity reserved for the role and its descendants."""
        return sum(
            amounts.get(name, 0)
            for owner, amounts in self._reserved_for.items()
            if role in ancestors(owner)
        )

    # --- Bin packing -----------------------------------------------------------------------------

    def _items(self, row: FrameworkRow) -> list[_Item]:
        return [
            _Item(
                row,
                need,
                max(
                    (
                        milli / max(self._total.get(name, 0), 1)
                        for name, milli in need.resources.scalars.items()
                    ),
                    default=0.0,
                ),
            )
            for need in mandatory_needs(row)
        ]

    def _pack(
        self, items: list[_Item], available: dict[str, Resources]
    ) -> tuple[dict[str, Resources], str]:
        order = sorted(
            items, key=lambda item: (not item.need.agent_id, not item.need.where, -item.size)
        )
        for item in order:
            need, left = item.need, item.need.count
            for agent in self._eligible_agents(item):
                if need.where.allows(agent.agent_id, agent.host):
                    most = min(left, need.per_agent or left)
                    left -= _fill(available, agent.agent_id, need, most, item.row.refines)
                if not left:
                    break
            if left:
                return available, _describe_misfit(item, left)
        return available, ""

    def _eligible_agents(self, item: _Item) -> list[AgentRow]:
        """Return eligible agents: dedicated ones first, those with unneeded GPUs last."""
        need, row = item.need, item.row
        if need.agent_id:
            pinned = self._agents.get(need.agent_id)
            return self._allowed(row, need, (pinned,)) if pinned is not None else []
        key = row.framework_id, need.role, "gpus" in need.resources.scalars
        known = self._usable.get(key)
        if known is None:
            known = self._usable[key] = self._allowed(row, need, self._agents.values())
        return known

    def _allowed(self, row: FrameworkRow, need: Need, agents: Iterable[AgentRow]) -> list[AgentRow]:
        wants_gpus = "gpus" in need.resources.scalars
        found: tuple[list[AgentRow], list[AgentRow], list[AgentRow]] = ([], [], [])
        rule = row.constraints.get(need.role)
        for agent in agents:
            owners = self._reservations.owners(agent)
            has_gpus = "gpus" in agent.total.plain.scalars
            if (
                (owners and not may_use(need.role, owners))
                or (has_gpus and not row.gpu_capable)
                or (rule is not None and not _allows(rule, agent))
            ):
                continue
            found[0 if owners else 2 if has_gpus and not wants_gpus else 1].append(agent)
        return [*found[0], *found[1], *found[2]]


def _allows(rule: Constraint, agent: AgentRow) -> bool:
    try:
        return rule.allows(agent.host)
    except Exception:  # A broken constraint must not affect other frameworks.
        return False


def _fill(
    available: dict[str, Resources], agent_id: str, need: Need, count: int, refines: bool
) -> int:
    """Place up to `count` bundles on the agent and return how many fit."""
    bundle, free = need.resources, for_role(available[agent_id], need.role, refines=refines)
    amounts = usable(free)
    if not amounts.contains(bundle):
        return 0
    if bundle.ranges or bundle.sets:
        # A port or set item can be used only once.
        count = 1
    for name, milli in bundle.scalars.items():
        count = min(count, amounts.scalars.get(name, 0) // milli)
    used = {name: milli * count for name, milli in bundle.scalars.items()}
    available[agent_id] -= take_any(free, Resources(used, bundle.ranges, bundle.sets)) or EMPTY
    return count


def _describe_misfit(item: _Item, left: int) -> str:
    need = item.need
    where = f"on agent {need.agent_id}" if need.agent_id else "on any eligible agent"
    what = f"{need.name!r} ({need.resources})" if need.name else str(need.resources)
    return f"{left} of {need.count} x {what} do not fit {where}"


def _add(amounts: dict[str, int], scalars: Mapping[str, int], times: int) -> None:
    for name, milli in scalars.items():
        amounts[name] = amounts.get(name, 0) + milli * times
