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

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field, replace

from master.allocator.free_totals import UNCOUNTED, FreeTotals
from master.allocator.quantities import add, count_fitting, dominant, scaled
from master.allocator.quota import Quota
from master.allocator.reservations import Reservations, may_use
from master.allocator.roles import Roster
from mesos_py.allocation import AgentRow, FrameworkRow, Need
from mesos_py.constraints import Constraint
from mesos_py.model.messages import Message, role_name
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.resources.usable import for_role, take_any, usable
from mesos_py.resources.vector import EMPTY, milli_text

# The key of the sum over all roles.
_CLUSTER = ""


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
        elif before is not None and _tasks(needs) <= _tasks(before):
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


def _tasks(needs: Iterable[Need]) -> Counter[Need]:
    """Count the tasks of each kind, regardless of how they are named and grouped."""
    found: Counter[Need] = Counter()
    for need in needs:
        found[replace(need, count=1, name="", gang=False)] += need.count
    return found


class _Needed:
    """The sums of some needs by role, which `Quota` reads as if the resources were held."""

    def __init__(self) -> None:
        self.by_role: dict[str, dict[str, int]] = {}

    def count(self, row: FrameworkRow, sign: int = 1) -> None:
        for need in mandatory_needs(row):
            for role in (*ancestors(need.role), _CLUSTER):
                add(self.by_role.setdefault(role, {}), need.resources.scalars, sign * need.count)

    def held_under(self, role: str) -> Mapping[str, int]:
        return self.by_role.get(role, {})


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
        self._idle = FreeTotals()
        for agent in self._agents.values():
            add(self._total, agent.total.scalars)
            self._idle.put(agent.agent_id, UNCOUNTED, agent.total)
        # Limits are checked separately, and must not reduce the headroom for guarantees.
        self._quota = Quota({r: replace(p, limit={}) for r, p in policies.items() if p.guarantee})
        self._rows: list[FrameworkRow] = []
        self._empty = self._capacity = {a: agent.total for a, agent in self._agents.items()}
        # (framework ID, role, needs GPUs) -> eligible agents.
        self._usable: dict[tuple[str, str, bool], list[AgentRow]] = {}
        self._needed = _Needed()

    def admit(self, row: FrameworkRow) -> str:
        """Pack the framework's needs. Return the reason if they do not fit, otherwise ""."""
        self._needed.count(row)
        if reason := self._check_totals(row) or self._place(row):
            self._needed.count(row, -1)
        else:
            self._rows.append(row)
        return reason

    def _check_totals(self, row: FrameworkRow) -> str:
        """Name the limit or guarantee that the framework's needs would break, or return ""."""
        mine = _Needed()
        mine.count(row)
        for role, amounts in mine.by_role.items():
            for name, limit in self._policies.get(role, DEFAULT_POLICY).limit.items():
                if name in amounts and (needed := self._needed.by_role[role][name]) > limit:
                    return Message(
                        f"{milli_text(needed)} {name} are mandatory in ",
                        role_name(role),
                        f", which is limited to {milli_text(limit)}",
                    )
        self._quota.begin(self._needed, {}, self._idle.reserved)
        for name, milli in mine.held_under(_CLUSTER).items():
            available, (_, headroom) = self._total.get(name, 0), self._quota.surplus(name)
            needed = self._needed.by_role[_CLUSTER][name] + headroom
            if needed > available:
                return (
                    f"it needs {milli_text(milli)} {name}, or {milli_text(needed)} including "
                    f"other needs and guarantees, but active agents have {milli_text(available)}"
                )
        return ""

    def _place(self, row: FrameworkRow) -> str:
        reason = self._pack([row], dict(self._capacity))
        if not (reason and self._rows):
            return reason
        # Repacking everything, largest first, may still succeed.
        if not self._pack([*self._rows, row], dict(self._empty)):
            return ""
        subject = "1 framework" if len(self._rows) == 1 else f"{len(self._rows)} frameworks"
        return reason + f", given the needs of {subject} admitted earlier"

    def _pack(self, rows: list[FrameworkRow], available: dict[str, Resources]) -> str:
        """Pack needs into `available` and keep the result, or return why they do not fit."""
        items = [(row, need) for row in rows for need in mandatory_needs(row)]
        for row, need in sorted(items, key=lambda item: self._position(item[1])):
            left = need.count
            for agent in self._eligible_agents(row, need):
                if need.where.allows(agent.agent_id, agent.host):
                    most = min(left, need.per_agent or left)
                    left -= _fill(available, agent.agent_id, need, most, row.refines)
                if not left:
                    break
            if left:
                return _describe_misfit(need, left)
        self._capacity = available
        return ""

    def _position(self, need: Need) -> tuple[bool, bool, float]:
        return not need.agent_id, not need.where, -dominant(need.resources.scalars, self._total)

    def _eligible_agents(self, row: FrameworkRow, need: Need) -> list[AgentRow]:
        """Return eligible agents: dedicated ones first, those with unneeded GPUs last."""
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
    if count := min(count, count_fitting(usable(free), bundle)):
        used = Resources(scaled(bundle.scalars, count), bundle.ranges, bundle.sets)
        available[agent_id] -= take_any(free, used) or EMPTY
    return count


def _describe_misfit(need: Need, left: int) -> str:
    where = f"on agent {need.agent_id}" if need.agent_id else "on any eligible agent"
    what = f"{need.name!r} ({need.resources})" if need.name else str(need.resources)
    return f"{left} of {need.count} x {what} do not fit {where}"
