"""Describe the queue to one caller.

A caller sees in full the work that the ACLs let the caller view. Under a policy with
`public_queue`, an authenticated caller also sees a summary of all other work, and the calendar.
"""

from __future__ import annotations

import math
import re
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from master.allocator.quantities import add
from master.core import explain
from master.core.queue import absences
from master.core.queue.work import Work
from master.core.roles.blocking import Blocking
from master.core.state.calendar import times
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure, without_quoted
from master.core.state.records import Agent, Framework, Task
from master.core.state.windows import maintenance_times
from mesos_py.allocation import Queued, Tenant
from mesos_py.base.clock import Now
from mesos_py.model.messages import HIDDEN
from mesos_py.model.task_devices import devices_of
from mesos_py.model.time_limits import grace_after_limit_s
from mesos_py.resources.vector import MILLI
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import Caller
from mesos_py.v1.queue_pb2 import Blocked, Entry, Idle, Period, Queue

# A booking is shown once it has kept resources idle for this long.
LONG_IDLE_S: Final = 3600.0
# A task without a time limit is expected to run for as long again. That says nothing about a task
# that has just started, so shorter estimates are not shown.
_MIN_GUESS_S: Final = 3600.0
# Tasks that start together reach their limits moments apart, which is not worth showing.
_MIN_SPREAD_S: Final = 60.0
_MAX_AWAITED: Final = 20
# Some frameworks are named after their command lines, so other users see only a plain first word.
_PUBLIC_NAME: Final = re.compile(r"\w[\w./-]{0,99}(?=:? |\Z)")


class Listing:
    """A builder of one caller's GET_QUEUE response."""

    def __init__(self, c: Cluster, caller: Caller, now: Now) -> None:
        self._c, self._caller, self._now = c, caller, now
        self._is_public = caller.policy.authorizer.public_queue and caller.principal is not None
        self._disclosure = Disclosure(c, caller)
        self._offset_s = now.wall_s - now.monotonic_s
        self._free, self._total = Counter[str](), Counter[str]()

    def count(self, agent: Agent) -> None:
        """Add an agent to the free and total resources of the overview."""
        if not agent.why_inactive and self._c.ledger.has(agent.agent_id):
            self._free.update(self._c.ledger.unallocated(agent.agent_id).unreserved.scalars)
            self._total.update(self._c.capacity(agent).unreserved.scalars)

    def overview(self) -> Queue:
        """Return the response without its entries. Call `count` for each agent first."""
        c, free, total = self._c, self._free, self._total
        users: defaultdict[str, list[Framework]] = defaultdict(list)
        for framework in c.frameworks.values():
            if self._is_public or self._disclosure.framework(framework.framework_id):
                users[c.user_of(framework)].append(framework)
        sees_all = self._caller.may_all(Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS)
        return Queue(
            time=self._now.wall_s,
            free=amounts_of({name: free[name] for name in total}),
            total=amounts_of(total),
            shares={user: explain.dominant_share(c, own) for user, own in users.items()},
            calendar=sorted(self._calendar(), key=lambda each: each.start_time),
            restricted=not (self._is_public or sees_all),
            gaps=absences.gaps(c, self._now),
        )

    def entry(self, work: Work) -> Entry | None:
        """Describe some work, or return None if the caller may not see it."""
        is_open = self._may_view(work.unix_user, work.tasks[0] if work.tasks else None)
        if not (is_open or self._is_public):
            return None
        amounts = {name: milli * work.waiting for name, milli in work.size.items()}
        for task in work.tasks:
            add(amounts, task.resources.plain.scalars)
        ends_s = [_stop_s(task) + self._offset_s for task in work.tasks]
        if work.job is not None and work.job.ends_s and (work.waiting or not work.tasks):
            ends_s += work.job.ends_s
        first_s, end_s = min(ends_s, default=math.inf), max(ends_s, default=math.inf)
        entry = Entry(
            state=(state := work.state),
            run_state=work.run_state,
            number=work.job.number if work.job else None,
            user=work.user,
            name=work.name if is_open else _public_name(work.name, work.user),
            tasks=work.waiting + len(work.tasks),
            resources=amounts_of(amounts),
            service=work.is_service,
            end_time=end_s if end_s < math.inf else None,
            first_end_time=first_s if end_s - first_s >= _MIN_SPREAD_S else None,
            time_limit=work.limit_s,
            start_time=work.job.start_s if work.job and state == "deferred" else None,
            reason=(is_open and self._disclosure.text(work.detail)) or work.reason,
            framework_id=work.framework_id if is_open else None,
            job=work.job.job if work.job and is_open else None,
        )
        if work.queued is not None:
            self._add_forecast(entry, work.queued, is_open)
        if "gpus" in amounts:
            self._add_gpu_use(entry, work.tasks)
        return entry

    def may(self, action: Action) -> bool:
        return self._caller.may(action)

    def shows(self, action: Action) -> bool:
        """Return whether the caller sees what this permission or a public queue discloses."""
        return self._is_public or self._caller.may(action)

    def blocked(self, found: Blocking) -> Blocked | None:
        """Describe a long wait, or return None if the caller may see neither of its users."""
        user, holder = map(self._visible_user, (found.waiting, found.holding))
        if user is None and holder is None:
            return None
        shows_role = holder is not None and self._disclosure.role(found.role)
        return Blocked(
            user=user,
            since_time=found.since_wall_s,
            holder=holder,
            role=found.role if shows_role else None,
            resource=found.resource,
            held=found.held / MILLI,
            share=found.share / MILLI,
            user_limit=amounts_of(found.user_limit) if shows_role else None,
        )

    def _visible_user(self, framework: Framework) -> str | None:
        is_visible = self._is_public or self._may_view(effective_user(framework.info.user), None)
        return self._c.user_of(framework) if is_visible else None

    def _add_gpu_use(self, entry: Entry, tasks: Sequence[Task]) -> None:
        used: list[int] = []
        for task in tasks:
            if (agent := self._c.agents.get(task.agent_id)) is not None and agent.connected:
                names = devices_of(task.statuses)
                # The load of a GPU that is also used outside the cluster is not the task's.
                own = (d for d in agent.devices if d.name in names and not d.outside_users)
                used += (each.utilization for each in own if each.utilization is not None)
                if task.idle is not None:
                    entry.idle_gpus += task.resources.plain.scalars.get("gpus", 0) // MILLI
        if used:
            entry.gpu_utilization = sum(used) / len(used)

    def _may_view(self, framework_user: str, task: Task | None) -> bool:
        user = task.extras.user if task and task.extras else ""
        may = self._caller.may
        return may(Action.VIEW_FRAMEWORKS, framework_user) and may(
            Action.VIEW_TASKS, user or framework_user
        )

    def _add_forecast(self, entry: Entry, queued: Queued, is_open: bool) -> None:
        if reason := self._disclosure.text(queued.reason):
            entry.reason = reason if is_open else without_quoted(reason)
        ends_s = max((each.until_s for each in queued.waits_for), default=math.inf)
        is_guess = not queued.is_certain and ends_s == math.inf
        earliest_s = self._now.monotonic_s + _MIN_GUESS_S if is_guess else -math.inf
        if queued.start_s is not None and earliest_s <= queued.start_s < math.inf:
            entry.start_time = queued.start_s + self._offset_s
            entry.start_is_certain = queued.is_certain
        if queued.idle and self._now.monotonic_s - queued.idle_since_s >= LONG_IDLE_S:
            awaited = list(map(self._awaited, queued.waits_for[:_MAX_AWAITED]))
            if more := len(queued.waits_for) - len(awaited):
                awaited.append(f"{more} more")
            since_s = queued.idle_since_s + self._offset_s
            entry.idle.CopyFrom(
                Idle(resources=amounts_of(queued.idle), since_time=since_s, waits_for=awaited)
            )

    def _awaited(self, tenant: Tenant) -> str:
        framework = self._c.frameworks.get(tenant.framework_id)
        if framework is None or (task := framework.tasks.get(tenant.task_id)) is None:
            return "a task that has ended"
        user = self._c.user_of(framework)
        if self._may_view(effective_user(framework.info.user), task):
            return f"task {task.task_id!r} of {user}" + " (no time limit)" * (
                task.until_s == math.inf
            )
        return f"a task of {user if self._is_public else 'another user'}"

    def _calendar(self) -> Iterator[Period]:
        c, may, now_s = self._c, self._caller.may, self._now.wall_s
        for each in c.calendar:
            if each.end_s > now_s and (self._is_public or may(Action.VIEW_ROLES, each.role)):
                yield Period(
                    name=each.name,
                    role=each.role,
                    start_time=each.start_s,
                    end_time=each.end_s if each.end_s < math.inf else None,
                    hosts=sorted(each.where.hosts),
                    resources=amounts_of(times(each.bundle, each.count).scalars),
                )
        if not self.shows(Action.GET_MAINTENANCE_SCHEDULES):
            return
        hosts: defaultdict[tuple[float, float], set[str]] = defaultdict(set)
        for agent in c.agents.values():
            if agent.unavailability is not None:
                hosts[maintenance_times(agent.unavailability)].add(agent.host.hostname)
        for (start_s, end_s), names in hosts.items():
            if end_s > now_s:
                end = end_s if end_s < math.inf else None
                yield Period(start_time=start_s, end_time=end, hosts=sorted(names))


def title(entry: Entry) -> str:
    """Name an entry in a sentence."""
    name = f"{entry.number} ({entry.name})" if entry.HasField("number") else entry.name
    return f"{name} of {entry.user}"


def _stop_s(task: Task) -> float:
    return task.until_s - grace_after_limit_s(task.extras) if task.extras else math.inf


def _public_name(name: str, owner: str) -> str:
    # A job whose name another owner also uses is NAME@OWNER.
    name = name.removesuffix(f"@{owner}")
    return match[0] if (match := _PUBLIC_NAME.match(name)) else HIDDEN


def amounts_of(scalars: Mapping[str, int]) -> dict[str, float]:
    return {name: milli / MILLI for name, milli in scalars.items()}
