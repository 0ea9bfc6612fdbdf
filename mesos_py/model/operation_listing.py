"""Formatting of offer operations for the operator API."""

from __future__ import annotations

from collections.abc import Iterable

from mesos_py.v1 import types_pb2 as pb


def with_statuses(operations: Iterable[pb.Operation]) -> list[pb.Operation]:
    """Return copies whose `statuses` holds the latest status, or nothing while pending."""
    return [_listed(each) for each in operations]


def _listed(operation: pb.Operation) -> pb.Operation:
    listed = pb.Operation()
    listed.CopyFrom(operation)
    del listed.statuses[:]
    if listed.latest_status.state not in (pb.OPERATION_UNSUPPORTED, pb.OPERATION_PENDING):
        listed.statuses.append(listed.latest_status)
    return listed


__all__ = ["with_statuses"]
