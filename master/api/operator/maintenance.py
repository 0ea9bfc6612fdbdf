"""Operator calls for draining and maintenance. Changes are confirmed once they are durable."""

from __future__ import annotations

import math
from collections.abc import Callable, Iterable
from typing import Final

from master.api.operator.durable_changes import DurableChanges
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.core.agents import decommission, draining, maintenance
from master.core.state.machines import format_machine
from mesos_py.base.clock import Now
from mesos_py.errors import InvalidValue
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller
from mesos_py.telemetry import logs
from mesos_py.v1 import operator_pb2 as op
from mesos_py.v1 import types_pb2 as pb

log = logs.get("master.operator")

_NS: Final = 10**9
# Overflows a signed 64-bit field: about 292 years.
_TOO_LONG_NS: Final = 2**63


class MaintenanceCalls:
    """The operator calls that take agents and machines out of service and return them to it."""

    def __init__(self, shell: Shell, changes: DurableChanges) -> None:
        self._shell = shell
        self._changes = changes

    async def drain(self, call: op.Call) -> op.Response:
        request, config = call.drain_agent, pb.DrainConfig()
        config.mark_gone = request.mark_gone
        if request.HasField("max_grace_period"):
            grace = request.max_grace_period
            grace_ns = grace.seconds * _NS + grace.nanos
            if abs(grace_ns) >= _TOO_LONG_NS:
                raise InvalidValue("max_grace_period", f"{grace.seconds} s", "is too long")
            config.max_grace_period.nanoseconds = grace_ns
        agent_id = _require_id(request.agent_id)
        c = self._shell.core.cluster
        deadline_s = math.inf if request.no_deadline else None
        if request.HasField("deadline"):
            deadline_s = request.deadline.seconds + request.deadline.nanos / _NS
            if request.no_deadline:
                raise InvalidValue("no_deadline", True, "cannot be combined with a deadline")
        return await self._once_stored(
            "drain",
            agent_id,
            lambda then, now: draining.drain(c, agent_id, config, then, now, deadline_s=deadline_s),
        )

    async def deactivate(self, call: op.Call) -> op.Response:
        agent_id = _require_id(call.deactivate_agent.agent_id)
        c = self._shell.core.cluster
        return await self._once_stored(
            "deactivate", agent_id, lambda then, now: draining.deactivate(c, agent_id, then, now)
        )

    async def reactivate(self, call: op.Call) -> op.Response:
        agent_id = _require_id(call.reactivate_agent.agent_id)
        c = self._shell.core.cluster
        return await self._once_stored(
            "reactivate", agent_id, lambda then, now: draining.reactivate(c, agent_id, then, now)
        )

    async def mark_gone(self, call: op.Call) -> op.Response:
        agent_id = _require_id(call.mark_agent_gone.agent_id)
        c = self._shell.core.cluster
        return await self._once_stored(
            "mark gone", agent_id, lambda then, now: decommission.mark_gone(c, agent_id, then, now)
        )

    # --- Machines --------------------------------------------------------------------------------

    def get_schedule(self, caller: Caller) -> op.Response:
        schedule = self._shell.core.cluster.machines.record.schedule
        response = op.Response(
            type=op.Response.GET_MAINTENANCE_SCHEDULE,
            get_maintenance_schedule=op.Response.GetMaintenanceSchedule(schedule=schedule),
        )
        if not caller.may(Action.GET_MAINTENANCE_SCHEDULES):
            response.get_maintenance_schedule.schedule.Clear()
        return response

    def get_status(self, caller: Caller) -> op.Response:
        c = self._shell.core.cluster
        response = op.Response(
            type=op.Response.GET_MAINTENANCE_STATUS,
            get_maintenance_status=op.Response.GetMaintenanceStatus(status=maintenance.status(c)),
        )
        if not caller.may(Action.GET_MAINTENANCE_STATUSES):
            response.get_maintenance_status.status.Clear()
        view = Visibility(caller)
        for machine in response.get_maintenance_status.status.draining_machines:
            for index, status in reversed(list(enumerate(machine.statuses))):
                if not view.framework_id(c, status.framework_id.value):
                    del machine.statuses[index]
        return response

    async def update_schedule(self, call: op.Call) -> op.Response:
        c, schedule = self._shell.core.cluster, call.update_maintenance_schedule.schedule
        return await self._once_stored(
            "maintenance schedule",
            f"{len(schedule.windows)} windows",
            lambda then, now: maintenance.update_schedule(c, schedule, then, now),
        )

    async def start(self, call: op.Call) -> op.Response:
        c, named = self._shell.core.cluster, call.start_maintenance.machines
        return await self._once_stored(
            "start maintenance",
            _format_machines(named),
            lambda then, now: maintenance.start(c, named, then, now),
        )

    async def stop(self, call: op.Call) -> op.Response:
        c, named = self._shell.core.cluster, call.stop_maintenance.machines
        return await self._once_stored(
            "stop maintenance",
            _format_machines(named),
            lambda then, now: maintenance.stop(c, named, then, now),
        )

    async def _once_stored(
        self, what: str, target: str, apply: Callable[[Callable[[Now], None], Now], None]
    ) -> op.Response:
        now = self._shell.now()
        response = await self._changes.done(lambda done: apply(lambda _: done(), now))
        log.info("operator request applied", what=what, whom=target)
        return response


def _require_id(agent_id: pb.AgentID) -> str:
    if not agent_id.value:
        raise InvalidValue("agent_id", "", "must not be empty")
    return agent_id.value


def _format_machines(machines: Iterable[pb.MachineID]) -> str:
    return ", ".join(format_machine(each) for each in machines)
