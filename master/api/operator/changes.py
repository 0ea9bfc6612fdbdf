"""Operator calls that end frameworks, control tasks, or change reservations and volumes."""

from __future__ import annotations

import asyncio
from typing import Final

from master.api.operator import lookups, permissions
from master.api.operator.visibility import Visibility, roles_of
from master.api.runtime.shell import Shell
from master.core.agents import devices
from master.core.offers.operation_status import resources_of
from master.core.state.records import Framework, Task
from master.core.tasks import extensions, kills
from mesos_py.errors import Conflict, Forbidden, InvalidValue, NotFound
from mesos_py.model.stopping import check_kill_policy, signal_name
from mesos_py.model.task_states import is_terminal, short_name
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, concealed
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.queue_pb2 import Extension, Extensions

# How often and for how long to look for the agents' confirmations of a change.
_CONFIRM_POLL_S: Final = 0.05
_CONFIRM_POLLS: Final = 60
_ON_VOLUMES: Final = frozenset(
    {pb.Offer.Operation.DESTROY, pb.Offer.Operation.GROW_VOLUME, pb.Offer.Operation.SHRINK_VOLUME}
)


class Changes:
    """The operator calls that take effect immediately, without waiting for a registry write.

    The required permissions depend on cluster state, such as a task's owner. They are therefore
    checked while handling the call, instead of in `call_table`.
    """

    def __init__(self, shell: Shell) -> None:
        self._shell = shell

    def teardown(self, call: op.Call, caller: Caller) -> op.Response:
        framework = self.framework_to_remove(call.teardown, caller)
        self._shell.core.teardown(framework.framework_id, self._shell.now())
        return op.Response(type=op.Response.DONE)

    def framework_to_remove(self, wanted: op.Call.Teardown, caller: Caller) -> Framework:
        """Validate a teardown."""
        framework_id = wanted.framework_id.value
        is_visible = Visibility(caller).framework_id(self._shell.core.cluster, framework_id)
        with concealed(is_visible, NotFound("framework", framework_id)):
            return self._shell.core.removable(framework_id, caller)

    def kill_task(self, call: op.Call, caller: Caller) -> op.Response:
        wanted = call.kill_task
        policy = wanted.kill_policy if wanted.HasField("kill_policy") else None
        self._shell.core.kill_task(self.task_to_kill(wanted, caller), policy, self._shell.now())
        return op.Response(type=op.Response.DONE)

    def task_to_kill(self, wanted: op.Call.KillTask, caller: Caller) -> Task:
        """Validate a kill."""
        task = self._live_task(wanted, caller)
        if wanted.HasField("kill_policy"):
            check_kill_policy(wanted.kill_policy)
        return task

    def signal_task(self, call: op.Call, caller: Caller) -> op.Response:
        task = self._live_task(call.signal_task, caller)
        name = signal_name("signal", call.signal_task.signal)
        kills.send_signal(self._shell.core.cluster, task, name)
        return op.Response(type=op.Response.DONE)

    async def extend_tasks(self, call: op.Call, caller: Caller) -> op.Response:
        """Extend time limits, and wait until the agents have stored the new limits."""
        c, request = self._shell.core.cluster, call.extend_tasks
        wanted = self.limits_to_set(request, caller)
        extensions.request(c, wanted, self._shell.now(), force=request.force)
        self._shell.rearm()
        for _ in range(_CONFIRM_POLLS):
            await asyncio.sleep(_CONFIRM_POLL_S)
            missing = [task.task_id for task in wanted if task.extended_s < wanted[task]]
            if not missing:
                return op.Response(type=op.Response.DONE)
        # The service audits only calls that succeed, but this call may have taken effect.
        caller.record("extend_tasks", request=permissions.arguments(call), unconfirmed=len(missing))
        raise Conflict(
            f"the extension of {len(missing)} of {len(wanted)} tasks, such as {missing[0]!r}, "
            "was not confirmed by the agent; `mesos-py queue` shows the time left"
        )

    def limits_to_set(self, request: Extensions, caller: Caller) -> dict[Task, float]:
        """Authorize an extension, and return the new limit of each task that it covers."""
        if not request.tasks:
            raise InvalidValue("tasks", [], "must not be empty")
        named = {self._live_task(each, caller): each.limit_seconds for each in request.tasks}
        wanted = extensions.with_gangs(self._shell.core.cluster, named)
        for task in wanted if request.force else ():
            caller.require(Action.UPDATE_QUOTAS, task.role)
        return wanted

    async def hold_device(self, call: op.Call, caller: Caller) -> op.Response:
        """Withhold or return a device, and wait until its agent has stored the change."""
        is_held = call.type == op.Call.DEACTIVATE_DEVICE
        hold = call.deactivate_device if is_held else call.reactivate_device
        agent = devices.send_hold(self._shell.core.cluster, hold, is_held=is_held)
        before = agent.devices
        self._shell.rearm()
        for _ in range(_CONFIRM_POLLS):
            await asyncio.sleep(_CONFIRM_POLL_S)
            causes = [each.cause for each in agent.devices if each.name == hold.device]
            if agent.devices is not before and is_held == ("operator" in causes):
                return op.Response(type=op.Response.DONE)
        name = op.Call.Type.Name(call.type).lower()
        caller.record(name, request=permissions.arguments(call), unconfirmed=1)
        raise Conflict("the agent did not confirm the change; `mesos-py agents` shows its devices")

    def _live_task(
        self, wanted: op.Call.KillTask | op.Call.SignalTask | Extension, caller: Caller
    ) -> Task:
        """Find a non-terminal task that the caller is allowed to kill."""
        c = self._shell.core.cluster
        with lookups.named_task(c, wanted.framework_id.value, wanted.task_id.value, caller) as task:
            owner = lookups.find_framework(c, task.framework_id).info.principal
            caller.require(Action.TEARDOWN_FRAMEWORKS, owner)
        if is_terminal(task.state):
            state = short_name(task.state)
            raise Conflict(f"task {task.task_id!r} has already ended: {state}", state=state)
        return task

    def reserve_resources(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.reserve_resources
        operation = pb.Offer.Operation(type=pb.Offer.Operation.RESERVE)
        operation.reserve.resources.extend(request.resources)
        operation.reserve.source.extend(request.source)
        return self._operate(request.agent_id.value, operation, caller)

    def unreserve_resources(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.unreserve_resources
        operation = pb.Offer.Operation(type=pb.Offer.Operation.UNRESERVE)
        operation.unreserve.resources.extend(request.resources)
        return self._operate(request.agent_id.value, operation, caller)

    def create_volumes(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.create_volumes
        operation = pb.Offer.Operation(type=pb.Offer.Operation.CREATE)
        operation.create.volumes.extend(request.volumes)
        return self._operate(request.agent_id.value, operation, caller)

    def destroy_volumes(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.destroy_volumes
        operation = pb.Offer.Operation(type=pb.Offer.Operation.DESTROY)
        operation.destroy.volumes.extend(request.volumes)
        return self._operate(request.agent_id.value, operation, caller)

    def grow_volume(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.grow_volume
        operation = pb.Offer.Operation(type=pb.Offer.Operation.GROW_VOLUME)
        operation.grow_volume.volume.CopyFrom(request.volume)
        operation.grow_volume.addition.CopyFrom(request.addition)
        return self._operate(request.agent_id.value, operation, caller)

    def shrink_volume(self, call: op.Call, caller: Caller) -> op.Response:
        request = call.shrink_volume
        operation = pb.Offer.Operation(type=pb.Offer.Operation.SHRINK_VOLUME)
        operation.shrink_volume.volume.CopyFrom(request.volume)
        operation.shrink_volume.subtract.CopyFrom(request.subtract)
        return self._operate(request.agent_id.value, operation, caller)

    def _operate(self, agent_id: str, operation: pb.Offer.Operation, caller: Caller) -> op.Response:
        try:
            self._shell.core.operate(agent_id, operation, self._shell.now(), caller)
        except InvalidValue, Forbidden, Conflict:
            # The error could reveal that a volume exists and who created it. If the caller may not
            # view the volume's role, raise a permission error instead.
            if operation.type in _ON_VOLUMES:
                for resource in resources_of(operation):
                    for role in roles_of(resource):
                        caller.require(Action.VIEW_ROLES, role)
            raise
        return op.Response(type=op.Response.DONE)
