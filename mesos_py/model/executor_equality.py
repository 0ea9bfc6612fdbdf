"""Comparison of `ExecutorInfo` messages."""

from __future__ import annotations

from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb


def same_executor(known: pb.ExecutorInfo, given: pb.ExecutorInfo) -> bool:
    """Return whether `given` describes the same executor as the already validated `known`.

    Resources are compared by value, because RESERVATION_REFINEMENT and MULTI_ROLE change how a
    framework encodes them. Raises InvalidResources if `given` has invalid resources.
    """
    if known == given:
        return True
    if _without_resources(known) != _without_resources(given):
        return False
    roles = [_roles(each) for each in (known, given)]
    if all(roles) and roles[0] != roles[1]:
        return False
    field = "executor.resources"
    return Resources.from_proto(field, known.resources) == Resources.from_proto(
        field, given.resources
    )


def _without_resources(info: pb.ExecutorInfo) -> pb.ExecutorInfo:
    rest = pb.ExecutorInfo()
    rest.CopyFrom(info)
    del rest.resources[:]
    return rest


def _roles(info: pb.ExecutorInfo) -> set[str]:
    """Return the roles that the executor's resources are allocated to."""
    return {
        each.allocation_info.role for each in info.resources if each.HasField("allocation_info")
    }


__all__ = ["same_executor"]
