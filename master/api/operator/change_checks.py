"""CHECK_CHANGE: the dry runs of a kill, a teardown, an extension and a gone agent."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping
from datetime import UTC, datetime

from master.api.operator.changes import Changes
from master.api.operator.lookups import find_framework
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.core.agents.draining import require_record
from master.core.state.records import Framework, Task
from master.core.tasks import extensions
from master.jobs.host import JobHost
from mesos_py.base.clock import Now
from mesos_py.base.human_units import counted, listed, span
from mesos_py.base.local_hosts import agent_name
from mesos_py.errors import InvalidValue, shortened
from mesos_py.model.run_tasks import EFFECTS_PATH
from mesos_py.model.task_states import is_terminal
from mesos_py.model.time_limits import grace_after_limit_s, limit_of
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1.queue_pb2 import Extensions


class ChangeChecks:
    """The handler of CHECK_CHANGE. It refuses what the change itself would refuse."""

    def __init__(self, shell: Shell, changes: Changes) -> None:
        self._shell, self._changes = shell, changes
        self.jobs: JobHost | None = None

    async def check(self, call: op.Call, caller: Caller) -> op.Response:
        wanted = call.check_change
        given = [field.name for field, _ in wanted.ListFields()]
        if given == ["kill_task"]:
            lines = await self._kill(wanted.kill_task, caller)
        elif given == ["teardown"]:
            lines = await self._teardown(wanted.teardown, caller)
        elif given == ["extend_tasks"]:
            lines = self._extension(wanted.extend_tasks, caller)
        elif given == ["mark_agent_gone"]:
            lines = await self._gone(wanted.mark_agent_gone.agent_id.value, caller)
        else:
            reason = "must have exactly one field"
            raise InvalidValue("check_change", ", ".join(given), reason)
        return op.Response(
            type=op.Response.CHECK_CHANGE, check_change=op.Response.CheckChange(lines=lines)
        )

    async def _kill(self, wanted: op.Call.KillTask, caller: Caller) -> list[str]:
        c, task = self._shell.core.cluster, self._changes.task_to_kill(wanted, caller)
        agent, framework = c.agents.get(task.agent_id), find_framework(c, task.framework_id)
        what = f"task {shortened(task.name or task.task_id)!r}"
        if agent is None or not agent.connected:
            first = f"this could stop {what} only once contact with its agent returns"
        else:
            first = f"this would stop {what} on {agent_name(agent.host.hostname)}"
            if task.launched_wall_s:
                age = span(self._shell.now().wall_s - task.launched_wall_s)
                first += f", which started {age} ago"
        unknown = f"its framework, {shortened(framework.info.name)!r}, may start it again"
        return [first, *(await self._ask_jobs(framework, caller, task=task.task_id) or [unknown])]

    async def _teardown(self, wanted: op.Call.Teardown, caller: Caller) -> list[str]:
        framework = self._changes.framework_to_remove(wanted, caller)
        live = sum(not is_terminal(each.state) for each in framework.tasks.values())
        tasks = counted(live + len(framework.unreachable_tasks), "task")
        first = f"this would remove framework {shortened(framework.info.name)!r} and kill {tasks}"
        final = "the framework could not subscribe with its ID again"
        return [first, *(await self._ask_jobs(framework, caller) or [final])]

    async def _gone(self, agent_id: str, caller: Caller) -> list[str]:
        caller.require(Action.MARK_AGENTS_GONE)
        c = self._shell.core.cluster
        name, agent = agent_name(require_record(c, agent_id).info.hostname), c.agents.get(agent_id)
        lines = [f"agent {name} could never register again, and would kill its tasks if it returns"]
        keys = {*(agent.tasks if agent else ()), *c.unreachable_on.get(agent_id, ())}
        lost = Counter(framework_id for framework_id, _ in keys)
        others = [
            e
            for key, e in c.frameworks.items()
            if lost[key] and not JOB_FRAMEWORK_ID.fullmatch(key)
        ]
        if visible := Visibility(caller).frameworks(others):
            named = [
                f"{shortened(e.info.name)!r} ({counted(lost[e.framework_id])})" for e in visible
            ]
            lines.append(f"these frameworks would lose tasks: {listed(named)}")
        if self.jobs and self.jobs.is_started:
            reply = await self.jobs.request(caller, "GET", EFFECTS_PATH, {"agent": agent_id})
            lines += reply["effects"]
        return lines

    async def _ask_jobs(self, framework: Framework, caller: Caller, **query: str) -> list[str]:
        """Ask the job scheduler what follows, if the framework is one of its own."""
        if not (
            self.jobs
            and self.jobs.is_started
            and JOB_FRAMEWORK_ID.fullmatch(framework.framework_id)
        ):
            return []
        query["framework"] = framework.framework_id
        return list((await self.jobs.request(caller, "GET", EFFECTS_PATH, query))["effects"])

    def _extension(self, request: Extensions, caller: Caller) -> list[str]:
        wanted, now = self._changes.limits_to_set(request, caller), self._shell.now()
        extensions.check(self._shell.core.cluster, wanted, now, force=request.force)
        added = {
            task: limit_s - limit_of(task.extras) for task, limit_s in wanted.items() if task.extras
        }
        amount = span(round(max(added.values())))
        return [
            f"this would add {amount} to the time limit of {counted(len(wanted), 'running task')}",
            f"the time left would be {time_left(wanted, now, added)}",
            "tasks that start later would get the original limit",
        ]


def time_left(tasks: Collection[Task], now: Now, added: Mapping[Task, float]) -> str:
    """Say when tasks reach their time limits, as in "3 h, until 2030-01-31 14:00 UTC"."""
    left = [
        task.until_s - grace_after_limit_s(task.extras) + added.get(task, 0) - now.monotonic_s
        for task in tasks
        if task.extras is not None
    ]
    # Whole minutes keep a repeated dry run from changing every second.
    spans = [span(each if each < 600 else each // 60 * 60) for each in (min(left), max(left))]
    end = datetime.fromtimestamp(now.wall_s + max(left), UTC)
    return f"{' to '.join(dict.fromkeys(spans))}, until {end:%Y-%m-%d %H:%M} UTC"
