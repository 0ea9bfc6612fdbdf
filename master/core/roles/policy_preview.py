"""Describe what a change of role policies would do to running and waiting work."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

from master.allocator.engine import Engine, Forecast
from master.allocator.user_caps import jobs_in
from master.core.roles import needs, policies
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Framework, Task
from master.core.tasks import idle_gpus
from mesos_py.base.clock import Now
from mesos_py.base.human_units import counted
from mesos_py.base.local_hosts import agent_names
from mesos_py.model.task_states import is_terminal
from mesos_py.model.time_limits import limits_in, obeys_limits
from mesos_py.policy import DEFAULT_POLICY, RolePolicy, is_under
from mesos_py.policy_fields import differences
from mesos_py.resources.wording import scalars_in_words
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

# The most findings of one kind that are listed.
MAX_LISTED: Final = 10


def sees_policy(caller: Caller, role: str) -> bool:
    """Return whether a caller may read a role's policy, which changing it does not require."""
    return caller.may(Action.VIEW_ROLES, role) and caller.may(Action.GET_QUOTAS, role)


def describe(c: Cluster, changed: Mapping[str, RolePolicy], caller: Caller, now: Now) -> list[str]:
    """Return the old and new values of validated changes, followed by their effects."""
    if not all(sees_policy(caller, role) for role in changed):
        return ["the change is valid; you may not view the present policy or the change's effects"]
    old = {role: c.latest_policies.get(role, DEFAULT_POLICY) for role in changed}
    lines = [
        line
        for role, policy in changed.items()
        for line in differences(role, old[role], policy, "would change")
    ]
    if not lines:
        return ["nothing would change"]
    preview = _Preview(c, changed, caller, now)
    lines += preview.scheduling()
    lines += _listed(preview.dropped_needs())
    for role, policy in changed.items():
        lines += preview.of_role(role, old[role], policy)
    return lines


class _Preview:
    """The effects of new policies, as far as one caller may see them."""

    def __init__(
        self, c: Cluster, changed: Mapping[str, RolePolicy], caller: Caller, now: Now
    ) -> None:
        self._c, self._changed, self._caller, self._now = c, changed, caller, now
        self._policies = {**c.policies, **changed}
        self._disclosure = Disclosure(c, caller)

    # --- The next scheduling pass ----------------------------------------------------------------

    def scheduling(self) -> list[str]:
        """Compare a scheduling pass under the present policies with one under the new ones."""
        c, now_s = self._c, self._now.monotonic_s
        if not isinstance(c.allocator, Engine):
            return ["the master cannot tell what its allocator plug-in would preempt or hold back"]
        before = c.allocator.forecast({}, c.ledger, now_s)
        after = c.allocator.forecast(self._changed, c.ledger, now_s)
        preempted = _listed(self._preempted(before, after))
        return [
            *(preempted or ["no running task would be preempted now"]),
            *_listed(self._waiting(before, after)),
        ]

    def _preempted(self, before: Forecast, after: Forecast) -> Iterator[str]:
        for (framework_id, task_id), reason in after.victims.items():
            if (framework_id, task_id) in before.victims:
                continue
            framework = self._c.frameworks[framework_id]
            task = framework.tasks[task_id]
            if self._sees(framework, task):
                name = f"task {task.name or task_id!r} of {self._c.user_of(framework)}"
                yield f"{name} would be preempted {self._disclosure.text(reason)}"
            else:
                yield "a task that you may not view would be preempted"

    def _waiting(self, before: Forecast, after: Forecast) -> Iterator[str]:
        for wait, (placed, reason) in after.waits.items():
            was_placed, old_reason = before.waits.get(wait, (placed, reason))
            framework = self._c.frameworks[wait.contender.framework_id]
            if not self._disclosure.framework(framework.framework_id):
                continue
            name = f"{wait.need.name or framework.info.name!r} of {self._c.user_of(framework)}"
            if placed > was_placed:
                yield f"the waiting work {name} could start {counted(placed)}"
            elif placed < wait.count and (placed < was_placed or reason != old_reason):
                why = self._disclosure.text(reason) or "it waits for resources"
                yield f"the waiting work {name} would be held back: {why}"

    def dropped_needs(self) -> Iterator[str]:
        """Describe the work that a need limit or a time limit would keep from the allocator."""
        for framework in self._c.frameworks.values():
            if framework.needs.declared and self._disclosure.framework(framework.framework_id):
                known = set(framework.needs.reductions)
                for cut in needs.limited(framework, self._policies).reductions:
                    if cut not in known:
                        user = self._c.user_of(framework)
                        yield f"work of {user} could not start: {self._disclosure.text(cut)}"

    # --- Running work that the new policy would not allow ----------------------------------------

    def of_role(self, role: str, old: RolePolicy, new: RolePolicy) -> Iterator[str]:
        held = self._c.ledger.held_under(role)
        if raised := _above(new.guarantee, old.guarantee):
            yield (
                f"work in {role!r} could preempt other roles at any time to get "
                f"{scalars_in_words(raised)}, and what it does not use is kept free"
            )
        if new.limit != old.limit and (excess := _over_limit(held, new.limit)):
            yield (
                f"role {role!r} holds {scalars_in_words(excess)}, which is above the new limit; "
                "its tasks keep running, and work that needs more waits"
            )
        if (new.user_limit, new.user_jobs) != (old.user_limit, old.user_jobs):
            yield from _listed(self._users_above_caps(role, new))
        if new.max_time_limit_s != old.max_time_limit_s:
            yield from self._longer_tasks(role)
        if new.max_gpu_idle_s not in (None, old.max_gpu_idle_s):
            yield from _listed(self._idle_tasks(role))
        if added := new.agents - old.agents:
            yield from self._dedicated(role, added)

    def _users_above_caps(self, role: str, new: RolePolicy) -> Iterator[str]:
        c = self._c
        held: defaultdict[str, Counter[str]] = defaultdict(Counter)
        for framework, task in self._running():
            if is_under(task.role, role):
                held[c.user_of(framework)].update(task.resources.plain.scalars)
        jobs: Counter[str] = Counter()
        for framework in c.frameworks.values():
            if self._disclosure.framework(framework.framework_id):
                tenants = c.ledger.tenants_of(framework.framework_id)
                jobs[c.user_of(framework)] += len(jobs_in(tenants, role))
        outcome = "nothing is stopped, but the user's further work waits"
        for user in sorted(held):
            if excess := _over_limit(held[user], new.user_limit):
                amounts = scalars_in_words(excess)
                yield f"the tasks of {user} hold {amounts}, above the limit per user; {outcome}"
            elif new.user_jobs is not None and jobs[user] > new.user_jobs:
                count = counted(jobs[user], "job")
                yield f"user {user} runs {count}, above the cap per user; {outcome}"

    def _longer_tasks(self, role: str) -> Iterator[str]:
        def outlasts(task: Task) -> bool:
            limits = limits_in(self._policies, task.role)
            is_limited = obeys_limits(task.resources, is_service=bool(task.unit.service))
            run_s = self._now.wall_s - (task.launched_wall_s or self._now.wall_s)
            total_s = run_s + task.until_s - self._now.monotonic_s
            return is_limited and limits is not None and not limits.allows(total_s)

        if count := sum(is_under(t.role, role) and outlasts(t) for _, t in self._running()):
            yield f"the new maximum time limit does not shorten {counted(count)} already running"

    def _idle_tasks(self, role: str) -> Iterator[str]:
        c = self._c
        for agent in c.agents.values():
            idle_s = {each.name: each.idle_seconds for each in agent.devices}
            for task, names in idle_gpus.holders(c, agent):
                framework = c.frameworks[task.framework_id]
                limit_s = idle_gpus.limit_in(self._policies, task.role)
                is_idle = min(idle_s.get(n, 0) for n in names) >= idle_gpus.warning_s(limit_s)
                if is_idle and is_under(task.role, role) and self._sees(framework, task):
                    yield (
                        f"task {task.name or task.task_id!r} of {c.user_of(framework)} has idle "
                        "GPUs; it would be warned, and then stopped if other work waits for them"
                    )

    def _dedicated(self, role: str, added: frozenset[str]) -> Iterator[str]:
        c = self._c
        agent_ids = {
            agent_id
            for agent_id, agent in c.agents.items()
            if added.intersection((agent_id, *agent_names(agent.info.hostname)))
        }
        others = (task for _, task in self._running() if not is_under(task.role, role))
        if count := sum(task.agent_id in agent_ids for task in others):
            yield (
                f"other roles have {counted(count)} on the newly dedicated agents; running tasks "
                "stay, but those roles could start nothing more there"
            )
        if unknown := policies.unknown_agents(c, RolePolicy(agents=added)):
            yield f"no agent is known as {', '.join(unknown)} (it may register later)"

    def _running(self) -> Iterator[tuple[Framework, Task]]:
        """Yield the active tasks that the caller may view."""
        for framework in self._c.frameworks.values():
            for task in framework.tasks.values():
                if not is_terminal(task.state) and self._sees(framework, task):
                    yield framework, task

    def _sees(self, framework: Framework, task: Task) -> bool:
        return self._disclosure.framework(framework.framework_id) and self._caller.may(
            Action.VIEW_TASKS, framework.user_of(task)
        )


def _above(amounts: Mapping[str, int], others: Mapping[str, int]) -> dict[str, int]:
    return {name: milli for name, milli in amounts.items() if milli > others.get(name, 0)}


def _over_limit(held: Mapping[str, int], limit: Mapping[str, int]) -> dict[str, int]:
    return _above({name: held.get(name, 0) for name in limit}, limit)


def _listed(findings: Iterable[str]) -> list[str]:
    """Merge equal findings, such as those about the tasks of a sweep, and cut a long list."""
    counts = Counter(findings)
    lines = [text if n == 1 else f"{text} ({n} times)" for text, n in counts.items()]
    more = sum(list(counts.values())[MAX_LISTED:])
    return lines[:MAX_LISTED] + [f"and {more} more like these"] * bool(more)
