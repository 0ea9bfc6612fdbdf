"""Authorize subscriptions and resource operations. Functions raise Forbidden or InvalidValue."""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.registry import JOBS
from mesos_py.errors import InvalidValue
from mesos_py.resources import Resources, reservation_keys
from mesos_py.resources.conversions import Conversion
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import Caller
from mesos_py.v1 import types_pb2 as pb

Operation = pb.Offer.Operation

JOB_FRAMEWORK: Final = re.compile(r"jobs-[0-9a-f]{16}")


def set_principal(field: str, info: pb.FrameworkInfo, caller: Caller) -> None:
    """Default the framework's principal to the caller's, and reject any other."""
    if caller.principal is None:
        return
    if not info.HasField("principal"):
        info.principal = caller.principal
    _require_own(field, info.principal, caller)


def authorize_roles(caller: Caller, action: Action, roles: Sequence[str]) -> None:
    """Require `action` for every role. Without roles, only a rule for ANY role allows it."""
    if not roles:
        caller.require(action)
    for role in roles:
        caller.require(action, role)


def authorize_takeover(c: Cluster, caller: Caller, info: pb.FrameworkInfo) -> bool:
    """Check that the caller may use an existing framework ID.

    Returns whether the framework's principal may change, as it does when authentication is turned
    on or off.
    """
    framework_id = info.id.value
    if not caller.is_job and JOB_FRAMEWORK.fullmatch(framework_id) and any(c.registry.keys(JOBS)):
        # If another scheduler took over a job's framework ID, `job stop` could no longer kill the
        # job's tasks.
        raise caller.denied(
            Action.REGISTER_FRAMEWORKS, framework_id, "this ID is reserved for the job scheduler"
        )
    record = c.owners.get(framework_id)
    owner = None if record is None else record.principal
    if caller.principal is None and not c.options.authenticate_frameworks:
        return owner is not None and not info.principal
    if owner is not None and owner != caller.principal:
        raise caller.denied(
            Action.REGISTER_FRAMEWORKS, framework_id, "another principal owns this ID"
        )
    known = c.frameworks.get(framework_id)
    if known is None:
        return False
    if caller.principal is not None and known.info.principal not in ("", caller.principal):
        raise caller.denied(
            Action.REGISTER_FRAMEWORKS, framework_id, "another principal owns this ID"
        )
    if known.info.principal or not c.options.authenticate_frameworks:
        return False
    if owner is None and caller.principal is not None:
        # A principal that may run tasks as this user can already control its processes.
        caller.require(Action.RUN_TASKS, effective_user(known.info.user))
    return True


def authorize_user(caller: Caller, info: pb.FrameworkInfo) -> None:
    """Keep a new framework out of another tenant's listings, which are selected by `info.user`.

    If an ACL explicitly lets others view `info.user`, the caller must be allowed to view that user
    too, or to run tasks as that user. Other values are not checked, because a framework that sets
    each task's user never runs anything as `info.user`.
    """
    if caller.is_job:
        return  # A job's user is authorized when the job is applied, and again at each launch.
    user, view = effective_user(info.user), Action.VIEW_FRAMEWORKS
    if not caller.may(view, user) and caller.policy.authorizer.grants_object(view, user):
        caller.require(Action.RUN_TASKS, user)


def set_creator(operation: pb.Offer.Operation, caller: Caller) -> None:
    """Put an operator's principal on new reservations and volumes, and reject any other."""
    if caller.principal is None:
        return
    for resource in operation.reserve.resources:
        if resource.reservations:
            _claim("reservations.principal", resource.reservations[-1], caller)
        elif resource.HasField("reservation"):
            _claim("reservation.principal", resource.reservation, caller)
    for volume in operation.create.volumes:
        if volume.disk.HasField("persistence"):
            _claim("disk.persistence.principal", volume.disk.persistence, caller)


def authorize_operation(caller: Caller, operation: pb.Offer.Operation, change: Conversion) -> None:
    """Require the permissions for a valid reservation or volume operation."""
    match operation.type:
        case Operation.RESERVE if operation.reserve.source:
            # Moving a reservation replaces every dynamic layer.
            for each in _reservations(change.consumed, whole_stack=True):
                caller.require(Action.UNRESERVE_RESOURCES, each.principal)
            for each in _reservations(change.converted, whole_stack=True):
                caller.require(Action.RESERVE_RESOURCES, each.role)
        case Operation.RESERVE:
            _require_for_roles(caller, Action.RESERVE_RESOURCES, change.converted)
        case Operation.UNRESERVE:
            for each in _reservations(change.consumed, whole_stack=False):
                caller.require(Action.UNRESERVE_RESOURCES, each.principal)
        case Operation.CREATE:
            _require_for_roles(caller, Action.CREATE_VOLUMES, change.converted)
        case Operation.DESTROY:
            # The conversion has the stored volume, whose creator the request cannot forge.
            for key in change.consumed.names():
                volume = reservation_keys.volume_of(key)
                caller.require(Action.DESTROY_VOLUMES, volume.principal if volume else None)
        case _:
            _require_for_roles(caller, Action.RESIZE_VOLUMES, change.consumed)


def _require_for_roles(caller: Caller, action: Action, resources: Resources) -> None:
    for key in resources.names():
        caller.require(action, reservation_keys.role_of(key))


def _reservations(resources: Resources, *, whole_stack: bool) -> list[reservation_keys.Reservation]:
    stacks = [reservation_keys.stack_of(key) for key in resources.names()]
    if whole_stack:
        return [each for stack in stacks for each in stack if each.kind == "dynamic"]
    return [stack[-1] for stack in stacks if stack]


def _claim(
    field: str,
    message: pb.Resource.ReservationInfo | pb.Resource.DiskInfo.Persistence,
    caller: Caller,
) -> None:
    if not message.HasField("principal"):
        message.principal = caller.principal or ""
    _require_own(field, message.principal, caller)


def _require_own(field: str, principal: str, caller: Caller) -> None:
    if principal != caller.principal:
        reason = f"does not match the authenticated principal {caller.principal!r}"
        raise InvalidValue(field, principal, reason)
