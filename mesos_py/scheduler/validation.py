"""Validation of scheduler call arguments and their conversion to protobuf.

Invalid input raises InvalidValue or TooLarge, naming the field and value, before anything is sent.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from typing import Final

from mesos_py import constraints
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, TooLarge
from mesos_py.resources import Resources
from mesos_py.resources.vector import MILLI
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.types_pb2 import (
    AgentID,
    ExecutorID,
    Filters,
    FrameworkInfo,
    InverseOffer,
    KillPolicy,
    Offer,
    OfferFilters,
    OfferID,
    OperationID,
    OperationStatus,
    TaskID,
    TaskInfo,
    TaskStatus,
    Value,
)

# Accepted argument types. Every id may be a message or a string.
type OfferLike = Offer | OfferID | str
type InverseOfferLike = InverseOffer | OfferID | str
type AgentLike = AgentID | str
type TaskLike = TaskID | str
type ExecutorLike = ExecutorID | str
type FiltersLike = Filters | float | None
type ReconcileLike = TaskStatus | TaskLike | tuple[TaskLike, AgentLike | None]
type OperationLike = (
    OperationStatus | OperationID | str | tuple[OperationID | str, AgentLike | None]
)
RoleConstraints = pb.OfferConstraints.RoleConstraints

# The maximum filter duration in Mesos.
MAX_REFUSE_S: Final = 365 * 86400.0
DEFAULT_FAILOVER_S: Final = 3600.0

Capability = FrameworkInfo.Capability


# ---- Ids ---------------------------------------------------------------------


def text_of(value: TaskID | AgentID | ExecutorID | OfferID | OperationID | str) -> str:
    return value if isinstance(value, str) else value.value


def offer_ids_of(offers: OfferLike | Iterable[OfferLike]) -> list[str]:
    """Return the ids of one or more offers. Raises InvalidValue if empty or duplicated."""
    if isinstance(offers, (Offer, OfferID, str)):
        offers = (offers,)
    ids = [offer.id.value if isinstance(offer, Offer) else text_of(offer) for offer in offers]
    return _distinct("offer_ids", ids)


def inverse_offer_ids_of(offers: InverseOfferLike | Iterable[InverseOfferLike]) -> list[str]:
    """Return the ids of one or more inverse offers. Raises InvalidValue if empty or duplicated."""
    if isinstance(offers, (InverseOffer, OfferID, str)):
        offers = (offers,)
    ids = [each.id.value if isinstance(each, InverseOffer) else text_of(each) for each in offers]
    return _distinct("inverse_offer_ids", ids)


def _distinct(field: str, ids: list[str]) -> list[str]:
    if not ids:
        raise InvalidValue(field, "[]", "must name at least one offer")
    if len(set(ids)) != len(ids):
        duplicate = next(offer_id for offer_id in ids if ids.count(offer_id) > 1)
        raise InvalidValue(field, duplicate, "is in the call twice")
    return ids


def tasks_of(operation: Offer.Operation) -> Sequence[TaskInfo]:
    """Return the tasks of a LAUNCH or LAUNCH_GROUP operation, or () for other types."""
    if operation.type == Offer.Operation.LAUNCH:
        return operation.launch.task_infos
    if operation.type == Offer.Operation.LAUNCH_GROUP:
        return operation.launch_group.task_group.tasks
    return ()


def settle_tasks(operations: Iterable[Offer.Operation], agent_id: str | None) -> list[TaskInfo]:
    """Validate and return the tasks of `operations`, filling in missing agent ids in place.

    `agent_id` is None if the offers are no longer known, which leaves agent ids unchanged. Raises
    InvalidValue for an invalid or duplicate task id, or a task for a different agent.
    """
    tasks: dict[str, TaskInfo] = {}
    for operation in operations:
        for task in tasks_of(operation):
            task_id = check_id("task_id", task.task_id.value)
            if task_id in tasks:
                raise InvalidValue("task_id", task_id, "is in this call twice")
            if agent_id is not None and not task.agent_id.value:
                task.agent_id.value = agent_id
            elif agent_id is not None and task.agent_id.value != agent_id:
                raise InvalidValue(
                    f"task {task_id}: agent_id",
                    task.agent_id.value,
                    f"the offers are from agent {agent_id}",
                )
            tasks[task_id] = task
    return list(tasks.values())


def reconcile_entries(tasks: Iterable[ReconcileLike]) -> list[pb.Call.Reconcile.Task]:
    """Convert statuses, task ids or (task id, agent id) pairs to RECONCILE entries."""
    entries = []
    for item in tasks:
        agent: AgentLike | None = None
        if isinstance(item, TaskStatus):
            task_id, agent = item.task_id.value, item.agent_id
        elif isinstance(item, tuple):
            task_id, agent = text_of(item[0]), item[1]
        else:
            task_id = text_of(item)
        entry = pb.Call.Reconcile.Task(task_id=TaskID(value=check_id("task_id", task_id)))
        if agent is not None and text_of(agent):
            entry.agent_id.value = text_of(agent)
        entries.append(entry)
    return entries


def operation_entries(
    operations: Iterable[OperationLike],
) -> list[pb.Call.ReconcileOperations.Operation]:
    """Convert statuses, ids or (operation id, agent id) pairs to RECONCILE_OPERATIONS entries."""
    entries = []
    for item in operations:
        agent: AgentLike | None = None
        if isinstance(item, OperationStatus):
            operation_id, agent = item.operation_id.value, item.agent_id
        elif isinstance(item, tuple):
            operation_id, agent = text_of(item[0]), item[1]
        else:
            operation_id = text_of(item)
        entry = pb.Call.ReconcileOperations.Operation()
        entry.operation_id.value = check_id("operation_id", operation_id)
        if agent is not None and text_of(agent):
            entry.agent_id.value = text_of(agent)
        entries.append(entry)
    return entries


# --- Durations and sizes -------------------------------------------------------------------------


def filters_of(filters: FiltersLike) -> Filters | None:
    """Validate filters or a number of seconds, and return `Filters` capped at one year."""
    if filters is None:
        return None
    if not isinstance(filters, Filters):
        filters = Filters(refuse_seconds=seconds("refuse_seconds", filters))
    elif filters.HasField("refuse_seconds"):
        seconds("refuse_seconds", filters.refuse_seconds)
    if filters.refuse_seconds > MAX_REFUSE_S:
        filters = Filters(refuse_seconds=MAX_REFUSE_S)
    return filters


def seconds(field: str, value: float) -> float:
    """Return `value` if it is a non-negative number, or raise InvalidValue."""
    if isinstance(value, bool) or not isinstance(value, float | int):
        raise InvalidValue(field, value, "must be a number of seconds")
    if math.isnan(value) or value < 0:
        raise InvalidValue(field, value, "must be zero or more seconds")
    return value


def kill_policy_of(grace_s: float | None) -> KillPolicy | None:
    if grace_s is None:
        return None
    if seconds("grace_s", grace_s) * 1e9 >= 2**63:
        raise InvalidValue("grace_s", grace_s, "must be finite and at most 292 years")
    policy = KillPolicy()
    policy.grace_period.nanoseconds = int(grace_s * 1e9)
    return policy


def checked_size(what: str, size: int, limit: int) -> int:
    if size > limit:
        raise TooLarge(
            f"{what}: {size} bytes; the message limit is {limit}", size=size, limit=limit
        )
    return size


# ---- The framework -----------------------------------------------------------


def complete_framework(
    given: FrameworkInfo, user: str, hostname: str, role: str = ""
) -> FrameworkInfo:
    """Validate `given` and return a copy with the SDK's defaults filled in.

    The failover timeout defaults to one hour, because the protocol default of zero kills all tasks
    on a brief disconnect. `checkpoint` defaults to true, so that executors survive agent restarts.
    Setting `roles` adds the MULTI_ROLE capability. `role` applies if `given` names no role.
    """
    info = FrameworkInfo()
    info.CopyFrom(given)
    if not info.name:
        raise InvalidValue("framework.name", info.name, "must not be empty")
    if info.id.value:
        check_id("framework.id", info.id.value)
    if not info.user:
        info.user = user
    if not info.hostname:
        info.hostname = hostname
    if not info.HasField("failover_timeout"):
        info.failover_timeout = DEFAULT_FAILOVER_S
    if math.isinf(seconds("framework.failover_timeout", info.failover_timeout)):
        raise InvalidValue("framework.failover_timeout", info.failover_timeout, "must be finite")
    if not info.HasField("checkpoint"):
        info.checkpoint = True
    if info.roles and info.HasField("role"):
        raise InvalidValue("framework.role", info.role, "set either role or roles")
    if info.roles and not _has_capability(info, Capability.MULTI_ROLE):
        info.capabilities.add(type=Capability.MULTI_ROLE)
    # Do not give a MULTI_ROLE framework a default role. Having no roles means that it wants no
    # offers.
    if role and not info.HasField("role") and not _has_capability(info, Capability.MULTI_ROLE):
        info.role = role
    return info


def roles_of(info: FrameworkInfo) -> tuple[str, ...]:
    if _has_capability(info, Capability.MULTI_ROLE):
        return tuple(info.roles)
    return (info.role if info.HasField("role") else "*",)


def is_partition_aware(info: FrameworkInfo) -> bool:
    return _has_capability(info, Capability.PARTITION_AWARE)


def _has_capability(info: FrameworkInfo, capability: Capability.Type.ValueType) -> bool:
    return any(item.type == capability for item in info.capabilities)


# --- Offer filters -------------------------------------------------------------------------------


def min_free_of(min_free: Resources | Sequence[Resources]) -> OfferFilters:
    """Convert a minimum offer size, or a list of alternatives, to `OfferFilters`."""
    alternatives = [min_free] if isinstance(min_free, Resources) else list(min_free)
    filters = OfferFilters()
    entries = filters.min_allocatable_resources.quantities
    for bundle in alternatives:
        if bundle.ranges or bundle.sets or not bundle.scalars:
            raise InvalidValue(
                "min_free", str(bundle), "must be scalar resources such as cpus:1;mem:64"
            )
        entry = entries.add()
        for name, milli in bundle.scalars.items():
            entry.quantities[name].CopyFrom(Value.Scalar(value=milli / MILLI))
    # An empty list must still be set, because it disables the master's default minimum.
    filters.min_allocatable_resources.SetInParent()
    return filters


def role_constraints_of(
    hosts: Sequence[str] | None, given: RoleConstraints | None
) -> RoleConstraints | None:
    """Combine a host allowlist with other constraints. Return None if both are None."""
    if isinstance(hosts, str):
        raise InvalidValue("hosts", hosts, "must be a list of host names")
    if hosts is not None and not hosts:
        raise InvalidValue("hosts", "[]", "must name at least one host; None means all")
    if hosts is None:
        return given
    only = constraints.hosts_only(list(hosts))
    if given is None or not given.groups:
        return only
    both = RoleConstraints()
    for host in only.groups:
        for group in given.groups:
            both.groups.add(
                attribute_constraints=[*host.attribute_constraints, *group.attribute_constraints]
            )
    return both


def check_constraints(wanted: RoleConstraints) -> None:
    """Raise InvalidValue for constraints that the master would reject."""
    constraints.from_proto(
        "constraints", pb.OfferConstraints(role_constraints={"*": wanted}), ("*",)
    )
