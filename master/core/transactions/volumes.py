"""Let a transaction create or grow the persistent volumes that its task uses.

The volume operations are applied only when the task launches. Until then, the transaction simply
asks for the disk from which the volume will be made. Quota, bookings and waiting transactions can
thus ignore the operations, and a rejected launch leaves no reservation behind.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

from master.core.offers import resource_operations
from master.core.offers.launch_plan import LaunchPlan, Operation, ValidTask
from master.core.state.cluster import Cluster
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.resources import Resources
from mesos_py.resources.conversions import conversion_of
from mesos_py.security.authorization.volumes import reserves_with_volume

_MAX_OPERATIONS: Final = 16


def needed_before(plan: LaunchPlan, valid: ValidTask, operations: Sequence[Operation]) -> Resources:
    """Return the resources that a task requires before its volume operations are applied.

    Raises MesosPyError if the operations are malformed.
    """
    kinds = [each.type for each in operations]
    # Each RESERVE stands for the operation after it, which must make a volume.
    made = [
        after if kind == Operation.RESERVE else kind for kind, after in pairwise([*kinds, None])
    ]
    if len(kinds) > _MAX_OPERATIONS or not {Operation.CREATE, Operation.GROW_VOLUME} >= set(made):
        reason = "must be one CREATE or GROW_VOLUME for each volume, after at most one RESERVE"
        raise InvalidValue(
            "operations", len(operations), f"{reason}, and at most {_MAX_OPERATIONS}"
        )
    needed = used = unmade = valid.needed
    for operation in reversed(operations):
        is_volume = operation.type != Operation.RESERVE
        used = unmade if is_volume else used
        if operation.HasField("id"):
            raise InvalidValue("operations.id", operation.id.value, "is not supported in a claim")
        resource_operations.check_resource_count(operation)
        consumed, converted = conversion_of(operation, plan.total)
        if len(converted.names()) != 1 or used.select(converted.names()) != converted:
            reason = "must produce exactly one volume of the task, or the disk for that volume"
            raise InvalidValue("operations", str(converted), reason)
        needed, used = needed - converted + consumed, consumed
        unmade = unmade - converted if is_volume else unmade
    return needed


def refusal(c: Cluster, plan: LaunchPlan, valid: ValidTask) -> str:
    """Return why a task's volume operations would fail even with enough free resources, or ""."""
    trial = LaunchPlan(plan.framework, plan.agent, plan.role, valid.needed)
    trial.total = plan.total
    try:
        _add_operations(c, trial, valid.operations)
    except MesosPyError as error:
        return error.message
    return ""


def include(c: Cluster, plan: LaunchPlan, valid: ValidTask) -> None:
    """Add a task and its volume operations to a `LaunchPlan`. Raises MesosPyError."""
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
