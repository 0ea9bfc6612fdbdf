"""The peers of `bench/http`: what they parse and how they respond."""

import asyncio
import json
from collections.abc import Sequence

import pytest

from bench.http import Options, polled_rows, rate_rows
from bench.http.baseline import BaselineServer
from bench.http.client import ChunkDecoder, ConnectionPool, EventStream, PooledConnection
from bench.http.pollers import Poller, PollStats
from bench.http.transports import JsonObject, decode_event, encode_call, event_to_dict
from bench.http.workload import Scheduler, baseline_request
from mesos_py.base.address import Address
from mesos_py.http import binary, jsonpb
from mesos_py.http.media import Media
from mesos_py.http.recordio import framed
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb

HOST = Address("127.0.0.1", 5050)


class Transport(asyncio.Transport):
    def __init__(self):
        super().__init__()
        self.written, self.aborted = [], False

    def write(self, data):
        self.written.append(data)

    def is_closing(self):
        return self.aborted

    def abort(self):
        self.aborted = True


class Lines:
    """A transport that records a scheduler's calls."""

    def __init__(self) -> None:
        self.calls: list[JsonObject] = []

    def send(self, calls: Sequence[JsonObject]) -> None:
        self.calls += calls

    def error(self) -> str:
        return ""

    def close(self) -> None:
        pass


def update(state=pb.TASK_RUNNING, uuid=b"u" * 16, task_id="t"):
    event = sched.Event(type=sched.Event.UPDATE)
    status = event.update.status
    status.task_id.value, status.agent_id.value = task_id, "a"
    status.state, status.uuid = state, uuid
    return event


def offers(*ids):
    event = sched.Event(type=sched.Event.OFFERS)
    for each in ids:
        offer = event.offers.offers.add(hostname="h")
        offer.id.value, offer.agent_id.value = each, f"agent-of-{each}"
        offer.framework_id.value = "f"
    return event


@pytest.mark.parametrize("step", [1, 2, 7, 1000])
def test_chunked_encoding_is_decoded_for_any_split(step):
    data = b"3\r\nabc\r\na\r\n0123456789\r\n0\r\n\r\n"
    chunks, found = ChunkDecoder(), []
    for at in range(0, len(data), step):
        found += chunks.feed(data[at : at + step])
    assert found == [b"abc", b"0123456789"]
    assert chunks.ended


async def test_event_stream_delivers_records_and_detects_its_end():
    got: list[bytes] = []
    stream = EventStream(b"request", got.append)
    stream.connection_made(Transport())
    answer = b"HTTP/1.1 200 OK\r\nMesos-Stream-Id: s-1\r\n\r\n"
    answer += b"".join(b"%x\r\n%b\r\n" % (len(framed(r)), framed(r)) for r in (b"one", b"two"))
    for byte in answer:
        stream.data_received(bytes([byte]))
    assert (stream.stream_id, got, stream.failed) == ("s-1", [b"one", b"two"], "")
    stream.data_received(b"0\r\n\r\n")
    assert "ended" in stream.failed


async def test_refused_event_stream_reports_the_http_status():
    stream = EventStream(b"request", print)
    stream.connection_made(Transport())
    stream.data_received(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 2\r\n\r\nno")
    stream.connection_lost(None)
    assert stream.opened.is_set()
    assert "403" in stream.failed


def test_pooled_connection_sends_one_call_at_a_time():
    callers = ConnectionPool(HOST, "application/json", "s")
    only, transport = PooledConnection(callers), Transport()
    only.connection_made(transport)
    callers._free = [only]
    for body in (b"1", b"2", b"3"):
        callers.send(body)
    assert len(transport.written) == 1
    only.data_received(b"HTTP/1.1 202 Accepted\r\n")
    assert len(transport.written) == 1
    only.data_received(b"\r\n")
    only.data_received(b"HTTP/1.1 400 Bad Request\r\nContent-Length: 3\r\n\r\nwhy")
    assert [each[-1:] for each in transport.written] == [b"1", b"2", b"3"]
    assert callers.sent == 3
    assert len(callers.refused) == 1


@pytest.mark.parametrize("media", list(Media))
@pytest.mark.parametrize("event", [update(), offers("o1", "o2")], ids=["update", "offers"])
def test_events_decode_to_the_same_values_in_json_and_protobuf(media, event):
    seen, wanted = decode_event(media.dumps(event), media), event_to_dict(event)
    if media is Media.JSON:
        full = json.loads(jsonpb.dumps(event))
        assert seen == full
        return
    assert seen == wanted
    reported = json.loads(jsonpb.dumps(event))
    assert wanted["type"] == reported["type"]
    if event.type == sched.Event.UPDATE:
        status = reported["update"]["status"]
        assert wanted["update"]["status"] == {
            name: status[name] for name in wanted["update"]["status"]
        }
    else:
        assert [each["id"] for each in wanted["offers"]["offers"]] == [
            each["id"] for each in reported["offers"]["offers"]
        ]


def test_calls_encode_to_the_same_message_in_every_format():
    call = {"type": "KILL", "framework_id": {"value": "f"}, "kill": {"task_id": {"value": "t"}}}
    wanted = jsonpb.from_object(sched.Call, call)
    assert jsonpb.loads(sched.Call, encode_call(call, Media.JSON)) == wanted
    assert binary.loads(sched.Call, encode_call(call, Media.PROTOBUF)) == wanted
    assert sched.Call.FromString(encode_call(call, None)) == wanted


def scheduler():
    made, line = Scheduler("s", 2), Lines()
    made._transport = line
    made.framework_id = "f"
    return made, line


def hear(made, event):
    made.received(b"record", [event_to_dict(event)])


def test_benchmark_scheduler_batches_declines_and_sends_one_accept_per_offer():
    made, line = scheduler()
    hear(made, offers("o1", "o2"))
    assert [call["type"] for call in line.calls] == ["DECLINE"]
    assert [each["value"] for each in line.calls[0]["decline"]["offer_ids"]] == ["o1", "o2"]
    made.launching = True
    hear(made, offers("o3", "o4"))
    assert [call["type"] for call in line.calls[1:]] == ["ACCEPT", "ACCEPT"]
    assert (made.launched, made.offers, made.offer_events) == (4, 4, 2)


def test_benchmark_scheduler_acknowledges_only_updates_with_a_uuid():
    made, line = scheduler()
    hear(made, update())
    hear(made, update(pb.TASK_FINISHED))
    assert [call["type"] for call in line.calls] == ["ACKNOWLEDGE"] * 2
    assert (made.updates, made.finished, made.errors) == (2, 1, [])
    hear(made, update(pb.TASK_LOST, b""))
    assert len(line.calls) == 2
    assert made.errors


def test_benchmark_scheduler_reconciles_again_once_all_tasks_are_answered():
    made, line = scheduler()
    made.reconcile()
    asked = len(line.calls[0]["reconcile"]["tasks"])
    for _ in range(asked):
        hear(made, update(pb.TASK_LOST, b"", "unknown-1"))
    assert [call["type"] for call in line.calls] == ["RECONCILE"] * 2
    made.stop_reconciling()
    # A response still in flight after the stop is not an error.
    hear(made, update(pb.TASK_LOST, b"", "unknown-1"))
    assert not made.errors


def test_http_benchmark_baseline_request_has_first_record_and_at_once_fields():
    asked = json.loads(baseline_request(b"first", b"record", 3))
    assert set(asked) == {"first", "record", "at_once"}
    assert BaselineServer()._streams == {}


async def test_benchmark_http_poller_reads_whole_responses_and_counts_refusals():
    seen, transport = PollStats(), Transport()
    poller = Poller(b"GET", 1000.0, seen, lambda: True)
    poller.connection_made(transport)
    for status in (b"200 OK", b"503 Service Unavailable"):
        poller._send_request()
        answer = b"HTTP/1.1 " + status + b"\r\nContent-Length: 5\r\n\r\n12345"
        for byte in answer:
            poller.data_received(bytes([byte]))
    assert transport.written == [b"GET"] * 2
    assert (len(seen.latencies_ms), seen.refused) == (2, 1)


def window(server, form, phase, events):
    return {
        "server": server,
        "form": form,
        "phase": phase,
        "events": events,
        "seconds": 2.0,
        "cpu_s": 1.0,
        "own_cpu_s": 0.1,
        "record_bytes": 100,
        "record_events": 1.0,
    }


def test_benchmark_rate_rows_report_rates_cpu_costs_and_ratios():
    found = [
        window("master", "HTTP, JSON", "updates", 1000),
        window("floor", "HTTP, JSON", "updates", 4000),
        window("mesos", "HTTP, JSON", "updates", 500),
        window("mesos", "HTTP, JSON", "answers", 4000),
        window("master", "gRPC", "updates", 2000),
        window("master", "gRPC", "offers", 0),
    ]
    assert [(row.what, row.value.median, row.floor) for row in rate_rows(found)] == [
        ("status updates, HTTP, JSON", 500.0, False),
        ("  CPU per event", 1000.0, False),
        ("  bare aiohttp, the same bytes", 250.0, True),
        ("  CPU relative to the row above", 4.0, False),
        ("  CPU relative to gRPC", 2.0, False),
        ("  Apache Mesos", 250.0, False),
        ("  Mesos CPU per event", 2000.0, False),
        ("  CPU relative to the row above", 0.5, False),
        ("status updates, gRPC", 1000.0, False),
        ("  CPU per event", 500.0, False),
    ]


def test_http_benchmark_takes_its_latency_baseline_from_periods_without_polling():
    windows = [
        {"on": on, "took_ms": took, "cpu_s": 1.0, "seconds": 4.0}
        for on, took in ((False, [1.0, 2.0]), (True, [3.0, 4.0]))
    ]
    pages = {"answers": 8, "refused": 0, "p50_ms": 1.0, "p99_ms": 2.0}
    rows = polled_rows({"windows": windows, "pages": pages})
    assert [(row.value.median, row.floor) for row in rows[:4]] == [
        (1.0, True),
        (3.0, False),
        (2.0, True),
        (4.0, False),
    ]


def test_apache_mesos_comparison_is_off_by_default():
    assert Options().mesos is None
