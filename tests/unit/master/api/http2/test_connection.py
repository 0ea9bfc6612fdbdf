"""The built-in HTTP/2 server's connection, at the byte level."""

import asyncio
import gzip
import random
import struct
import zlib

import hpack
import pytest

from bench.kit.http2 import request_headers
from master.api.http2 import frames
from master.api.http2.connection import CONNECTION_WINDOW, TIMEOUT_CHECKS
from master.api.http2.frames import Code, frame
from master.api.http2.stream import STREAM_WINDOW
from mesos_py.transport import rpc
from tests.kit.master.http2 import (
    METHOD,
    Peer,
    beginning,
    data,
    headers,
    message,
    reset,
    setting,
    window_update,
)


@pytest.fixture
async def peer():
    found = Peer()
    found.send_bytes(beginning())
    found.take_frames()
    return found


async def test_http2_frames_split_at_any_byte_are_reassembled():
    peer = Peer()
    payload = beginning() + headers(1) + data(1, message(b"one") + message(b"")[:3])
    payload += data(1, message(b"")[3:] + message(b"three"), frames.END_STREAM)
    for byte in payload:
        peer.send_bytes(bytes([byte]))
    assert peer.paths == [METHOD]
    assert peer.receivers[1].messages == [b"one", b"", b"three"]
    assert peer.receivers[1].callbacks == ["half closed"]


async def test_padding_priority_and_continuation_frames_are_parsed(peer):
    block = request_headers("host:1", METHOD)
    first = bytes([2]) + bytes(5) + block[:4] + bytes(2)
    flags = frames.PADDED | frames.PRIORITIZED
    peer.send_bytes(headers(1, flags, first), frame(frames.CONTINUATION, 4, 1, block[4:]))
    peer.send_bytes(data(1, bytes([3]) + message(b"x") + bytes(3), frames.PADDED))
    assert peer.paths == [METHOD]
    assert peer.receivers[1].messages == [b"x"]


async def test_grpc_response_starts_with_headers_and_ends_with_a_status_trailer(peer):
    stream = peer.open().stream
    stream.send(b"answer")
    stream.finish(frames.trailer(5, "not 100 %"))
    first, body, last, stop = peer.take_frames()
    assert first == (frames.HEADERS, frames.END_HEADERS, 1, frames.RESPONSE_HEADERS)
    assert body == (frames.DATA, 0, 1, message(b"answer"))
    assert last[:3] == (frames.HEADERS, frames.END_HEADERS | frames.END_STREAM, 1)
    assert b"grpc-status\x015" in last[3]
    assert b"not 100 %25" in last[3]
    # The peer has not closed its side, so it is told to stop sending.
    assert stop == (frames.RST_STREAM, 0, 1, bytes(4))
    assert not peer.connection.streams


async def test_http2_sending_respects_the_stream_and_connection_windows(peer):
    stream = peer.open().stream
    body = bytes(100_000)
    stream.send(body)
    stream.finish(frames.trailer(0))
    sent = [f for f in peer.take_frames() if f[0] == frames.DATA]
    assert sum(len(f[3]) for f in sent) == frames.DEFAULT_WINDOW
    assert max(len(f[3]) for f in sent) <= frames.FRAME_BYTES
    assert not stream.ready
    peer.send_bytes(frame(frames.WINDOW_UPDATE, 0, 1, struct.pack(">I", 1_000_000)))
    assert peer.take_frames() == []  # the connection window is closed
    peer.send_bytes(frame(frames.WINDOW_UPDATE, 0, 0, struct.pack(">I", 1_000_000)))
    rest = peer.take_frames()
    whole = b"".join(f[3] for f in [*sent, *rest] if f[0] == frames.DATA)
    assert whole == message(body)
    assert [f[0] for f in rest[-2:]] == [frames.HEADERS, frames.RST_STREAM]


async def test_blocked_stream_is_notified_when_it_becomes_writable(peer):
    receiver = peer.open()
    peer.send_bytes(
        frame(frames.SETTINGS, 0, 0, struct.pack(">HI", frames.INITIAL_WINDOW, 0)),
    )
    assert not receiver.stream.ready
    peer.connection.wait(receiver.stream)
    peer.send_bytes(frame(frames.WINDOW_UPDATE, 0, 1, struct.pack(">I", 10)))
    assert receiver.callbacks == ["writable"]
    peer.connection.pause_writing()
    assert not receiver.stream.ready
    peer.connection.wait(receiver.stream)
    peer.connection.resume_writing()
    assert receiver.callbacks == ["writable", "writable"]


async def test_stream_window_is_replenished_only_when_messages_are_consumed(peer):
    receiver = peer.open()
    receiver.takes = False
    size = STREAM_WINDOW // 2
    parts = [message(bytes(size))[at : at + 10_000] for at in range(0, size + 5, 10_000)]
    peer.send_bytes(*(data(1, part) for part in parts))
    opened = [f for f in peer.take_frames() if f[0] == frames.WINDOW_UPDATE]
    assert opened == []
    receiver.stream.grant(size + 5)
    (window,) = peer.take_frames()
    assert window[:3] == (frames.WINDOW_UPDATE, 0, 1)
    assert int.from_bytes(window[3], "big") >= size


async def test_http2_connection_window_is_replenished_for_data_read(peer):
    receiver = peer.open()
    part = data(1, message(bytes(16_000)))
    count = CONNECTION_WINDOW // 2 // 16_005 + 1
    for _ in range(count):
        peer.send_bytes(part)
    assert len(receiver.messages) == count
    opened = [f for f in peer.take_frames() if f[0] == frames.WINDOW_UPDATE and f[2] == 0]
    assert len(opened) == 1


async def test_message_larger_than_the_http2_window_is_received_whole(peer):
    receiver = peer.open()
    whole = message(bytes(3 * STREAM_WINDOW))
    sent = 0
    allowed = STREAM_WINDOW
    while sent < len(whole):
        part = whole[sent : min(sent + 16_000, allowed)]
        assert part, "the window was not opened again"
        peer.send_bytes(data(1, part))
        sent += len(part)
        for kind, _, number, payload in peer.take_frames():
            if kind == frames.WINDOW_UPDATE and number == 1:
                allowed += int.from_bytes(payload, "big")
    assert receiver.messages == [whole[5:]]


async def test_window_updates_never_exceed_the_bytes_received(peer):
    """Guard against the window growing without bound with each multi-frame message."""
    receiver = peer.open()
    whole = message(bytes(STREAM_WINDOW)) + message(b"small")
    sent, opened = 0, 0
    for _ in range(4):
        for at in range(0, len(whole), 16_000):
            part = whole[at : at + 16_000]
            peer.send_bytes(data(1, part))
            sent += len(part)
            opened += sum(
                int.from_bytes(payload, "big")
                for kind, _, number, payload in peer.take_frames()
                if kind == frames.WINDOW_UPDATE and number == 1
            )
            assert opened <= sent
    assert len(receiver.messages) == 8
    assert sent - opened < STREAM_WINDOW // 2


async def test_unconsumed_large_messages_apply_backpressure(peer):
    receiver = peer.open()
    receiver.takes = False
    whole, sent, allowed = message(bytes(2 * STREAM_WINDOW)) * 3, 0, STREAM_WINDOW
    taken = 0
    while sent < len(whole):
        part = whole[sent : min(sent + 16_000, allowed)]
        if not part:
            assert len(receiver.messages) > taken, "the window was not opened again"
            receiver.stream.grant(len(receiver.messages[taken]) + 5)
            taken += 1
        else:
            peer.send_bytes(data(1, part))
            sent += len(part)
        for kind, _, number, payload in peer.take_frames():
            if kind == frames.WINDOW_UPDATE and number == 1:
                allowed += int.from_bytes(payload, "big")
        # At most one message beyond the consumed ones is ever let in completely.
        assert len(receiver.messages) <= taken + 1


async def test_data_arriving_on_a_failed_stream_is_dropped_while_trailers_wait(peer):
    receiver = peer.open()
    receiver.stream.send(bytes(100_000))
    peer.send_bytes(data(1, struct.pack(">BI", 0, rpc.MAX_MESSAGE_BYTES + 1)))
    assert receiver.callbacks == ["gone"]
    peer.take_frames()
    for _ in range(20):
        peer.send_bytes(data(1, bytes([1]) * 16_000))
    opened = [f for f in peer.take_frames() if f[0] == frames.WINDOW_UPDATE and f[2] == 1]
    assert sum(int.from_bytes(f[3], "big") for f in opened) >= STREAM_WINDOW // 2
    assert receiver.messages == []


async def test_client_that_pings_without_reading_is_disconnected(peer, monkeypatch):
    monkeypatch.setattr("master.api.http2.limits.MAX_UNREAD", 10)
    ping = frame(frames.PING, 0, 0, bytes(8))
    peer.send_bytes(ping * 20)
    peer.connection.pause_writing()
    peer.send_bytes(ping * 10)
    peer.connection.resume_writing()
    peer.connection.pause_writing()
    peer.send_bytes(ping * 10)
    assert not peer.transport.closed
    peer.send_bytes(ping)
    kind, _, _, payload = peer.take_frames()[-1]
    assert (kind, payload[7]) == (frames.GOAWAY, Code.ENHANCE_YOUR_CALM)
    assert peer.transport.closed


async def test_stream_opened_after_goaway_is_refused(peer):
    first = peer.open(1)
    peer.connection.go_away()
    peer.send_bytes(headers(3), data(1, message(b"x")))
    assert list(peer.receivers) == [1]
    assert first.messages == [b"x"]
    refused = (frames.RST_STREAM, 0, 3, bytes([0, 0, 0, Code.REFUSED_STREAM]))
    assert peer.take_frames()[-1] == refused


@pytest.mark.parametrize(
    ("payload", "code"),
    [
        (struct.pack(">BI", 1, 3) + b"abc", 13),
        (struct.pack(">BI", 0, rpc.MAX_MESSAGE_BYTES + 1), 8),
    ],
    ids=["compressed without an encoding", "too large"],
)
async def test_oversized_or_wrongly_compressed_message_fails_its_call(peer, payload, code):
    receiver = peer.open()
    peer.send_bytes(data(1, payload))
    assert receiver.callbacks == ["gone"]
    assert b"grpc-status" + bytes([len(str(code))]) + str(code).encode() in peer.take_frames()[0][3]


def open_compressed(peer, encoding):
    block = request_headers("host:1", METHOD) + frames.header(b"grpc-encoding", encoding.encode())
    peer.send_bytes(headers(1, block=block))
    return peer.receivers[1]


def say_compressed(peer, body, flag=1):
    """Send a message in as many frames as it needs, and return its size on the wire."""
    whole = struct.pack(">BI", flag, len(body)) + body
    for at in range(0, len(whole), frames.FRAME_BYTES):
        peer.send_bytes(data(1, whole[at : at + frames.FRAME_BYTES]))
    return len(whole)


def response_headers(peer):
    blocks = [payload for kind, _, _, payload in peer.take_frames() if kind == frames.HEADERS]
    return dict(hpack.Decoder().decode(blocks[-1]))


@pytest.mark.parametrize(
    ("encoding", "compress"), [("gzip", gzip.compress), ("deflate", zlib.compress)]
)
async def test_compressed_and_plain_messages_can_be_mixed(peer, encoding, compress):
    receiver = open_compressed(peer, encoding)
    say_compressed(peer, compress(b"one"))
    peer.send_bytes(data(1, message(b"two")))
    say_compressed(peer, compress(b""))
    assert receiver.messages == [b"one", b"two", b""]


@pytest.mark.parametrize(
    ("encoding", "flag", "body", "code", "text"),
    [
        ("snappy", 1, b"abc", "12", "grpc-encoding: 'snappy': is not supported"),
        ("gzip", 2, gzip.compress(b"abc"), "13", "invalid compression flag 2"),
        ("gzip", 1, b"abc", "13", "invalid gzip data"),
        ("gzip", 1, gzip.compress(b"abc")[:-1], "13", "truncated or trailing"),
        ("gzip", 1, gzip.compress(b"abc") + b"x", "13", "truncated or trailing"),
        ("gzip", 1, gzip.compress(bytes(1001)), "8", "exceeds the limit of 1000 bytes"),
    ],
    ids=["unknown", "flag", "corrupt", "truncated", "trailing", "too large"],
)
async def test_an_undecodable_message_ends_its_call_and_lists_the_encodings(
    peer, monkeypatch, encoding, flag, body, code, text
):
    monkeypatch.setattr(rpc, "MAX_MESSAGE_BYTES", 1000)
    receiver = open_compressed(peer, encoding)
    say_compressed(peer, body, flag)
    assert (receiver.messages, receiver.callbacks) == ([], ["gone"])
    found = response_headers(peer)
    assert (found["grpc-status"], found["grpc-accept-encoding"]) == (code, "identity,deflate,gzip")
    assert text in found["grpc-message"]


@pytest.mark.parametrize("held", [False, True])
async def test_window_credit_counts_compressed_bytes(peer, held):
    receiver = open_compressed(peer, "gzip")
    receiver.takes = not held
    # The random half keeps it above the threshold for a WINDOW_UPDATE.
    plain = random.Random(1).randbytes(STREAM_WINDOW) + bytes(STREAM_WINDOW)
    sent = say_compressed(peer, gzip.compress(plain))
    if held:
        receiver.stream.grant(len(plain) + frames.PREFIX_BYTES)
    updates = [
        each for each in peer.take_frames() if each[0] == frames.WINDOW_UPDATE and each[2] == 1
    ]
    granted = sum(int.from_bytes(each[3], "big") for each in updates)
    assert granted + receiver.stream._credit == sent


async def test_unconsumed_decompressed_data_is_bounded(peer, monkeypatch):
    monkeypatch.setattr(rpc, "MAX_MESSAGE_BYTES", 1000)
    receiver = open_compressed(peer, "gzip")
    receiver.takes = False
    for _ in range(5):
        say_compressed(peer, gzip.compress(bytes(1000)))
    assert (len(receiver.messages), receiver.callbacks) == (2, ["gone"])
    assert response_headers(peer)["grpc-status"] == "8"


@pytest.mark.parametrize(("size", "update"), [(0, b"\x20"), (100, b"\x20"), (4096, b"")])
async def test_smaller_hpack_table_is_acknowledged_only_in_the_next_header_block(
    peer, size, update
):
    first, second = peer.open(1), peer.open(3)
    peer.send_bytes(
        frame(frames.SETTINGS, 0, 0, struct.pack(">HI", frames.HEADER_TABLE_SIZE, size))
    )
    first.stream.send(b"x")
    second.stream.send(b"x")
    blocks = [payload for kind, _, _, payload in peer.take_frames() if kind == frames.HEADERS]
    assert blocks == [update + frames.RESPONSE_HEADERS, frames.RESPONSE_HEADERS]


async def test_rst_stream_closes_only_that_stream(peer):
    first, second = peer.open(1), peer.open(3)
    peer.send_bytes(frame(frames.RST_STREAM, 0, 1, bytes(4)), data(1, message(b"late")))
    peer.send_bytes(data(3, message(b"x")))
    assert first.callbacks == ["gone"]
    assert second.messages == [b"x"]
    first.stream.finish(frames.trailer(0))
    assert peer.take_frames() == []


async def test_connection_loss_notifies_all_streams(peer):
    receivers = [peer.open(1), peer.open(3)]
    peer.connection.connection_lost(None)
    assert [r.callbacks for r in receivers] == [["gone"], ["gone"]]
    assert peer.lost_connections == [peer.connection]


async def test_http2_pings_and_settings_are_acknowledged(peer):
    peer.send_bytes(frame(frames.PING, 0, 0, b"12345678"), frame(frames.SETTINGS, 0, 0, b""))
    assert peer.take_frames() == [
        (frames.PING, frames.ACK, 0, b"12345678"),
        (frames.SETTINGS, frames.ACK, 0, b""),
    ]


@pytest.mark.parametrize(
    ("block", "status"),
    [(b"\x83\x86\x04\x01/", "415"), (b"\x82" + request_headers("host:1", METHOD)[1:], "405")],
    ids=["no content type", "GET"],
)
async def test_a_request_that_is_not_grpc_gets_an_http_error(peer, block, status):
    peer.send_bytes(headers(1, frames.END_HEADERS | frames.END_STREAM, block))
    assert response_headers(peer)[":status"] == status
    assert (peer.paths, peer.connection.streams) == ([], {})


@pytest.mark.parametrize(
    ("content_type", "accepted"),
    [
        ("application/grpc+proto", True),
        ("Application/gRPC; charset=utf-8", True),
        ("application/grpc+json", False),
        ("application/grpc-web", False),
        ("application/grpc-web+proto", False),
    ],
)
async def test_only_grpc_with_protobuf_is_accepted(peer, content_type, accepted):
    block = hpack.Encoder().encode(
        {":method": "POST", ":path": METHOD, "content-type": content_type}
    )
    peer.send_bytes(headers(1, frames.END_HEADERS | frames.END_STREAM, block))
    assert peer.paths == [METHOD] * accepted
    assert accepted or response_headers(peer)[":status"] == "415"


async def test_trailers_for_a_closed_stream_are_ignored(peer):
    trailers = headers(1, frames.END_HEADERS | frames.END_STREAM, frames.header(b"a", b"b"))
    peer.open().stream.reset()
    peer.send_bytes(trailers)
    assert not peer.transport.closed


async def test_a_grpc_stream_that_ends_within_a_message_fails(peer):
    receiver = peer.open()
    peer.send_bytes(data(1, message(b"abc")[:-1], frames.END_STREAM))
    assert receiver.callbacks == ["gone"]
    assert response_headers(peer)["grpc-status"] == "13"


async def test_a_peer_that_ignores_flow_control_cannot_fill_the_backlog(peer, monkeypatch):
    monkeypatch.setattr(rpc, "MAX_MESSAGE_BYTES", 16_000)
    receiver = peer.open()
    receiver.takes = False
    for _ in range(100):
        peer.send_bytes(data(1, message(bytes(16_000))))
        receiver.stream.release(receiver.messages.pop())
    assert receiver.callbacks == []
    peer.send_bytes(data(1, message(bytes(16_000))) * 100)
    assert (len(receiver.messages), receiver.callbacks) == (35, ["gone"])
    assert response_headers(peer)["grpc-status"] == "8"


async def test_http2_stream_that_finishes_on_a_window_update_is_not_leaked(peer):
    stream = peer.open().stream
    stream.send(bytes(100_000))
    stream.finish(frames.OK)
    peer.send_bytes(window_update(1, 100_000), window_update(0, 100_000))
    assert (peer.connection.streams, peer.connection._waiting) == ({}, {})


async def test_a_later_goaway_does_not_raise_the_last_stream_id(peer):
    peer.open(1)
    peer.connection.go_away()
    peer.send_bytes(headers(3), headers(4))
    assert [f[3][:4] for f in peer.take_frames() if f[0] == frames.GOAWAY] == [b"\0\0\0\1"] * 2


async def test_first_http2_frame_must_be_settings():
    peer = Peer()
    peer.send_bytes(frames.PREFACE, headers(1))
    assert peer.take_frames()[-1][3].endswith(b"expected a SETTINGS frame")


BROKEN = {
    "no http/2": (b"GET / HTTP/1.1\r\n\r\n", None),
    "frame too large": (struct.pack(">IBI", 20_000 << 8, 0, 1), Code.FRAME_SIZE_ERROR),
    "stream of a server": (headers(2), Code.PROTOCOL_ERROR),
    "data on no stream": (data(7, b"x"), Code.PROTOCOL_ERROR),
    "headers cut off": (headers(1, 0) + frame(frames.PING, 0, 0, bytes(8)), Code.PROTOCOL_ERROR),
    "continued nothing": (frame(frames.CONTINUATION, 4, 1, b""), Code.PROTOCOL_ERROR),
    "headers of nothing": (headers(1, block=b"\xff\xff\xff\xff\xff\x7f"), Code.COMPRESSION_ERROR),
    "padded beyond": (headers(1) + data(1, b"\x09x", frames.PADDED), Code.PROTOCOL_ERROR),
    "opened by nothing": (frame(frames.WINDOW_UPDATE, 0, 0, bytes(4)), Code.PROTOCOL_ERROR),
    "promise": (frame(frames.PUSH_PROMISE, 0, 1, bytes(4)), Code.PROTOCOL_ERROR),
    "settings cut": (frame(frames.SETTINGS, 0, 0, b"12345"), Code.FRAME_SIZE_ERROR),
    "window too wide": (
        frame(frames.WINDOW_UPDATE, 0, 0, struct.pack(">I", frames.MAX_WINDOW)),
        Code.FLOW_CONTROL_ERROR,
    ),
    "window of 0": (headers(1) + window_update(1, 0), Code.PROTOCOL_ERROR),
    "window of an idle stream": (window_update(1, 1), Code.PROTOCOL_ERROR),
    "reset of an idle stream": (reset(1), Code.PROTOCOL_ERROR),
    "short reset": (headers(1) + frame(frames.RST_STREAM, 0, 1, b"x"), Code.FRAME_SIZE_ERROR),
    "ping on a stream": (frame(frames.PING, 0, 1, bytes(8)), Code.PROTOCOL_ERROR),
    "headers on stream 0": (headers(0), Code.PROTOCOL_ERROR),
    "short priority": (headers(1, frames.PRIORITIZED, b"x"), Code.FRAME_SIZE_ERROR),
    "unfinished trailers": (headers(1) + headers(1, block=b""), Code.PROTOCOL_ERROR),
    "request on a skipped stream": (headers(5) + headers(3), Code.PROTOCOL_ERROR),
    "request on a closed stream": (headers(1) + reset(1) + headers(1), Code.PROTOCOL_ERROR),
    "ack with entries": (frame(frames.SETTINGS, frames.ACK, 0, bytes(6)), Code.FRAME_SIZE_ERROR),
    "small frame size": (setting(frames.MAX_FRAME_SIZE, 100), Code.PROTOCOL_ERROR),
    "setting overflows a window": (
        headers(1) + window_update(1, 1) + setting(frames.INITIAL_WINDOW, frames.MAX_WINDOW),
        Code.FLOW_CONTROL_ERROR,
    ),
    "endless headers": (
        headers(1, 0) + frame(frames.CONTINUATION, 0, 1, bytes(16_000)) * 5,
        Code.ENHANCE_YOUR_CALM,
    ),
}


@pytest.mark.parametrize("name", list(BROKEN))
async def test_protocol_violation_closes_the_connection_with_goaway(name):
    data, code = BROKEN[name]
    peer = Peer()
    peer.send_bytes((beginning() if code is not None else b"") + data)
    kind, _, _, payload = peer.take_frames()[-1]
    assert kind == frames.GOAWAY
    assert int.from_bytes(payload[4:8], "big") == (code or Code.PROTOCOL_ERROR)
    assert peer.transport.closed


async def test_http2_input_beyond_the_time_budget_is_deferred_and_pauses_reading(monkeypatch):
    loop, now = asyncio.get_running_loop(), [100.0]
    monkeypatch.setattr(loop, "time", lambda: now[0])
    peer = Peer(budget_s=0.02)
    peer.send_bytes(beginning())
    receiver = peer.open()

    def received(message):
        now[0] += 0.015
        receiver.messages.append(message)
        return True

    receiver.received = received
    peer.send_bytes(*(data(1, message(bytes([n]))) for n in range(6)))
    assert len(receiver.messages) == 2
    assert peer.fair_queue.has_backlog
    peer.send_bytes(data(1, message(b"more")))
    assert peer.transport.reading
    peer.send_bytes(data(1, message(bytes(5000))))
    assert not peer.transport.reading
    for _ in range(10):
        await asyncio.sleep(0)
    assert receiver.messages == [*(bytes([n]) for n in range(6)), b"more", bytes(5000)]
    assert peer.transport.reading


async def test_an_idle_peer_is_pinged_and_a_dead_one_is_disconnected(peer):
    def check(times):
        for _ in range(times):
            peer.connection.check_keepalive()
        return [f[0] for f in peer.take_frames()]

    assert check(TIMEOUT_CHECKS) == []
    assert check(TIMEOUT_CHECKS) == [frames.PING]
    peer.send_bytes(frame(frames.PING, frames.ACK, 0, bytes(8)))
    assert check(2 * TIMEOUT_CHECKS) == [frames.PING]
    assert not peer.transport.aborted
    check(1)
    assert peer.transport.aborted
