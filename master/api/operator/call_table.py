"""The table of operator calls: each call's handler, permission and transport rules."""

from __future__ import annotations

from collections.abc import Callable, Coroutine, Mapping
from dataclasses import KW_ONLY, dataclass
from typing import Any, Final, Protocol

from master.api.operator import permissions
from master.api.operator.calendar import CalendarCalls
from master.api.operator.change_checks import ChangeChecks
from master.api.operator.changes import Changes
from master.api.operator.identity import IdentityCalls
from master.api.operator.maintenance import MaintenanceCalls
from master.api.operator.master_info import (
    MasterCalls,
    flags_response,
    health_response,
    version_response,
)
from master.api.operator.plans import PlanCalls
from master.api.operator.queries import Queries
from master.api.operator.queue import QueueCalls
from master.api.operator.roles import RoleCalls
from master.api.operator.security_policy import SecurityPolicyCalls
from master.api.operator.snapshots import Snapshots
from master.api.operator.visibility import Visibility
from mesos_py.errors import InvalidValue
from mesos_py.security.authorization.actions import METRICS, Action
from mesos_py.security.caller import Caller
from mesos_py.v1 import operator_pb2 as op


class Handlers(Protocol):
    """The objects that execute calls. `OperatorService` creates them for each leader term."""

    calendar: CalendarCalls
    changes: Changes
    change_checks: ChangeChecks
    identity: IdentityCalls
    maintenance: MaintenanceCalls
    master: MasterCalls
    plans: PlanCalls
    queries: Queries
    queue: QueueCalls
    roles: RoleCalls
    security_policy: SecurityPolicyCalls
    snapshots: Snapshots


type Handler = Callable[[Handlers, op.Call, Caller], op.Response | Coroutine[Any, Any, op.Response]]


@dataclass(frozen=True)
class CallSpec:
    """Everything that the master's transports need to know about one operator call.

    Attributes:
        handler: Executes the call. None if gRPC does not offer it.
        requires: The permission check, which runs before the handler.
        mutates: Whether the call changes the cluster, and so needs the lease and is audited.
        audited: Whether to audit the call although it does not change the cluster.
        audit_as: Describes the request in the audit record.
        payload_optional: Whether an HTTP request may omit the field that is named after the call.
        served_by_http: Whether the HTTP API answers the call without `handler`.
        large: Whether HTTP clients with the same view permissions share one response.
        asynchronous: Whether agents apply the call later, so that HTTP answers 202.
        errors_as_400: Whether HTTP reports NotFound and Conflict as 400, as Mesos does.
        while_suspect: Whether the call may change the cluster while the registry seems outdated.
    """

    handler: Handler | None
    _: KW_ONLY
    requires: permissions.Rule
    mutates: bool
    audited: bool = False
    audit_as: Callable[[op.Call], object] = permissions.arguments
    payload_optional: bool = False
    served_by_http: bool = False
    large: bool = False
    asynchronous: bool = False
    errors_as_400: bool = False
    while_suspect: bool = False


CALLS: Final[Mapping[int, CallSpec]] = {
    op.Call.GET_HEALTH: CallSpec(
        lambda *_: health_response(), requires=permissions.anyone, mutates=False
    ),
    op.Call.GET_FLAGS: CallSpec(
        lambda service, *_: flags_response(service.master.flags),
        requires=permissions.always(Action.VIEW_FLAGS),
        mutates=False,
    ),
    op.Call.GET_VERSION: CallSpec(
        lambda *_: version_response(), requires=permissions.anyone, mutates=False
    ),
    op.Call.GET_METRICS: CallSpec(
        lambda service, *_: service.master.get_metrics(),
        requires=permissions.always(Action.GET_ENDPOINTS, METRICS),
        mutates=False,
        served_by_http=True,
    ),
    op.Call.GET_LOGGING_LEVEL: CallSpec(
        lambda service, *_: service.master.get_logging_level(),
        requires=permissions.anyone,
        mutates=False,
    ),
    op.Call.SET_LOGGING_LEVEL: CallSpec(
        lambda service, call, _: service.master.set_logging_level(call),
        requires=permissions.always(Action.SET_LOG_LEVEL),
        mutates=False,
        audited=True,
    ),
    op.Call.GET_STATE: CallSpec(
        lambda service, _, caller: service.snapshots.state(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_AGENTS: CallSpec(
        lambda service, call, caller: service.snapshots.agents(
            Visibility(caller), call.agent_filter
        ),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_FRAMEWORKS: CallSpec(
        lambda service, _, caller: service.snapshots.frameworks(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_EXECUTORS: CallSpec(
        lambda service, _, caller: service.snapshots.executors(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
        large=True,
    ),
    op.Call.GET_OPERATIONS: CallSpec(
        lambda service, _, caller: service.queries.get_operations(caller),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.GET_TASKS: CallSpec(
        lambda service, call, caller: service.snapshots.tasks(
            call.get_tasks.framework_id.value,
            call.get_tasks.task_id.value,
            Visibility(caller),
            call.get_tasks,
        ),
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
        large=True,
    ),
    op.Call.GET_TASK_HISTORY: CallSpec(
        lambda service, call, caller: service.queries.get_task_history(call, caller),
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
    ),
    op.Call.GET_USAGE_REPORT: CallSpec(
        lambda service, call, caller: service.queries.get_usage_report(call, caller),
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
    ),
    op.Call.GET_ROLES: CallSpec(
        lambda service, _, caller: service.roles.get_roles(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.GET_WEIGHTS: CallSpec(
        lambda service, _, caller: service.roles.get_weights(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.UPDATE_WEIGHTS: CallSpec(
        lambda service, call, _: service.roles.update_weights(call),
        requires=permissions.per_role(
            Action.UPDATE_WEIGHTS,
            lambda call: [each.role for each in call.update_weights.weight_infos],
        ),
        mutates=True,
    ),
    op.Call.GET_QUOTA: CallSpec(
        lambda service, _, caller: service.roles.get_quota(caller),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.UPDATE_QUOTA: CallSpec(
        lambda service, call, _: service.roles.update_quota(call),
        requires=permissions.per_role(
            Action.UPDATE_QUOTAS,
            lambda call: [each.role for each in call.update_quota.quota_configs],
        ),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.SET_QUOTA: CallSpec(
        lambda service, call, _: service.roles.set_quota(call),
        requires=permissions.per_role(
            Action.UPDATE_QUOTAS, lambda call: [call.set_quota.quota_request.role]
        ),
        mutates=True,
    ),
    op.Call.REMOVE_QUOTA: CallSpec(
        lambda service, call, _: service.roles.remove_quota(call),
        requires=permissions.per_role(Action.UPDATE_QUOTAS, lambda call: [call.remove_quota.role]),
        mutates=True,
    ),
    op.Call.UPDATE_ROLES: CallSpec(
        lambda service, call, _: service.roles.update_roles(call),
        requires=permissions.role_changes,
        mutates=True,
    ),
    op.Call.CHECK_ROLES: CallSpec(
        lambda service, call, caller: service.roles.check_roles(call, caller),
        requires=permissions.role_changes,
        mutates=False,
    ),
    op.Call.GET_PLAN: CallSpec(
        lambda service, call, _: service.plans.get(call),
        requires=permissions.for_all_roles(Action.VIEW_ROLES, Action.GET_QUOTAS),
        mutates=False,
        payload_optional=True,
    ),
    op.Call.GET_PLAN_STATUS: CallSpec(
        lambda service, _, caller: service.plans.get_status(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.CHECK_PLAN: CallSpec(
        lambda service, call, caller: service.plans.check(call, Visibility(caller)),
        requires=permissions.for_all_roles(Action.VIEW_ROLES, Action.GET_QUOTAS),
        mutates=False,
    ),
    op.Call.APPLY_PLAN: CallSpec(
        lambda service, call, caller: service.plans.apply(call, caller),
        requires=permissions.for_all_roles(Action.UPDATE_QUOTAS, Action.UPDATE_WEIGHTS),
        mutates=True,
        audit_as=permissions.plan_digest,
    ),
    op.Call.GET_SECURITY_POLICY: CallSpec(
        lambda service, _, caller: service.security_policy.get(caller),
        requires=permissions.checked_by_handler,
        mutates=False,
    ),
    op.Call.APPLY_SECURITY_POLICY: CallSpec(
        lambda service, call, caller: service.security_policy.apply(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        audit_as=permissions.policy_digest,
        while_suspect=True,
    ),
    op.Call.ACCEPT_REGISTRY: CallSpec(
        lambda service, _, caller: service.identity.accept(caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        audit_as=lambda _: {},
        while_suspect=True,
    ),
    op.Call.GET_MASTER: CallSpec(
        lambda service, *_: service.master.get_master(), requires=permissions.anyone, mutates=False
    ),
    op.Call.TEARDOWN: CallSpec(
        lambda service, call, caller: service.changes.teardown(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.KILL_TASK: CallSpec(
        lambda service, call, caller: service.changes.kill_task(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
    ),
    op.Call.SIGNAL_TASK: CallSpec(
        lambda service, call, caller: service.changes.signal_task(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
    ),
    op.Call.EXTEND_TASKS: CallSpec(
        lambda service, call, caller: service.changes.extend_tasks(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
    ),
    op.Call.CHECK_CHANGE: CallSpec(
        lambda service, call, caller: service.change_checks.check(call, caller),
        requires=permissions.checked_by_handler,
        mutates=False,
    ),
    op.Call.GET_QUEUE: CallSpec(
        lambda service, _, caller: service.queue.get(caller),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.RESERVE_RESOURCES: CallSpec(
        lambda service, call, caller: service.changes.reserve_resources(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.UNRESERVE_RESOURCES: CallSpec(
        lambda service, call, caller: service.changes.unreserve_resources(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.CREATE_VOLUMES: CallSpec(
        lambda service, call, caller: service.changes.create_volumes(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.DESTROY_VOLUMES: CallSpec(
        lambda service, call, caller: service.changes.destroy_volumes(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.GROW_VOLUME: CallSpec(
        lambda service, call, caller: service.changes.grow_volume(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.SHRINK_VOLUME: CallSpec(
        lambda service, call, caller: service.changes.shrink_volume(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
        asynchronous=True,
    ),
    op.Call.EXPLAIN: CallSpec(
        lambda service, call, caller: service.queries.explain(call, caller),
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
    ),
    op.Call.GET_USAGE: CallSpec(
        lambda service, call, caller: service.queries.get_usage(call, caller),
        requires=permissions.filtered,
        mutates=False,
        payload_optional=True,
    ),
    op.Call.CHECK_CONNECTIVITY: CallSpec(
        lambda service, *_: service.queries.check_connectivity(),
        requires=permissions.always(Action.GET_ENDPOINTS, METRICS),
        mutates=False,
    ),
    op.Call.INSPECT_HOSTS: CallSpec(
        lambda service, _, caller: service.queries.inspect_hosts(caller),
        requires=permissions.always(Action.GET_ENDPOINTS, METRICS),
        mutates=False,
    ),
    op.Call.CHECK_DRAIN: CallSpec(
        lambda service, call, caller: service.queue.check_drain(call, caller),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.DRAIN_AGENT: CallSpec(
        lambda service, call, _: service.maintenance.drain(call),
        requires=permissions.draining,
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.DEACTIVATE_AGENT: CallSpec(
        lambda service, call, _: service.maintenance.deactivate(call),
        requires=permissions.always(Action.DEACTIVATE_AGENTS),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.DEACTIVATE_DEVICE: CallSpec(
        lambda service, call, caller: service.changes.hold_device(call, caller),
        requires=permissions.always(Action.DEACTIVATE_AGENTS),
        mutates=True,
    ),
    op.Call.REACTIVATE_DEVICE: CallSpec(
        lambda service, call, caller: service.changes.hold_device(call, caller),
        requires=permissions.always(Action.REACTIVATE_AGENTS),
        mutates=True,
    ),
    op.Call.REACTIVATE_AGENT: CallSpec(
        lambda service, call, _: service.maintenance.reactivate(call),
        requires=permissions.always(Action.REACTIVATE_AGENTS),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.MARK_AGENT_GONE: CallSpec(
        lambda service, call, _: service.maintenance.mark_gone(call),
        requires=permissions.always(Action.MARK_AGENTS_GONE),
        mutates=True,
    ),
    op.Call.GET_MAINTENANCE_SCHEDULE: CallSpec(
        lambda service, _, caller: service.maintenance.get_schedule(caller),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.GET_MAINTENANCE_STATUS: CallSpec(
        lambda service, _, caller: service.maintenance.get_status(caller),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.UPDATE_MAINTENANCE_SCHEDULE: CallSpec(
        lambda service, call, _: service.maintenance.update_schedule(call),
        requires=permissions.always(Action.UPDATE_MAINTENANCE_SCHEDULES),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.START_MAINTENANCE: CallSpec(
        lambda service, call, _: service.maintenance.start(call),
        requires=permissions.always(Action.START_MAINTENANCES),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.STOP_MAINTENANCE: CallSpec(
        lambda service, call, _: service.maintenance.stop(call),
        requires=permissions.always(Action.STOP_MAINTENANCES),
        mutates=True,
        errors_as_400=True,
    ),
    op.Call.GET_ADVANCE_RESERVATIONS: CallSpec(
        lambda service, _, caller: service.calendar.get(Visibility(caller)),
        requires=permissions.filtered,
        mutates=False,
    ),
    op.Call.CREATE_ADVANCE_RESERVATION: CallSpec(
        lambda service, call, caller: service.calendar.create(call, caller),
        requires=permissions.per_role(
            Action.UPDATE_QUOTAS, lambda call: [call.create_advance_reservation.reservation.role]
        ),
        mutates=True,
    ),
    op.Call.DELETE_ADVANCE_RESERVATION: CallSpec(
        lambda service, call, caller: service.calendar.delete(call, caller),
        requires=permissions.checked_by_handler,
        mutates=True,
    ),
    op.Call.LIST_FILES: CallSpec(
        None,
        requires=permissions.always(Action.ACCESS_MESOS_LOGS),
        mutates=False,
        served_by_http=True,
    ),
    op.Call.READ_FILE: CallSpec(
        None,
        requires=permissions.always(Action.ACCESS_MESOS_LOGS),
        mutates=False,
        served_by_http=True,
    ),
    op.Call.SUBSCRIBE: CallSpec(
        None, requires=permissions.filtered, mutates=False, served_by_http=True
    ),
}


def spec_of(call: op.Call) -> CallSpec:
    """Return a call's entry in `CALLS`. Raises InvalidValue if it has none."""
    spec = CALLS.get(call.type)
    if spec is None:
        raise unsupported(call)
    return spec


def authorize(caller: Caller, call: op.Call) -> None:
    """Raise Forbidden unless the caller may make the call."""
    spec_of(call).requires(caller, call)


def unsupported(call: op.Call) -> InvalidValue:
    """Return the error for a call that this master does not implement."""
    return InvalidValue("type", call.type, "is not supported by this master")
