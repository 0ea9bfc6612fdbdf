"""Enforce the caps that a role sets on each of its users: `user_limit` and `user_jobs`.

Suppose that role `lab` sets `user_jobs = 2`. A user with one task in `lab/a` and a gang in `lab/b`
has then reached the cap, and can start only services. If `lab/b` sets its own `user_jobs`, that cap
applies in `lab/b` instead, and counts only the jobs under `lab/b`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace

from master.allocator.needs import allocated
from master.allocator.quantities import ESSENTIAL, Quantities, add, covers, subtract
from master.allocator.roles import Contender, Roster
from master.allocator.rules import Reason, Rule
from mesos_py.allocation import ClusterView, Need, Tenant
from mesos_py.model.messages import Message, role_name
from mesos_py.model.task_units import UnitLabels
from mesos_py.policy import RolePolicy, ancestors, is_under
from mesos_py.resources import Resources
from mesos_py.resources.wording import amount_in_words


def job_cap(policies: Mapping[str, RolePolicy], role: str) -> tuple[str, int] | None:
    """Return the nearest role at or above `role` that sets `user_jobs`, and the value."""
    for name in ancestors(role):
        if name in policies and (most := policies[name].user_jobs) is not None:
            return name, most
    return None


def job_cap_reason(role: str, most: int) -> Message:
    jobs = "job" if most == 1 else "jobs"
    return role_name(role) + f" limits each user to {most} running {jobs}"


def describe_cap(reason: Reason) -> Message:
    """Put the reason of a per-user cap into words."""
    if reason.rule is Rule.USER_JOBS:
        return job_cap_reason(reason.role, reason.limit)
    name = reason.resource
    text = role_name(reason.role) + f" limits each user to {amount_in_words(name, reason.limit)}"
    if not reason.wanted:
        return text
    return f"it can never start: it needs {amount_in_words(name, reason.wanted[name])}, and " + text


def need_of_task(contender: Contender, need_name: str, resources: Resources) -> Need:
    """Describe a task of a transaction. Unless its `Need` says otherwise, it is a batch job."""
    named = (need for need in reversed(contender.needs) if need.name == need_name)
    return replace(next(named, Need(contender.role, resources)), resources=resources.plain)


def job_of(framework_id: str, task_id: str, unit: UnitLabels) -> Hashable:
    """Return a key that identifies a batch task, and is equal for the members of a gang."""
    return framework_id, unit.gang, "" if unit.gang else task_id


def jobs_in(tasks: Iterable[Tenant], role: str) -> set[Hashable]:
    """Return the keys of the batch jobs that run in a role and its subroles."""
    batch = (task for task in tasks if not task.unit.service and is_under(task.role, role))
    return {job_of(task.framework_id, task.task_id, task.unit) for task in batch}


@dataclass(slots=True)
class _Usage:
    """One user's usage under one role. `gangs` counts members by framework ID and `Need` name."""

    held: dict[str, int] = field(default_factory=dict)
    jobs: int = 0
    gangs: Counter[tuple[str, str]] = field(default_factory=Counter)


class UserCaps:
    """The usage of capped users during one allocation cycle, transaction or scheduling pass.

    Usage is read from the view on first use. It includes outstanding offers if `with_offers`.
    """

    def __init__(self, roster: Roster, view: ClusterView, *, with_offers: bool = False) -> None:
        self._roster = roster
        self._policies = roster.user_caps
        self._view = view
        self._with_offers = with_offers
        self._usages: dict[tuple[str, str], _Usage] = {}

    def fitting(self, contender: Contender, need: Need, count: int) -> tuple[int, Reason | None]:
        """Return how many of `count` tasks the caps allow, and the reason if that is not all.

        A gang is allowed entirely or not at all.
        """
        if not self._policies:
            return count, None
        size, together, why = need.resources.scalars, count if need.gang else 1, None
        role, left = self._resources_left(contender)
        for name in (each for each in left if each in size):
            if left[name] < count * size[name]:
                count, why = left[name] // size[name], self._limit_reason(role, name)
                if (wanted := together * size[name]) > self._policies[role].user_limit[name]:
                    why.wanted = {name: wanted}
                    return 0, why
        if cap := job_cap(self._policies, contender.role):
            usage = self._usage(cap[0], contender.user)
            jobs_left = max(0, cap[1] - usage.jobs)
            if jobs_left < _new_jobs(usage, contender, need, count):
                count, why = jobs_left, Reason(Rule.USER_JOBS, role=cap[0], limit=cap[1])
        return count if count >= together else 0, why

    def lacking(self, contender: Contender, need: Need, count: int) -> set[str]:
        """Return the resources that the user must free for `count` tasks, if that can suffice."""
        role, left = self._resources_left(contender)
        wanted = {name: count * m for name, m in need.resources.scalars.items() if name in left}
        if wanted and not covers(self._policies[role].user_limit, wanted):
            return set()
        return set(subtract(wanted, left))

    def stop(self, contender: Contender, tasks: Sequence[Tenant], *, is_job: bool) -> None:
        """Count a task or gang of the contender's user and role as ended."""
        for usage in self._usages_of(contender):
            usage.jobs -= is_job
            for task in tasks:
                add(usage.held, task.resources.scalars, -1)

    def take(self, contender: Contender, need: Need, count: int) -> int:
        """Count as many of `count` tasks as started as the caps allow, and return their number."""
        count, _ = self.fitting(contender, need, count)
        self.start(contender, need, count)
        return count

    def start(self, contender: Contender, need: Need, count: int) -> None:
        """Count tasks as started."""
        for usage in self._usages_of(contender) if count else ():
            add(usage.held, need.resources.scalars, count)
            usage.jobs += _new_jobs(usage, contender, need, count)
            if need.gang:
                usage.gangs[contender.framework_id, need.name] += count

    def charge(self, pair: tuple[str, str], amounts: Quantities, sign: int = 1) -> None:
        """Count resources as held without counting a job, or release them if `sign` is -1."""
        contender = self._roster.contender(*pair)
        for usage in self._usages_of(contender) if contender else ():
            add(usage.held, amounts, sign)

    def _resources_left(self, contender: Contender) -> tuple[str, dict[str, int]]:
        """Return the role whose `user_limit` applies, and the user's unused part of that limit."""
        for role in ancestors(contender.role):
            if role in self._policies and (limit := self._policies[role].user_limit):
                held = self._usage(role, contender.user).held
                return role, {name: max(0, m - held.get(name, 0)) for name, m in limit.items()}
        return "", {}

    def offerable(self, contender: Contender) -> dict[str, int]:
        """Return the most that a framework may be offered. Uncapped resources are omitted."""
        if self.why_exhausted(contender):
            return dict.fromkeys(ESSENTIAL, 0)
        return self._resources_left(contender)[1]

    def why_exhausted(self, contender: Contender) -> Reason | None:
        """Return the cap that keeps a framework from starting any task, if there is one."""
        if cap := job_cap(self._policies, contender.role):
            usage = self._usage(cap[0], contender.user)
            is_batch = all(_new_jobs(usage, contender, need, 1) for need in contender.needs)
            if usage.jobs >= cap[1] and is_batch:
                return Reason(Rule.USER_JOBS, role=cap[0], limit=cap[1])
        return self.why_less(contender, dict.fromkeys(ESSENTIAL, 1))

    def why_less(self, contender: Contender, amounts: Quantities) -> Reason | None:
        """Return the `user_limit` that `amounts` would exceed, if there is one."""
        role, left = self._resources_left(contender)
        return next(
            (self._limit_reason(role, n) for n in left if left[n] < amounts.get(n, 0)), None
        )

    def _limit_reason(self, role: str, name: str) -> Reason:
        limit = self._policies[role].user_limit[name]
        return Reason(Rule.USER_LIMIT, role=role, resource=name, limit=limit)

    def _usages_of(self, contender: Contender) -> list[_Usage]:
        roles = ancestors(contender.role) if self._policies else ()
        return [self._usage(role, contender.user) for role in roles if role in self._policies]

    def _usage(self, role: str, user: str) -> _Usage:
        if (role, user) not in self._usages:
            usage = self._usages[role, user] = _Usage()
            for row in self._roster.rows():
                if (row.user or row.framework_id) == user:
                    with suppress(Exception):  # The allocation cycle reports unreadable records.
                        self._read(usage, role, row.framework_id, row.roles)
        return self._usages[role, user]

    def _read(self, usage: _Usage, top: str, framework_id: str, roles: Iterable[str]) -> None:
        view = self._view
        tasks = view.tenants_of(framework_id)
        usage.jobs += len(jobs_in(tasks, top))
        usage.gangs.update((framework_id, task.unit.need) for task in tasks if task.unit.gang)
        # Include the roles of the tasks, or a framework could evade the cap by changing its role.
        for role in {*roles, *(task.role for task in tasks)}:
            if is_under(role, top):
                pair = framework_id, role
                add(usage.held, view.held(*pair) if self._with_offers else allocated(view, *pair))


def _new_jobs(usage: _Usage, contender: Contender, need: Need, count: int) -> int:
    """Return how many jobs `count` more tasks add. Completing a running gang adds none."""
    if need.service:
        return 0
    if need.gang:
        return 0 if usage.gangs[contender.framework_id, need.name] % need.count else 1
    return count
