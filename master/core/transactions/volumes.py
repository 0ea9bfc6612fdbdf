"""Let a claim create or grow the persistent volume that its task uses.

Until the task launches, the claim stands for the disk from which the volume will be made. Quota,
bookings and earmarks therefore need not know about the operations, and a rejected claim leaves no
reservation behind.
"""

from __future__ import annotations

from collections.abc import Sequence

from master.core.offers import resource_operations
from master.core.offers.launch_plan import LaunchPlan, Operation, ValidTask
from master.core.state.cluster import Cluster
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.resources import Resources
from mesos_py.resources.conversions import conversion_of
from mesos_py.security.authorization.volumes import reserves_with_volume


def needed_before(plan: LaunchPlan, valid: ValidTask, operations: Sequence[Operation]) -> Resources:
    """Return what a claim takes from the free resources. Raises MesosPyError if it is malformed."""
    *first, last = operations
    is_volume = last.type in (Operation.CREATE, Operation.GROW_VOLUME)
    if not is_volume or [each.type for each in first] not in ([], [Operation.RESERVE]):
        reason = "must be one CREATE or GROW_VOLUME, after at most one RESERVE"
        raise InvalidValue("operations", len(operations), reason)
    needed = used = valid.needed
    for operation in reversed(operations):
        if operation.HasField("id"):
            raise InvalidValue("operations.id", operation.id.value, "is not supported in a claim")
        resource_operations.check_resource_count(operation)
        consumed, converted = conversion_of(operation, plan.total)
        if len(converted.names()) != 1 or used.select(converted.names()) != converted:
            reason = "must produce exactly one volume of the task, or the disk for that volume"
            raise InvalidValue("operations", str(converted), reason)
        needed, used = needed - converted + consumed, consumed
    return needed


def refusal(c: Cluster, plan: LaunchPlan, valid: ValidTask) -> str:
    """Return why a claim's operations cannot be applied even with free resources, or ""."""
    trial = LaunchPlan(plan.framework, plan.agent, plan.role, valid.needed)
    trial.total = plan.total
    try:
        _add_operations(c, trial, valid.operations)
    except MesosPyError as error:
        return error.message
    return ""


def include(c: Cluster, plan: LaunchPlan, valid: ValidTask) -> None:
    """Add a claim's operations and its task to a plan. Raises MesosPyError."""
    if valid.operations:
        _add_operations(c, plan, valid.operations)
        valid = ValidTask(valid.info, valid.task, valid.executor, valid.task.resources)
        if valid.executor is not None:
            valid.needed += valid.executor.resources
    plan.include(valid)


def _add_operations(c: Cluster, plan: LaunchPlan, operations: Sequence[Operation]) -> None:
    caller = plan.framework.caller
    may_reserve = caller.is_job and reserves_with_volume(caller)
    for each in operations:
        plan.add_operation(c, each, authorized=may_reserve and each.type == Operation.RESERVE)
