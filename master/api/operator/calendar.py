"""Operator calls for advance reservations. Changes are confirmed once they are durable."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from master.api.operator.durable_changes import DurableChanges
from master.api.operator.visibility import Visibility
from master.api.runtime.shell import Shell
from master.core.calendar import report, reservations
from master.core.calendar.room import Obstacle, agents_by_name
from master.core.state.calendar import Reservation
from master.core.state.cluster import Cluster
from master.core.state.disclosure import Disclosure
from master.core.state.records import Agent
from mesos_py.base.clock import Now
from mesos_py.errors import Conflict, NotFound
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, concealed
from mesos_py.telemetry import logs
from mesos_py.v1 import calendar_pb2 as cal
from mesos_py.v1 import operator_pb2 as op

log = logs.get("master.operator")


class CalendarCalls:
    """The handlers of OperatorService for advance reservations."""

    def __init__(self, shell: Shell, changes: DurableChanges) -> None:
        self._shell = shell
        self._changes = changes

    def get(self, view: Visibility) -> op.Response:
        c, now = self._shell.core.cluster, self._shell.now()
        listed = visible(c, view, now)
        agents = agents_by_name(c) if listed else {}
        found = cal.Statuses(statuses=[status(c, each, agents, view, now) for each in listed])
        kind = op.Response.GET_ADVANCE_RESERVATIONS
        return op.Response(type=kind, get_advance_reservations=found)

    async def create(self, call: op.Call, caller: Caller) -> op.Response:
        c, request = self._shell.core.cluster, call.create_advance_reservation
        view, created = Visibility(caller), []

        def change(done: Callable[[], None]) -> None:
            may_name, now = partial(_may_name, c, view), self._shell.now()
            created.append(reservations.create(c, request, lambda _: done(), now, may_name))

        try:
            await self._changes.done(change)
        except Conflict as error:
            if error.fields.get("field") == "name":
                raise  # No masking is needed: the message has only what the caller sent.
            text = Disclosure(c, caller, [request.reservation.role]).text(error.message)
            raise type(error)(text, **error.fields) from None
        log.info("advance reservation created", reservation=created[0].name, forced=request.force)
        found = status(c, created[0], agents_by_name(c), view, self._shell.now())
        kind = op.Response.CREATE_ADVANCE_RESERVATION
        return op.Response(type=kind, create_advance_reservation=found)

    async def delete(self, call: op.Call, caller: Caller) -> op.Response:
        c, name = self._shell.core.cluster, call.delete_advance_reservation.name
        unknown = NotFound("advance reservation", name)
        if (found := c.latest_calendar.by_name.get(name)) is None:
            raise unknown
        with concealed(Visibility(caller).role(found.role), unknown):
            caller.require(Action.UPDATE_QUOTAS, found.role)
        now = self._shell.now()
        response = await self._changes.done(
            lambda done: reservations.delete(c, name, lambda _: done(), now)
        )
        log.info("advance reservation deleted", reservation=name)
        return response


def visible(c: Cluster, view: Visibility, now: Now) -> list[Reservation]:
    """Return the current and future advance reservations of the roles the caller may view."""
    return [each for each in c.calendar if each.end_s > now.wall_s and view.role(each.role)]


def status(
    c: Cluster,
    reservation: Reservation,
    agents: Mapping[str, Sequence[Agent]],
    view: Visibility,
    now: Now,
) -> cal.Status:
    """Describe a reservation without naming tasks and roles that the caller may not view."""
    disclosure = Disclosure(c, view.caller, [reservation.role])
    return report.status(c, reservation, agents, now, partial(_may_name, c, view), disclosure.text)


def _may_name(c: Cluster, view: Visibility, obstacle: Obstacle) -> bool:
    framework = c.frameworks[obstacle.holder.framework_id]
    if obstacle.task is not None:
        return view.task(framework, obstacle.task)
    names = (each.executor_id for each in view.executors(framework))
    return view.framework(framework.info) and obstacle.holder.name in names
