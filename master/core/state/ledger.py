"""The ledger: the single record of each agent's free, offered and allocated resources.

Every method preserves this invariant for each agent, and `check` verifies it:

    free + offered + allocated == total + lent + overdrawn

The total excludes what is withheld because the agent's devices are unavailable.

A lending task stays allocated, and its unreserved CPUs are `lent`: they also count as free. If the
task resumes while other tasks still use them, the agent is `overdrawn` by those CPUs. CPUs that
become free repay the overdraft first, so `free` is never negative.

Resources are allocated through `claim`, either from offers or from the free pool. Each claim
increments the agent's version, so that a claim based on a stale view can be rejected.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from mesos_py.errors import Conflict, InternalError, NotFound
from mesos_py.policy import ancestors
from mesos_py.resources import Resources
from mesos_py.resources.conversions import Conversion
from mesos_py.resources.reservation_keys import plain_name
from mesos_py.resources.vector import EMPTY, total

_NOTHING: Mapping[str, int] = {}


class Holder(NamedTuple):
    """The task or executor that owns an allocation.

    `kind` is "task", "executor" or "earmark" (set aside for a pending transaction). `role` is the
    role charged, and `short` marks use of the short-task share.
    """

    framework_id: str
    role: str
    kind: str
    name: str
    short: bool = False


class Offered:
    """The ledger entry of an offer. `short` marks a short-task offer; `since_s` is monotonic."""

    def __init__(
        self, framework_id: str, role: str, resources: Resources, short: bool, since_s: float
    ) -> None:
        self.framework_id = framework_id
        self.role = role
        self.resources = resources
        self.short = short
        self.since_s = since_s

    def is_charged_to(self, framework_id: str, role: str, short: bool) -> bool:
        return self.framework_id == framework_id and self.role == role and self.short == short


@dataclass(slots=True)
class Row:
    total: Resources
    free: Resources
    version: int = 0
    offered: dict[str, Offered] = field(default_factory=dict)
    allocated: dict[Holder, Resources] = field(default_factory=dict)
    # Offered and allocated scalars, excluding the short-task share. None until first needed.
    long: dict[str, int] | None = None
    # `unavailable` is the amount of unusable devices to remove from `total`. `withheld` is the part
    # removed so far, since only free resources can be removed.
    unavailable: Mapping[str, int] | None = None
    withheld: Resources = EMPTY
    # The CPU overcommitment in thousandths. It arises when a loan ends while other tasks
    # still use its CPUs.
    overdrawn: int = 0

    def repay(self) -> None:
        """Use any free CPUs to reduce the CPU overcommitment in `overdrawn`."""
        if self.overdrawn and (milli := min(self.overdrawn, self.free.scalars.get("cpus", 0))):
            self.free, self.overdrawn = self.free - _cpus(milli), self.overdrawn - milli

    def sum_long(self) -> dict[str, int]:
        """Compute `long` from the offers and allocations."""
        long: dict[str, int] = {}
        for offered in self.offered.values():
            if not offered.short:
                _add(long, offered.resources)
        for holder, resources in self.allocated.items():
            if not holder.short:
                _add(long, resources)
        return long


class Ledger:
    """Per-agent resource accounts, with running totals per framework and role."""

    def __init__(self) -> None:
        self._rows: dict[str, Row] = {}
        self._held: dict[tuple[str, str], dict[str, int]] = {}
        self._held_by_role: dict[str, dict[str, int]] = {}
        # Role -> holdings of the role and its descendants.
        self._held_under: dict[str, dict[str, int]] = {}
        # (framework, role) -> its non-empty entries of the three tables above.
        self._accounts: dict[tuple[str, str], tuple[dict[str, int], ...]] = {}
        self._cluster: dict[str, int] = {}
        # Agent ID -> lending task -> the thousandths of CPUs that it lends.
        self._loans: dict[str, dict[Holder, int]] = {}
        # Initial version of new rows. A returning agent must not reuse an earlier version.
        self._first_version = 0
        # Agents whose total or allocations changed; None while nobody watches the cell state.
        self.changed: dict[str, None] | None = None

    # --- Reading (ClusterView) -------------------------------------------------------------------

    def free(self, agent_id: str) -> Resources:
        row = self._rows.get(agent_id)
        return row.free if row is not None else EMPTY

    def held(self, framework_id: str, role: str) -> Mapping[str, int]:
        return self._held.get((framework_id, role), _NOTHING)

    def held_by_framework(self) -> Mapping[tuple[str, str], Mapping[str, int]]:
        """Return the offered and allocated resources by (framework ID, role), omitting zeros."""
        return self._held

    def held_by_role(self, role: str) -> Mapping[str, int]:
        return self._held_by_role.get(role, _NOTHING)

    def held_under(self, role: str) -> Mapping[str, int]:
        return self._held_under.get(role, _NOTHING)

    def held_in_total(self) -> dict[str, int]:
        """Sum the offered and allocated resources of the whole cluster.

        The CPUs of a lending task count only while they are offered to or used by other work. Takes
        time linear in the number of roles and agents.
        """
        found: dict[str, int] = {}
        for role, amounts in self._held_under.items():
            for name, milli in amounts.items() if "/" not in role else ():
                found[name] = found.get(name, 0) + milli
        lent = sum(map(self.lent, self._loans))
        if excess := lent + sum(row.overdrawn for row in self._rows.values()):
            found["cpus"] -= excess
        return found

    def held_for_long(self, agent_id: str) -> Mapping[str, int]:
        row = self._rows.get(agent_id)
        if row is None:
            return _NOTHING
        if row.long is None:
            row.long = row.sum_long()
        return row.long

    def cluster_total(self) -> Mapping[str, int]:
        return self._cluster

    def has(self, agent_id: str) -> bool:
        return agent_id in self._rows

    def version(self, agent_id: str) -> int:
        return self._row(agent_id).version

    def total(self, agent_id: str) -> Resources:
        row = self._rows.get(agent_id)
        return row.total if row is not None else EMPTY

    def offered(self, agent_id: str) -> Resources:
        row = self._rows.get(agent_id)
        return total(o.resources for o in row.offered.values()) if row is not None else EMPTY

    def unallocated(self, agent_id: str) -> Resources:
        """Return the agent's free and offered resources."""
        row = self._rows[agent_id]
        return row.free + self.offered(agent_id) if row.offered else row.free

    def loans(self) -> Mapping[str, Mapping[Holder, int]]:
        """Return the thousandths of CPUs that each lending task lends, by agent."""
        return self._loans

    def lent(self, agent_id: str) -> int:
        """Return the thousandths of CPUs that an agent's lending tasks lend."""
        return sum(self._loans.get(agent_id, {}).values())

    def overdrawn(self, agent_id: str) -> int:
        """Return an agent's CPU overcommitment from ended loans, in thousandths of CPUs."""
        row = self._rows.get(agent_id)
        return row.overdrawn if row is not None else 0

    def offers(self, agent_id: str) -> list[Offered]:
        """Return the agent's outstanding offers."""
        row = self._rows.get(agent_id)
        return list(row.offered.values()) if row is not None else []

    def allocated(self, agent_id: str) -> Resources:
        row = self._rows.get(agent_id)
        return total(row.allocated.values()) if row is not None else EMPTY

    def allocation(self, agent_id: str, holder: Holder) -> Resources | None:
        """Return the holder's allocation on the agent, or None."""
        row = self._rows.get(agent_id)
        return row.allocated.get(holder) if row is not None else None

    def allocations(self, agent_id: str) -> dict[Holder, Resources]:
        """Return a copy of all allocations on the agent."""
        row = self._rows.get(agent_id)
        return dict(row.allocated) if row is not None else {}

    def holdings(self, agent_id: str) -> dict[tuple[str, str], Mapping[str, int]]:
        row = self._rows.get(agent_id)
        found: dict[tuple[str, str], Mapping[str, int]] = {}
        if row is None:
            return found
        entries: Iterable[tuple[Holder | Offered, Resources]] = row.allocated.items()
        if row.offered:
            entries = [*entries, *((each, each.resources) for each in row.offered.values())]
        for owner, resources in entries:
            pair, scalars = _pair(owner), resources.plain.scalars
            known = found.get(pair)
            if known is not None:
                scalars = dict(scalars)
                for name, milli in known.items():
                    scalars[name] = scalars.get(name, 0) + milli
            found[pair] = scalars
        return found

    def held_on(self, agent_id: str, framework_id: str, role: str) -> dict[str, int]:
        """Sum the framework's offered and allocated scalars in one role on one agent.

        Takes time linear in the agent's offers and allocations.
        """
        row = self._rows.get(agent_id)
        found: dict[str, int] = {}
        if row is not None:
            owner = (framework_id, role)
            for offered in row.offered.values():
                if _pair(offered) == owner:
                    _add(found, offered.resources)
            for holder, resources in row.allocated.items():
                if _pair(holder) == owner:
                    _add(found, resources)
        return found

    # --- Agents ----------------------------------------------------------------------------------

    def put_agent(
        self,
        agent_id: str,
        amount: Resources,
        allocated: Mapping[Holder, Resources],
        max_overdraft: int = 0,
    ) -> None:
        """Add or replace an agent's entry, with its total resources and allocations.

        Any record of lent CPUs is cleared. Raises Conflict, without changing state,
        if the agent has offers or is overallocated by more than `max_overdraft` thousandths of
        CPUs.
        """
        used, overdrawn = require_fit(agent_id, amount, allocated, max_overdraft)
        old = self._rows.get(agent_id)
        if old is not None:
            if old.offered:
                raise Conflict("the agent has outstanding offers", agent=agent_id)
            self.remove_agent(agent_id)
        row = self._rows[agent_id] = Row(
            amount,
            amount - used,
            self._first_version,
            allocated=dict(allocated),
            overdrawn=overdrawn,
        )
        _add(self._cluster, amount.plain)
        self.touch(agent_id)
        for holder, resources in allocated.items():
            self._hold(row, holder, resources)

    def remove_agent(self, agent_id: str) -> None:
        """Remove an agent together with its offers and allocations."""
        row = self._row(agent_id)
        for offered in row.offered.values():
            self._unhold(row, offered, offered.resources)
        for holder, resources in row.allocated.items():
            self._unhold(row, holder, resources)
        _subtract(self._cluster, row.total.plain)
        del self._rows[agent_id]
        self._loans.pop(agent_id, None)
        self.touch(agent_id)
        self._first_version = max(self._first_version, row.version + 1)

    def withhold(self, agent_id: str, unavailable: Mapping[str, int] | None = None) -> bool:
        """Remove unavailable devices from an agent's total, and return whether the total changed.

        Only free resources can be removed, and unreserved ones go first. `unavailable` sets the
        amounts to remove. Pass None to retry the previous amounts, after resources were freed.
        """
        row = self._rows[agent_id]
        if unavailable is not None:
            row.unavailable = unavailable or None
        elif row.unavailable is None:
            return False
        left, pool, taken = dict(row.unavailable or {}), row.free + row.withheld, {}
        for key in sorted(pool.scalars, key=lambda key: (key != plain_name(key), key)):
            if milli := min(pool.scalars[key], left.get(plain_name(key), 0)):
                taken[key] = milli
                left[plain_name(key)] -= milli
        if (withheld := Resources(taken)) == row.withheld:
            return False
        _add(self._cluster, row.withheld.plain)
        _subtract(self._cluster, withheld.plain)
        row.total = row.total + row.withheld - withheld
        row.free, row.withheld = pool - withheld, withheld
        row.repay()
        row.version += 1
        self.touch(agent_id)
        return True

    def withheld(self, agent_id: str) -> Resources:
        row = self._rows.get(agent_id)
        return row.withheld if row is not None else EMPTY

    def owed(self, agent_id: str) -> set[str]:
        """Return the names of unavailable resources that are still offered or allocated."""
        row = self._row(agent_id)
        taken = row.withheld.plain.scalars
        return {name for name, n in (row.unavailable or {}).items() if n > taken.get(name, 0)}

    # --- Offers ----------------------------------------------------------------------------------

    def offer(
        self,
        agent_id: str,
        offer_id: str,
        framework_id: str,
        role: str,
        resources: Resources,
        short: bool = False,
        since_s: float = -math.inf,
    ) -> None:
        """Move free resources into an offer.

        Raises InsufficientResources if they are not free (nothing is changed).
        """
        row = self._row(agent_id)
        if offer_id in row.offered:
            raise InternalError("an offer id was used twice", offer=offer_id)
        row.free = row.free - resources
        offered = row.offered[offer_id] = Offered(framework_id, role, resources, short, since_s)
        self._hold(row, offered, resources)

    def withdraw(self, agent_id: str, offer_id: str) -> Resources:
        """Remove an offer, then free and return its resources."""
        row = self._row(agent_id)
        offered = row.offered.pop(offer_id, None)
        if offered is None:
            raise NotFound("offer", offer_id)
        row.free = row.free + offered.resources
        row.repay()
        self._unhold(row, offered, offered.resources)
        return offered.resources

    # --- Claims ----------------------------------------------------------------------------------

    def claim(
        self,
        agent_id: str,
        claims: Sequence[tuple[Holder, Resources]],
        offer_ids: Iterable[str] = (),
        expected_version: int | None = None,
        conversions: Sequence[Conversion] = (),
    ) -> Resources:
        """Atomically apply `conversions` in order and allocate `claims` to their holders.

        Resources come from the given offers, which are consumed, or from the free pool if there are
        none. Returns the unclaimed remainder, which is free afterwards.

        Raises:
            Conflict: The version differs, or a holder already has an allocation.
            NotFound: The agent or an offer is unknown.
            InsufficientResources: The claims do not fit.
        """
        row = self._row(agent_id)
        if expected_version is not None and row.version != expected_version:
            raise Conflict(
                f"the agent is at version {row.version}, the claim expects {expected_version}",
                agent=agent_id,
            )
        offers: dict[str, Offered] = {}
        offered, source = None, EMPTY
        for offer_id in offer_ids:
            offered = row.offered.get(offer_id)
            if offered is None:
                raise NotFound("offer", offer_id)
            offers[offer_id] = offered
            source = source + offered.resources
        wanted: dict[Holder, Resources] = {}
        for holder, resources in claims:
            if holder in row.allocated or holder in wanted:
                raise Conflict(f"{holder.kind} {holder.name!r} already holds resources")
            wanted[holder] = resources
        if not offers:
            source = row.free
        amount = row.total
        for conversion in conversions:
            source = conversion.apply(source)
            amount = conversion.apply(amount)
        rest = source - total(wanted.values())
        # All checks are done: from here on nothing may fail.
        row.total = amount
        row.allocated.update(wanted)
        for offer_id in offers:
            del row.offered[offer_id]
        if offered is not None and not conversions and _same_account(offered, offers, wanted):
            # The claimed part stays in that account, so only the remainder changes any total.
            self._unhold(row, offered, rest)
        else:
            for offered in offers.values():
                self._unhold(row, offered, offered.resources)
            for holder, resources in claims:
                self._hold(row, holder, resources)
        row.free = row.free + rest if offers else rest
        row.repay()
        row.version += 1
        self.touch(agent_id)
        return rest

    def release(self, agent_id: str, holder: Holder) -> Resources:
        """Free and return the holder's resources, or EMPTY if it has none. Idempotent."""
        row = self._rows.get(agent_id)
        resources = row.allocated.pop(holder, None) if row is not None else None
        if row is None or resources is None:
            return EMPTY
        row.free = row.free + resources
        if self._loans:
            self.recall(agent_id, holder)
        row.repay()
        self._unhold(row, holder, resources)
        self.touch(agent_id)
        return resources

    # --- Loans -----------------------------------------------------------------------------------

    def lend(self, agent_id: str, holder: Holder) -> None:
        """Add the unreserved CPUs of a lending task to the free pool. Idempotent."""
        row = self._row(agent_id)
        milli = row.allocated[holder].scalars.get("cpus", 0)
        loans = self._loans.setdefault(agent_id, {})
        if holder not in loans:
            loans[holder] = milli
            row.free = row.free + _cpus(milli)
            row.repay()
            self.touch(agent_id)

    def recall(self, agent_id: str, holder: Holder) -> bool:
        """Take back the CPUs that a lending task lent, or return False if it lent none.

        Any of these CPUs that are still in use are added to the agent's `overdrawn` amount.
        """
        loans = self._loans.get(agent_id)
        if loans is None or holder not in loans:
            return False
        row = self._rows[agent_id]
        row.overdrawn += loans.pop(holder)
        if not loans:
            del self._loans[agent_id]
        row.repay()
        self.touch(agent_id)
        return True

    def require_convertible(self, agent_id: str, conversion: Conversion) -> None:
        """Raise Conflict if a reservation could take CPUs that a lending task needs back."""
        if agent_id in self._loans and "cpus" in conversion.consumed.scalars:
            text = (
                "cpus cannot be reserved while a task on the agent lends its own; try again later"
            )
            raise Conflict(text, agent=agent_id, field="cpus")

    # --- Changes ---------------------------------------------------------------------------------

    def touch(self, agent_id: str) -> None:
        """Mark an agent as changed for the watchers of the cell state."""
        if self.changed is not None:
            self.changed[agent_id] = None

    # --- Invariant check -------------------------------------------------------------------------

    def check(self) -> None:
        """Raise InternalError unless every account adds up.  For tests; slow."""
        held: dict[tuple[str, str], dict[str, int]] = {}
        cluster: dict[str, int] = {}
        for agent_id, row in self._rows.items():
            _add(cluster, row.total.plain)
            self._check_balance(agent_id, row)
            for offered in row.offered.values():
                _add(held.setdefault(_pair(offered), {}), offered.resources.plain)
            for holder, resources in row.allocated.items():
                _add(held.setdefault(_pair(holder), {}), resources.plain)
            if row.long not in (None, long := row.sum_long()):
                raise InternalError("long-task totals are inconsistent", kept=row.long, true=long)
        by_role: dict[str, dict[str, int]] = {}
        under: dict[str, dict[str, int]] = {}
        for (_, role), amounts in held.items():
            _add(by_role.setdefault(role, {}), Resources(amounts))
            for above in ancestors(role):
                _add(under.setdefault(above, {}), Resources(amounts))
        if cluster != self._cluster:
            raise InternalError(
                "the cluster total is inconsistent", kept=self._cluster, true=cluster
            )
        if {k: v for k, v in held.items() if v} != self._held:
            raise InternalError("framework totals are inconsistent", kept=self._held, true=held)
        if {k: v for k, v in by_role.items() if v} != self._held_by_role:
            raise InternalError(
                "role totals are inconsistent", kept=self._held_by_role, true=by_role
            )
        if {k: v for k, v in under.items() if v} != self._held_under:
            raise InternalError(
                "role subtree totals are inconsistent", kept=self._held_under, true=under
            )

    def _check_balance(self, agent_id: str, row: Row) -> None:
        parts = [row.free, *(o.resources for o in row.offered.values())]
        parts.extend(row.allocated.values())
        loans = self._loans.get(agent_id, {})
        if total(parts) != row.total + _cpus(sum(loans.values()) + row.overdrawn):
            raise InternalError("free + offered + allocated differs from total", agent=agent_id)
        if row.overdrawn < 0 or (row.overdrawn and "cpus" in row.free.scalars):
            raise InternalError("CPUs are free on an overdrawn agent", agent=agent_id)
        if not loans.keys() <= row.allocated.keys():
            raise InternalError("a loan has no allocation", agent=agent_id)

    # --- Helpers ---------------------------------------------------------------------------------

    def _row(self, agent_id: str) -> Row:
        row = self._rows.get(agent_id)
        if row is None:
            raise NotFound("agent", agent_id)
        return row

    def _hold(self, row: Row, owner: Holder | Offered, resources: Resources) -> None:
        if not resources.scalars:
            return
        key, scalars = _pair(owner), resources.plain.scalars
        accounts = self._accounts.get(key) or self._open_accounts(key)
        for name, milli in scalars.items():
            for amounts in accounts:
                amounts[name] = amounts.get(name, 0) + milli
        if row.long is not None and not owner.short:
            _add(row.long, resources)

    def _unhold(self, row: Row, owner: Holder | Offered, resources: Resources) -> None:
        if not resources.scalars:
            return
        key, scalars = _pair(owner), resources.plain.scalars
        accounts = self._accounts[key]
        for name, milli in scalars.items():
            for amounts in accounts:
                if left := amounts[name] - milli:
                    amounts[name] = left
                else:
                    del amounts[name]
        if not accounts[0]:
            self._close_accounts(key)
        if row.long is not None and not owner.short:
            _subtract(row.long, resources)

    def _open_accounts(self, key: tuple[str, str]) -> tuple[dict[str, int], ...]:
        role = key[1]
        accounts = self._accounts[key] = (
            self._held.setdefault(key, {}),
            self._held_by_role.setdefault(role, {}),
            *(self._held_under.setdefault(above, {}) for above in ancestors(role)),
        )
        return accounts

    def _close_accounts(self, key: tuple[str, str]) -> None:
        """Delete a framework's empty account, and those of its roles that are empty too."""
        role = key[1]
        del self._accounts[key], self._held[key]
        if not self._held_by_role[role]:
            del self._held_by_role[role]
        for above in ancestors(role):
            if not self._held_under[above]:
                del self._held_under[above]


def _pair(owner: Holder | Offered) -> tuple[str, str]:
    return owner.framework_id, owner.role


def _same_account(
    one: Offered, offers: dict[str, Offered], claims: dict[Holder, Resources]
) -> bool:
    """Return whether all `offers` and `claims` are charged to the same account as the offer `one`.

    An account is a framework, a role, and whether the resources are in the short-task share.
    """
    for offered in offers.values():
        if not one.is_charged_to(offered.framework_id, offered.role, offered.short):
            return False
    return all(one.is_charged_to(each.framework_id, each.role, each.short) for each in claims)


def require_fit(
    agent_id: str, amount: Resources, allocated: Mapping[Holder, Resources], max_overdraft: int = 0
) -> tuple[Resources, int]:
    """Return the allocated part of `amount`, and the CPU overcommitment in thousandths.

    Raises Conflict if the allocations exceed `amount` by more than `max_overdraft`.
    """
    used = total(allocated.values())
    overdrawn = used.scalars.get("cpus", 0) - amount.scalars.get("cpus", 0)
    if 0 < overdrawn <= max_overdraft:
        used = used - _cpus(overdrawn)
    if not amount.contains(used):
        name, wanted, available = amount.shortfalls(used)[0]
        raise Conflict(
            f"tasks on the agent use {wanted} {name}, it has {available}",
            agent=agent_id,
            field=f"agent_info.resources.{name}",
            value=available,
        )
    return used, max(0, overdrawn)


def _cpus(milli: int) -> Resources:
    return Resources({"cpus": milli}) if milli else EMPTY


def _add(amounts: dict[str, int], resources: Resources) -> None:
    for name, milli in resources.scalars.items():
        amounts[name] = amounts.get(name, 0) + milli


def _subtract(amounts: dict[str, int], resources: Resources) -> None:
    for name, milli in resources.scalars.items():
        left = amounts[name] - milli
        if left:
            amounts[name] = left
        else:
            del amounts[name]
