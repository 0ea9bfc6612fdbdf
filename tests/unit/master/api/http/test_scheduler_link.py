"""The outgoing queue of an HTTP scheduler stream."""

import json
from typing import Any

import pytest

from master.api.http.scheduler_link import EventFormat, SchedulerLink
from master.api.runtime.links import Links
from mesos_py.http.media import Media
from mesos_py.http.recordio import Reader
from mesos_py.transport.outbox import Outbox
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

Event = sched.Event


def link(
    media: Media = Media.JSON, *, extensions: bool = False, echoed: bool = False
) -> SchedulerLink:
    form = EventFormat(
        media, extensions=extensions, refined_resources=False, heartbeat_after_event=echoed
    )
    return SchedulerLink(1, "peer", Outbox(), form, "id", lambda agent_id: None)


def records(of: SchedulerLink) -> list[Any]:
    # Each entry holds one record, so that it can be sent as one chunk.
    found = [record for entry in of.queue.take() for record in Reader().feed(entry)]
    return [json.loads(record) for record in found]


def error() -> Event:
    return Event(type=Event.ERROR, error=Event.Error(message="no"))


def test_each_event_is_queued_as_one_recordio_record() -> None:
    to = link()
    to.put(Event(type=Event.HEARTBEAT))
    to.put(error())
    assert records(to) == [{"type": "HEARTBEAT"}, {"type": "ERROR", "error": {"message": "no"}}]


@pytest.mark.parametrize("kind", [Event.REFUSED, Event.STANDBY, Event.NEEDS, Event.GUARANTEE])
def test_extension_events_are_sent_only_with_extensions_enabled(kind: Event.Type.ValueType) -> None:
    for extensions in (False, True):
        to = link(extensions=extensions)
        to.put(Event(type=kind))
        assert len(to.queue) == extensions


def test_heartbeat_after_event_option_adds_a_heartbeat_after_each_non_heartbeat_event() -> None:
    to = link(echoed=True)
    to.put(error())
    to.put(Event(type=Event.HEARTBEAT))
    assert [record["type"] for record in records(to)] == ["ERROR", "HEARTBEAT", "HEARTBEAT"]


def test_revocation_inverse_offers_are_dropped_without_extensions() -> None:
    to = link()
    event = Event(type=Event.INVERSE_OFFERS)
    event.inverse_offers.inverse_offers.add().revocation.reason = "r"
    to.put(event)
    assert len(to.queue) == 0


def test_protobuf_encoding_includes_required_fields_that_are_zero() -> None:
    to = link(Media.PROTOBUF)
    event = Event(type=Event.UPDATE)
    event.update.status.state = pb.TASK_STARTING
    to.put(event)
    (entry,) = to.queue.take()
    assert entry.endswith(b"\x10\x00")


async def test_http_scheduler_stream_can_be_opened_receive_events_and_be_removed() -> None:
    links = Links(10, 1000)
    form = EventFormat(
        Media.JSON, extensions=False, refined_resources=False, heartbeat_after_event=False
    )

    def make(number: int, peer: str, queue: Outbox[bytes]) -> SchedulerLink:
        return SchedulerLink(number, peer, queue, form, "id", lambda agent_id: None)

    made = links.open_as(make, "peer", lambda: None)
    assert links.get(made.number) is made
    links.to_framework(made.number, error())
    assert [record["type"] for record in records(made)] == ["ERROR"]
    links.forget(made)
    assert links.get(made.number) is None
