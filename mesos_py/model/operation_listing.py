"""Formatting of offer operations for the operator API."""

from __future__ import annotations

from collections.abc import Iterable

from mesos_py.v1 import types_pb2 as pb


def with_statuses(operations: Iterable[pb.Operation]) -> list[pb.Operation]:
    """Return copies whose `statuses` holds the latest status, or nothing while pending."""
    return [_with_status(each) for each in operations]


def _with_status(operation: pb.Operation) -> pb.Operation:
    copy = pb.Operation()
    copy.CopyFrom(operation)
    del copy.statuses[:]
    if copy.latest_status.state not in (pb.OPERATION_UNSUPPORTED, pb.OPERATION_PENDING):
        copy.statuses.append(copy.latest_status)
    return copy


__all__ = ["with_statuses"]
