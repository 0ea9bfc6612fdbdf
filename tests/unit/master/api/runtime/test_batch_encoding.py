"""Concatenation of encoded entries into a valid batch message."""

import pytest

from master.api.runtime.batch_encoding import entry
from mesos_py.v1 import agent_pb2
from mesos_py.v1 import scheduler_pb2 as sched


# Sizes around those at which the length prefix grows by a byte and the lookup table ends.
@pytest.mark.parametrize("size", [0, 1, 100, 127, 128, 1000, 1023, 1024, 16_383, 16_384, 3_000_000])
def test_concatenated_encoded_events_equal_the_serialized_batch_message(size):
    events = [
        sched.Event(type=sched.Event.MESSAGE, message=sched.Event.Message(data=b"x" * more))
        for more in (size, max(0, size - 10), 0)
    ]
    assert b"".join(map(entry, events)) == sched.Events(events=events).SerializeToString()


def test_encoded_event_batch_parses_with_an_epoch_field_appended():
    ping = agent_pb2.Event(type=agent_pb2.Event.PING, ping=agent_pb2.Event.Ping(sequence=7))
    tail = agent_pb2.Events(epoch=3).SerializeToString()
    batch = agent_pb2.Events.FromString(entry(ping) + entry(ping) + tail)
    assert batch == agent_pb2.Events(events=[ping, ping], epoch=3)
