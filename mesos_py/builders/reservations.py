"""Builders for dynamic reservation operations, for use with `accept_offers`."""

from __future__ import annotations

from collections.abc import Mapping

from mesos_py.base.ids import check_id, check_role, check_text
from mesos_py.errors import InvalidResources
from mesos_py.resources import Resources
from mesos_py.resources.conversions import conversion_of
from mesos_py.resources.reservation_keys import (
    Reservation,
    is_dynamic,
    is_volume,
    key_of,
    plain_name,
    stack_of,
)
from mesos_py.v1.types_pb2 import Offer


def reserve(
    resources: Resources,
    role: str,
    *,
    principal: str | None = None,
    labels: Mapping[str, str | None] | None = None,
    operation_id: str | None = None,
) -> Offer.Operation:
    """Build a RESERVE operation.

    A task in the same `accept_offers` call can use the result by requesting
    `reserved_for(resources, role, ...)`.

    Args:
        resources: Part of the offer. Resources that are already reserved get a refined reservation
            for a child role.
        role: Role of the offer.
        principal: The framework's principal, if it has one.
        labels: Labels to store. They are part of the reservation's identity, so unreserving
            requires the same labels.
        operation_id: If set, the result is reported to `Scheduler.operation_update`.

    Raises:
        InvalidValue: The role, principal, labels or operation id are invalid.
        InvalidResources: `resources` is empty.
    """
    reserved = reserved_for(resources, role, principal=principal, labels=labels)
    operation = Offer.Operation(type=Offer.Operation.RESERVE)
    operation.reserve.resources.extend(reserved.to_proto())
    return checked(operation, operation_id)


def unreserve(resources: Resources, *, operation_id: str | None = None) -> Offer.Operation:
    """Build an UNRESERVE operation.

    Args:
        resources: Dynamically reserved resources, as they appear in the offer.
        operation_id: If set, the result is reported to `Scheduler.operation_update`.

    Raises:
        InvalidValue: The operation id is invalid.
        InvalidResources: A resource is unreserved or statically reserved.
    """
    operation = Offer.Operation(type=Offer.Operation.UNRESERVE)
    operation.unreserve.resources.extend(resources.to_proto())
    return checked(operation, operation_id)


def reserved_for(
    resources: Resources,
    role: str,
    *,
    principal: str | None = None,
    labels: Mapping[str, str | None] | None = None,
) -> Resources:
    """Return `resources` as they will appear after `reserve` with the same arguments."""
    check_role("role", check_text("role", role))
    if role == "*":
        raise InvalidResources("role", role, "cannot reserve resources for the role '*'")
    _check_optional("principal", principal)
    for key, value in (labels or {}).items():
        check_text("labels", key)
        _check_optional(f"labels.{key}", value)
    label_pairs = None if labels is None else tuple(sorted(labels.items()))
    last = Reservation(role, "dynamic", principal, label_pairs)
    return resources.renamed(lambda key: key_of(plain_name(key), (*stack_of(key), last)))


def _check_optional(field: str, value: str | None) -> None:
    if value is not None:
        check_text(field, value)


def reserved_in(
    resources: Resources, role: str, *, labels: Mapping[str, str | None] | None = None
) -> Resources:
    """Return the part of `resources` that is dynamically reserved for `role`, excluding volumes.

    If `labels` is given, only reservations that have all of these labels are included.
    """
    label_pairs = set((labels or {}).items())

    def matches(key: str) -> bool:
        if is_volume(key) or not is_dynamic(key):
            return False
        last = stack_of(key)[-1]
        return last.role == role and label_pairs <= set(last.labels or ())

    return resources.only(matches)


def checked(operation: Offer.Operation, operation_id: str | None) -> Offer.Operation:
    """Validate `operation` before it is sent to the master, set its id, and return it."""
    conversion_of(operation)
    if operation_id is not None:
        operation.id.value = check_id("operation_id", check_text("operation_id", operation_id))
    return operation


__all__ = ["reserve", "reserved_for", "reserved_in", "unreserve"]
