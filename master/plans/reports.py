"""Convert the results of plan checks to API messages and JSON."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from google.protobuf.json_format import MessageToDict
from google.protobuf.message import Message

from master.allocator.plan.model import Plan
from master.plans.checks import Checked
from master.plans.diff import Change
from mesos_py.resources.vector import MILLI
from mesos_py.v1 import plan_pb2 as pl


def quantity(plan: Plan, units: Iterable[int]) -> dict[str, float]:
    """Convert plan units to amounts by name."""
    pairs = zip(plan.dimensions, units, strict=True)
    return {name: each if plan.rules.units == "slots" else each / MILLI for name, each in pairs}


def review_of(checked: Checked, changes: Iterable[Change] = ()) -> pl.Review:
    """Build the review of a checked plan."""
    review = pl.Review()
    for each in checked.problems:
        review.problems.add(
            code=each.code,
            message=each.message,
            consumer=each.consumer,
            key=each.key,
            interval=each.interval,
            group=each.group,
        )
    for change in changes:
        review.changes.add(**change._asdict())
    for time in checked.return_times:
        review.return_times.add(**time._asdict())
    for sums in checked.balances:
        assert checked.plan is not None
        review.balances.add(
            group=sums.group,
            default_group=sums.group == checked.plan.default_group,
            interval=sums.interval,
            total=quantity(checked.plan, sums.total),
            balance=quantity(checked.plan, sums.unowned),
        )
    return review


def as_dict(message: Message) -> dict[str, Any]:
    """Convert a plan message to JSON values, including its empty fields."""
    found: dict[str, Any] = _whole_numbers(
        MessageToDict(
            message, always_print_fields_with_no_presence=True, preserving_proto_field_name=True
        )
    )
    return found


def _whole_numbers(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _whole_numbers(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_whole_numbers(each) for each in value]
    return int(value) if isinstance(value, float) and value.is_integer() else value
