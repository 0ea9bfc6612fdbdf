"""Read-only operator calls for history, usage, operations and explanations."""

from __future__ import annotations

from functools import partial

from master.api.operator import connectivity, inspection, lookups, past_usage
from master.api.operator.agent_client import UsageRelay
from master.api.operator.explain import explain_framework, explain_role, explain_task, hide_others
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.core.offers.operation_status import resources_of
from master.history.reader import HistoryReader, Totals
from mesos_py.base.time_slicing import SLICE_S, sliced
from mesos_py.errors import NotFound
from mesos_py.model.operation_listing import with_statuses
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.telemetry import logs
from mesos_py.v1 import operator_pb2 as op

log = logs.get("master.operator")


class Queries:
    """The calls that report on the cluster's work. Each omits what its caller may not see."""

    def __init__(self, shell: Shell, usage: UsageRelay, history: HistoryReader) -> None:
        self._shell = shell
        self._usage = usage
        self._history = history

    async def get_task_history(self, call: op.Call, caller: Caller) -> op.Response:
        found = await self._history.tasks(call.get_task_history, caller)
        return op.Response(type=op.Response.GET_TASK_HISTORY, get_task_history=found)

    async def get_usage_report(self, call: op.Call, caller: Caller) -> op.Response:
        report = await self._history.usage(call.get_usage_report, caller, self._measure_gpus)
        c, by = self._shell.core.cluster, call.get_usage_report.by
        past_usage.add_to_report(c, report, by, Visibility(caller))
        return op.Response(type=op.Response.GET_USAGE_REPORT, get_usage_report=report)

    async def _measure_gpus(self) -> Totals:
        """Ask the agents how busy the GPUs of their running tasks have been."""
        known = self._shell.core.cluster.agents.values()
        agents = [agent for agent in known if any(each.assigned for each in agent.devices)]
        return await self._usage.task_totals(agents) if agents else {}

    def get_operations(self, caller: Caller) -> op.Response:
        c, view = self._shell.core.cluster, Visibility(caller)
        found = op.Response.GetOperations(
            operations=with_statuses(
                each.message
                for agent in c.agents.values()
                for each in agent.operations.values()
                if all(map(view.resource, resources_of(each.message.info)))
                and (not (owner := each.message.framework_id.value) or view.framework_id(c, owner))
            )
        )
        return op.Response(type=op.Response.GET_OPERATIONS, get_operations=found)

    async def get_usage(self, call: op.Call, caller: Caller) -> op.Response:
        response = await self._usage.usage(self._shell.core.cluster, call.get_usage, caller)
        return op.Response(type=op.Response.GET_USAGE, get_usage=response)

    async def check_connectivity(self) -> op.Response:
        report = await connectivity.check(self._shell.core.cluster, self._usage.channels)
        return op.Response(type=op.Response.CHECK_CONNECTIVITY, check_connectivity=report)

    async def inspect_hosts(self, caller: Caller) -> op.Response:
        policy, principal = caller.policy.authorizer, caller.principal
        # The accounts reveal the security policy, which only administrators may read.
        visible = policy if principal is not None and policy.is_administrator(principal) else None
        report = await inspection.inspect(self._shell.core.cluster, self._usage.channels, visible)
        return op.Response(type=op.Response.INSPECT_HOSTS, inspect_hosts=report)

    async def explain(self, call: op.Call, caller: Caller) -> op.Response:
        c, now, view = self._shell.core.cluster, self._shell.now(), Visibility(caller)
        response = op.Response.Explain()
        framework_id, task_id = call.explain.framework_id.value, call.explain.task_id.value
        if framework_id and not view.framework_id(c, framework_id):
            raise NotFound("framework", framework_id)
        if task_id:
            framework, task = lookups.find_waiting(c, framework_id, task_id, caller)
            if not (view.framework(framework.info) if task is None else view.task(framework, task)):
                raise NotFound("task", task_id)
            if task is None:
                response.frameworks.append(explain_framework(c, framework, now, caller))
            else:
                response.frameworks.append(explain_task(c, framework, task, now, caller))
        elif call.explain.role:
            caller.require(Action.VIEW_ROLES, call.explain.role)
            response.roles.append(explain_role(c, call.explain.role, now, caller))
        elif framework_id:
            framework = lookups.find_framework(c, framework_id)
            response.frameworks.append(explain_framework(c, framework, now, caller))
        else:
            # Each answer simulates an allocation cycle, so let other work run in between.
            one = partial(explain_framework, c, now=now, caller=caller)
            response.frameworks.extend(
                await sliced(one, view.frameworks(c.frameworks.values()), SLICE_S)
            )
        hide_others(response, c, view)
        log.debug("explained", frameworks=len(response.frameworks), at=now.wall_s)
        return op.Response(type=op.Response.EXPLAIN, explain=response)
