"""Validate and apply reservation and persistent volume operations.

The rules follow Mesos (src/master/validation.cpp, operation::validate). The master applies an
operation immediately and sends it to the agent ahead of anything that depends on it. The
reservations that an agent reports at registration override the master's record.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from master.core.offers import offer_lifecycle, operation_status
from master.core.state.cluster import Cluster
from master.core.state.records import Agent, Framework, Offer
from master.core.validation import permissions, volume_checks
from mesos_py.base.clock import Now
from mesos_py.base.enums import name_of
from mesos_py.errors import Conflict, InvalidValue, NotFound, TooLarge
from mesos_py.resources import Resources, reservation_keys
from mesos_py.resources.conversions import Conversion, conversion_of, reserved_part
from mesos_py.resources.ranges import intersection
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import types_pb2 as pb

Operation = pb.Offer.Operation
# Per-agent limits, because every registration lists all of the agent's reservations.
MAX_BYTES: Final = 256 * 1024
MAX_RESERVATIONS: Final = 1000
# Maximum resources per call; parsing them blocks the master.
MAX_RESOURCES_PER_CALL: Final = 10 * MAX_RESERVATIONS
_FIELDS: Final = {
    Operation.RESERVE: "reserve",
    Operation.UNRESERVE: "unreserve",
    **volume_checks.FIELDS,
}


def check_resource_count(operation: pb.Offer.Operation) -> int:
    """Count the operation's resources without parsing them. Raises TooLarge above the limit."""
    named = sum(1 for _ in operation_status.resources_of(operation))
    named = max(named, len(operation.reserve.source))
    if named > MAX_RESERVATIONS:
        text = f"the operation names {named} resources; the limit is {MAX_RESERVATIONS}"
        raise TooLarge(f"resources: {text}", field="resources")
    return named


def validate_for_framework(
    framework: Framework,
    agent: Agent,
    role: str,
    operation: pb.Offer.Operation,
    available: Resources,
    left: Resources,
    *,
    authorized: bool = False,
) -> Conversion:
    """Validate a framework's operation and return its resource conversion. Raises MesosPyError.

    Args:
        available: The agent's total resources.
        left: The unused resources of the accepted offers.
        authorized: Whether to skip the operation's ACL check, because another permission covers it.
    """
    _require_kind(operation)
    _require_role_of_offer(operation, role)
    if operation.reserve.source:
        raise InvalidValue("reserve.source", "", "is for operators only")
    conversion = _conversion(operation, available)
    if not authorized:
        permissions.authorize_operation(framework.caller, operation, conversion)
    own = framework.info.principal
    if operation.type == Operation.RESERVE:
        _check_role_and_principal(conversion, role, own)
    elif operation.type == Operation.CREATE:
        volume_checks.require_principal(conversion.converted, own)
    volume_checks.require_unused(operation, conversion, left)
    return conversion


def _conversion(operation: pb.Offer.Operation, available: Resources) -> Conversion:
    conversion = conversion_of(operation, available)
    if operation.type in volume_checks.KINDS:
        volume_checks.check_operation(operation, conversion, available)
    return conversion


def _check_role_and_principal(conversion: Conversion, role: str, own: str) -> None:
    for key in conversion.converted.names():
        where = f"reserve.resources.{reservation_keys.plain_name(key)}"
        if reservation_keys.role_of(key) != role:
            reason = f"the offers are for role {role}"
            raise InvalidValue(f"{where}.role", reservation_keys.role_of(key), reason)
        last = reservation_keys.stack_of(key)[-1]
        if own and last.principal != own:
            reason = f"must be the framework's principal, {own!r}"
            raise InvalidValue(f"{where}.principal", last.principal or "", reason)


def _require_kind(operation: pb.Offer.Operation) -> None:
    name = name_of(Operation.Type, operation.type)
    if operation.type not in _FIELDS:
        raise InvalidValue("operations.type", name, "is not supported by this master")
    if _FIELDS[operation.type] not in [field.name for field, _ in operation.ListFields()]:
        raise InvalidValue(f"operations.{name.lower()}", "", "is missing")


def _require_role_of_offer(operation: pb.Offer.Operation, role: str) -> None:
    for resource in operation_status.resources_of(operation):
        given = resource.allocation_info.role
        if given not in ("", role):
            where = f"resources.{resource.name}.allocation_info.role"
            raise InvalidValue(where, given, f"the offers are for {role}")


class ReservationSize(NamedTuple):
    """The number and serialized size of an agent's distinct dynamic reservations."""

    names: int
    size_bytes: int


def reservation_size(resources: Resources) -> ReservationSize:
    part = reserved_part(resources)
    return ReservationSize(len(part.names()), sum(each.ByteSize() for each in part.to_proto()))


def require_bounds(
    known: ReservationSize, change: Conversion, before: Resources, new_total: Resources
) -> ReservationSize:
    """Return the size of the agent's reservations after `change`.

    Raises TooLarge if it grows beyond a limit. Only the changed resources are examined, because one
    call may contain many operations.
    """
    names = {*change.consumed.names(), *change.converted.names()}
    old, new = reservation_size(before.select(names)), reservation_size(new_total.select(names))
    after = ReservationSize(
        known.names - old.names + new.names, known.size_bytes - old.size_bytes + new.size_bytes
    )
    if after.names > max(known.names, MAX_RESERVATIONS):
        text = f"the agent would have {after.names} distinct reservations"
        raise TooLarge(f"resources: {text}; the limit is {MAX_RESERVATIONS}", field="resources")
    if after.size_bytes > max(known.size_bytes, MAX_BYTES):
        text = f"the agent's reservations would be {after.size_bytes} bytes"
        raise TooLarge(f"resources: {text}; the limit is {MAX_BYTES}", field="resources")
    return after


def apply_for_operator(
    c: Cluster,
    agent_id: str,
    operation: pb.Offer.Operation,
    now: Now,
    caller: Caller = UNRESTRICTED,
) -> None:
    """Apply an operator's operation to unallocated resources, rescinding offers as needed.

    As in Mesos, this does not wait for the agent. Raises NotFound, InvalidValue, TooLarge, Refused
    (denied) or Conflict (resources in use), without changing state.
    """
    agent = c.agents.get(agent_id)
    if agent is None or agent.unreachable is not None:
        raise NotFound("agent", agent_id)
    check_resource_count(operation)
    _require_kind(operation)
    permissions.set_creator(operation, caller)
    conversion = _conversion(operation, agent.total)
    permissions.authorize_operation(caller, operation, conversion)
    if not agent.connected:
        raise Conflict("the agent is disconnected", agent=agent_id)
    _require_unused(c, agent, operation, conversion)
    c.ledger.require_convertible(agent_id, conversion)
    after = conversion.apply(agent.total)
    require_bounds(reservation_size(agent.total), conversion, agent.total, after)
    _rescind_blocking_offers(c, agent, conversion.consumed, now)
    c.ledger.claim(agent_id, [], conversions=[conversion])
    operation_status.send_to_agent(c, agent, None, operation)
    publish_total(c, agent, now)


def _require_unused(
    c: Cluster, agent: Agent, operation: pb.Offer.Operation, conversion: Conversion
) -> None:
    unused = c.ledger.free(agent.agent_id) + c.ledger.offered(agent.agent_id)
    volume_checks.require_unused(operation, conversion, unused)
    wanted = conversion.consumed
    if not unused.contains(wanted):
        name, asked, available = unused.shortfalls(wanted)[0]
        text = f"{reservation_keys.in_words(name)}: {asked} wanted, {available} available"
        raise Conflict(text, agent=agent.agent_id, field=name, value=asked)


def _rescind_blocking_offers(c: Cluster, agent: Agent, wanted: Resources, now: Now) -> None:
    ledger, agent_id = c.ledger, agent.agent_id
    for offer in sorted(map(c.offers.__getitem__, agent.offers), key=_newest):
        lacking = {name for name, _, _ in ledger.free(agent_id).shortfalls(wanted)}
        if lacking.intersection(offer.resources.names()):
            offer_lifecycle.rescind(
                c, offer, "an operator is changing the agent's reservations", now
            )
            offer_lifecycle.record_refusal(c, offer, offer.resources, c.options.refuse_s, now)


def _newest(offer: Offer) -> tuple[float, str]:
    return -offer.made_s, offer.offer_id


def publish_total(c: Cluster, agent: Agent, now: Now) -> None:
    """Propagate the agent's new total from the ledger to its record and the allocator."""
    agent.total = c.ledger.total(agent.agent_id) + c.ledger.withheld(agent.agent_id)
    c.publish_agent(agent, now)


def originally_offered(left: Resources, offered: Resources) -> Resources:
    """Return the unused resources that were in the original offers.

    Only these are filtered, so new reservations and new or resized volumes are offered at once.
    """
    scalars = {
        n: _original_quantity(n, m, offered.scalars.get(n, 0)) for n, m in left.scalars.items()
    }
    spans = {n: intersection(s, offered.ranges.get(n, ())) for n, s in left.ranges.items()}
    sets = {n: s & offered.sets.get(n, frozenset()) for n, s in left.sets.items()}
    return Resources(
        {name: milli for name, milli in scalars.items() if milli},
        {name: some for name, some in spans.items() if some},
        {name: items for name, items in sets.items() if items},
    )


def _original_quantity(name: str, left: int, offered: int) -> int:
    if reservation_keys.is_volume(name) and left != offered:
        return 0
    return min(left, offered)
