"""Decide which paused tasks must stay paused, and limit the time that a task spends paused.

The master does not record whose CPUs a task has borrowed. Instead, each agent has a *debt*: the
number of CPUs by which the agent would be overcommitted if all its tasks ran. Any paused task on
the agent can cover the debt by staying paused.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from master.allocator.scheduler.model import Model
from master.allocator.scheduler.units import Unit, cpus_of
from mesos_py.allocation import Tenant
from mesos_py.model.task_units import MAX_PAUSING_LIMIT_S

# A task or gang stops lending its CPUs to new work once its total paused time exceeds both
# ALLOWANCE_S and the fraction MAX_PAUSED_PART of its lifetime.
MAX_PAUSED_PART: Final = 0.2
ALLOWANCE_S: Final = 60.0


def is_within_bound(unit: Unit, time_s: float) -> bool:
    """Return whether the total paused time of a task or gang is within the limit at `time_s`.

    `time_s` is the current time, or an earlier time during the current pause.
    """
    return unit.paused_s(time_s) <= max(ALLOWANCE_S, MAX_PAUSED_PART * (time_s - unit.since_s))


def may_lend(unit: Unit, now_s: float) -> bool:
    """Return whether a task or gang may be paused, or stay paused, to lend CPUs to new work."""
    is_pausable = all(task.can_pause and not task.unit.service for task in unit.tasks)
    return is_pausable and is_within_bound(unit, now_s)


def paused_part(unit: Unit, now_s: float) -> float:
    """Return the fraction of its lifetime that `unit` will have spent paused in another minute."""
    return (unit.paused_s(now_s) + ALLOWANCE_S) / (now_s - unit.since_s + ALLOWANCE_S)


def keep_paused(model: Model) -> list[Unit]:
    """Keep enough tasks paused in a new `Model` that no agent's CPUs are overcommitted.

    Returns every `Unit` that had paused tasks, including those that can now resume.
    """
    lent, now_s = model.rules.holds.lent, model.now_s
    sites = [model.site(each) for each in lent if model.has_agent(each)]
    units = dict.fromkeys(u for site in sites for u in model.units.on(site.agent.agent_id))
    # Entries early in this order stay paused. Gangs, and tasks whose pause expires soonest, sort
    # last so that they resume first.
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
        # Spare CPUs can still be negative if the agent resumed a task while its CPUs were lent out.
        site.spare["cpus"] = max(0, site.spare["cpus"])
    return [unit for unit in units if unit.has_paused_tasks]


def _without_relieved(model: Model, others: list[Unit], spent: list[Unit]) -> list[Unit]:
    """Return the tasks and gangs to keep paused: all of `others`, and part of `spent`.

    The members of `spent` may no longer lend CPUs to new work, so they should resume. A member is
    dropped if other paused tasks can supply the borrowed CPUs for at least as long.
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
    """Return whether `unit` must stay paused although it has reached its limit on paused time.

    It must if its CPUs are used by tasks that started before the limit was reached. Those CPUs are
    then deducted from `debts`, the borrowed CPUs by agent. A task that started later, or that
    outlasts this pause, is assumed to use the CPUs of other paused tasks.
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
    """Keep a task or gang paused if resuming would leave too few free CPUs for role guarantees."""
    first, lacking = unit.first, model.rules.quota.deficit().get("cpus", 0)
    if lacking:
        # Count the idle CPUs of other paused tasks as free. That is safe here, because the short
        # tasks that cause the shortage will end soon.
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
    """Choose, in order, just enough of `units` to cover each agent's borrowed CPUs in `debts`."""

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
