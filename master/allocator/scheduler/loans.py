"""Decide which paused units must stay paused, and limit the time that a unit spends paused.

The ledger does not say whose CPUs a task has borrowed. An agent's *debt* is the CPUs by which its
tasks would exceed it if all of them ran, and any of its paused units can cover that debt.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from master.allocator.scheduler.model import Model
from master.allocator.scheduler.units import Unit, cpus_of
from mesos_py.allocation import Tenant
from mesos_py.model.task_units import MAX_PAUSING_LIMIT_S

# A unit stops lending its CPUs to new work once it has been paused for more than MAX_PAUSED_PART of
# its lifetime and for longer than ALLOWANCE_S.
MAX_PAUSED_PART: Final = 0.2
ALLOWANCE_S: Final = 60.0


def is_within_bound(unit: Unit, time_s: float) -> bool:
    """Return whether a unit's total paused time is within its limit at `time_s`.

    `time_s` is the current time, or an earlier time in the unit's current pause.
    """
    return unit.paused_s(time_s) <= max(ALLOWANCE_S, MAX_PAUSED_PART * (time_s - unit.since_s))


def may_lend(unit: Unit, now_s: float) -> bool:
    """Return whether more work may start on a unit's CPUs."""
    is_pausable = all(task.can_pause and not task.unit.service for task in unit.tasks)
    return is_pausable and is_within_bound(unit, now_s)


def paused_part(unit: Unit, now_s: float) -> float:
    """Return the fraction of its lifetime that a unit has spent paused, if paused a minute more."""
    return (unit.paused_s(now_s) + ALLOWANCE_S) / (now_s - unit.since_s + ALLOWANCE_S)


def keep_paused(model: Model) -> list[Unit]:
    """Keep enough units paused in a new model to cover each agent's CPU debt.

    Returns all units that had paused tasks, including the units that can now resume.
    """
    lent, now_s = model.rules.holds.lent, model.now_s
    sites = [model.site(each) for each in lent if model.has_agent(each)]
    units = dict.fromkeys(u for site in sites for u in model.units.on(site.agent.agent_id))
    # Gangs, and the units whose leases end first, are the first to resume.
    order = sorted(
        (unit for unit in units if unit.is_paused),
        key=lambda unit: (len(unit.tasks), -unit.first.resumes_s, paused_part(unit, now_s)),
    )
    for site in sites:
        model.recall(site, lent[site.agent.agent_id])
    debts = {site.agent.agent_id: -site.spare["cpus"] for site in sites}
    past_bound = [unit for unit in order if not may_lend(unit, now_s)]
    spent = [unit for unit in reversed(past_bound) if _covers_old_debt(model, unit, debts)]
    others = sorted((unit for unit in order if unit not in spent), key=past_bound.__contains__)
    for unit in _without_relieved(model, enough(others, debts), spent):
        if any(model.site(task.agent_id).spare.get("cpus", 0) < 0 for task in unit.tasks):
            model.pause(unit, lends=may_lend(unit, now_s))
    for unit in (each for each in order if each not in model.paused):
        _keep_for_headroom(model, unit)
    for site in sites:
        # An agent is overdrawn if it has resumed a task whose CPUs are still in use.
        site.spare["cpus"] = max(0, site.spare["cpus"])
    return [unit for unit in units if unit.has_paused_tasks]


def _without_relieved(model: Model, others: list[Unit], spent: list[Unit]) -> list[Unit]:
    """Return `others` plus the `spent` units that must still stay paused.

    A spent unit may not lend to new work. It can resume if other units cover its debt and are able
    to stay paused for at least as long.
    """
    kept = [*others, *spent]
    for unit in spent:
        rest = [
            each
            for each in kept
            if each is not unit
            and (may_lend(each, model.now_s) or each.first.resumes_s >= unit.first.resumes_s)
        ]
        spares = {
            task.agent_id: model.site(task.agent_id).spare.get("cpus", 0) for task in unit.tasks
        }
        if all(m + sum(cpus_of(each.on(a)) for each in rest) >= 0 for a, m in spares.items()):
            kept.remove(unit)
    return kept


def _covers_old_debt(model: Model, unit: Unit, debts: dict[str, int]) -> bool:
    """Assign to a unit the debt of the work that started before the unit hit its pause limit.

    Work that started later, or outlasts the unit's lease, has borrowed from other units. Returns
    whether the unit must stay paused.
    """
    since_s, is_needed = unit.first.paused_since_s or 0.0, False

    def is_later(other: Tenant) -> bool:
        if unit.first.resumes_s < other.until_s <= other.since_s + MAX_PAUSING_LIMIT_S:
            return True
        return other.since_s >= since_s and not is_within_bound(unit, other.since_s)

    for task in unit.tasks:
        later = cpus_of(filter(is_later, model.units.tasks_on(task.agent_id)))
        if (owed := min(cpus_of([task]), debts.get(task.agent_id, 0) - later)) > 0:
            debts[task.agent_id] -= owed
            is_needed = True
    return is_needed


def _keep_for_headroom(model: Model, unit: Unit) -> None:
    """Keep a unit paused if resuming it would leave too few free CPUs for the guarantees."""
    first, lacking = unit.first, model.rules.quota.deficit().get("cpus", 0)
    if lacking:
        # For work that ends soon, the idle CPUs of the other paused units will do as headroom.
        paused = [task for each in model.paused for task in each.tasks]
        borrowed = sum(model.site(each).borrowed for each in {task.agent_id for task in paused})
        lacking -= max(0, cpus_of(paused) - borrowed)
    for site in (model.site(task.agent_id) for task in unit.tasks) if lacking > 0 else ():
        borrowers = (
            task
            for task in model.units.tasks_on(site.agent.agent_id)
            if (first.paused_since_s or 0.0) <= task.since_s and task.until_s <= first.resumes_s
        )
        if (owed := min(lacking, cpus_of(borrowers) - site.borrowed)) > 0:
            model.pause(unit, lends=may_lend(unit, model.now_s))
            model.borrow(site, min(owed, site.loan))
            return


def enough(units: Sequence[Unit], debts: dict[str, int]) -> list[Unit]:
    """Return the first units whose CPUs cover each agent's debt, without redundant units."""

    def pay(unit: Unit, sign: int) -> None:
        for task in unit.tasks:
            debts[task.agent_id] = debts.get(task.agent_id, 0) - sign * cpus_of([task])

    def is_needed(unit: Unit) -> bool:
        return any(debts.get(task.agent_id, 0) > 0 for task in unit.tasks)

    picked: dict[Unit, None] = {}
    for unit in filter(is_needed, units):
        picked[unit] = None
        pay(unit, 1)
    for unit in reversed(list(picked)):
        pay(unit, -1)
        if is_needed(unit):
            pay(unit, 1)
        else:
            del picked[unit]
    return list(picked)
