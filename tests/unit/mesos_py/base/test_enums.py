"""Names of enum values, including values that only a newer peer knows."""

import pytest

from mesos_py.base.enums import name_of
from mesos_py.v1 import scheduler_pb2, types_pb2


@pytest.mark.parametrize(
    ("names", "number", "name"),
    [
        (types_pb2.TaskState, types_pb2.TASK_RUNNING, "TASK_RUNNING"),
        (scheduler_pb2.Call.Type, 3, "ACCEPT"),
        (scheduler_pb2.Call.Type, 77, "77"),
        (types_pb2.TaskStatus.Reason, -5, "-5"),
    ],
)
def test_enum_name_of_returns_the_name_or_the_number_if_unknown(names, number, name):
    assert name_of(names, number) == name
