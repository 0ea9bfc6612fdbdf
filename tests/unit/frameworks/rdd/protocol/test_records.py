from __future__ import annotations

import copy
import pickle

import pytest

from frameworks.rdd.executor import worker_messages
from frameworks.rdd.protocol import messages


@pytest.mark.parametrize(
    "record",
    [
        messages.CancelTask(7, "a reason"),
        messages.Killed("of one field"),
        messages.TaskEnded(1, messages.Succeeded(result=b"x", accumulators=b"y")),
        messages.Forget(stages=("a",)),
        worker_messages.Ready(7),
        worker_messages.Reply(None, ValueError("x")),
    ],
)
def test_rdd_protocol_records_round_trip_through_pickle_and_copy(record):
    found = pickle.loads(pickle.dumps(record, protocol=5))
    assert repr(found) == repr(record)
    assert type(found) is type(record)
    assert repr(copy.copy(record)) == repr(record)
