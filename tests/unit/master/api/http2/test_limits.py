"""The per-connection limits of the built-in HTTP/2 server, under a manual clock."""

import itertools

import hpack
import pytest

from bench.kit.http2 import request_headers
from master.api.http2 import frames, limits
from master.api.http2.connection import TIMEOUT_CHECKS
from master.api.http2.frames import Code, frame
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

BURST = 200
PING = frame(frames.PING, 0, 0, bytes(8))


def connect():
    peer = Peer()
    peer.send_bytes(beginning())
    peer.numbers = itertools.count(1, 2)
    return peer


@pytest.fixture
async def peer(monkeypatch):
    monkeypatch.setattr(limits, "CONTROL_BURST", BURST)
    monkeypatch.setattr(limits, "RESET_BURST", BURST)
    return connect()


def complaint(peer):
    """Return the reason for ENHANCE_YOUR_CALM, or None if the connection is open."""
    if not peer.transport.closed:
        return None
    kind, _, _, payload = peer.take_frames()[-1]
    assert (kind, payload[7]) == (frames.GOAWAY, Code.ENHANCE_YOUR_CALM)
    return payload[8:].decode()


CONTROL = {
    "ping": PING,
    "ping ack": frame(frames.PING, frames.ACK, 0, bytes(8)),
    "settings": frame(frames.SETTINGS, 0, 0, b""),
    "settings ack": frame(frames.SETTINGS, frames.ACK, 0, b""),
    "empty data": data(1, b""),
    "only padding": data(1, b"\x02\x00\x00", frames.PADDED),
    "data on a closed stream": data(3, message(b"x")),
    "reset of a closed stream": reset(3),
    "headers on a closed stream": headers(3, block=b""),
    "priority": frame(frames.PRIORITY, 0, 9, bytes(5)),
    "connection window": window_update(0, 1),
    "stream window": window_update(1, 1),
    "goaway": frames.goaway(0, Code.NO_ERROR, ""),
    "unknown": frame(0x77, 0, 0, b""),
}


@pytest.mark.parametrize("name", CONTROL)
async def test_http2_control_frames_are_limited_to_a_burst_and_a_rate(peer, name):
    peer.send_bytes(headers(1), headers(3), reset(3))
    # The first SETTINGS frame and the reset have used two tokens.
    peer.send_bytes(CONTROL[name] * (BURST + 2 * limits.CONTROL_PER_MESSAGE - 2))
    for _ in range(3):
        peer.now_s += 1
        peer.send_bytes(CONTROL[name] * limits.CONTROL_PER_S)
    assert complaint(peer) is None
    peer.send_bytes(CONTROL[name])
    assert complaint(peer) == "too many control frames"


RESETS = {
    "by the client": lambda n: headers(n) + reset(n),
    "oversized message": lambda n: (
        headers(n) + data(n, b"\0" + (rpc.MAX_MESSAGE_BYTES + 1).to_bytes(4))
    ),
    "invalid compression": lambda n: headers(n) + data(n, b"\x01\0\0\0\0"),
    "truncated message": lambda n: headers(n) + data(n, b"\0", frames.END_STREAM),
    "not grpc": lambda n: headers(n, block=b"\x83"),
}


@pytest.mark.parametrize("name", RESETS)
async def test_stream_resets_are_limited_to_a_burst_and_a_rate(peer, name):
    def provoke(count):
        peer.send_bytes(*(RESETS[name](next(peer.numbers)) for _ in range(count)))

    provoke(BURST)
    peer.now_s += 0.125
    provoke(limits.RESETS_PER_S // 8 + 1)
    assert complaint(peer) is None
    provoke(1)
    assert complaint(peer) == "too many reset or rejected streams"


async def test_http2_streams_beyond_the_maximum_are_refused_and_count_as_resets(peer, monkeypatch):
    monkeypatch.setattr(limits, "MAX_STREAMS", 2)
    peer.send_bytes(headers(1), headers(3), headers(5))
    assert list(peer.connection.streams) == [1, 3]
    assert peer.take_frames()[-1] == (frames.RST_STREAM, 0, 5, Code.REFUSED_STREAM.to_bytes(4))
    peer.send_bytes(*(headers(7 + 2 * n) for n in range(BURST + 1)))
    assert complaint(peer) == "too many reset or rejected streams"


@pytest.mark.long
async def test_ping_and_reset_burst_limits_do_not_grow_while_idle():
    pinging, resetting = connect(), connect()
    pinging.now_s = resetting.now_s = 3600
    pinging.send_bytes(PING * 10_000)
    resetting.send_bytes(*(headers(n) + reset(n) for n in range(1, 20_000, 2)))
    assert (complaint(pinging), complaint(resetting)) == (None, None)
    pinging.send_bytes(PING)
    resetting.send_bytes(headers(20_001), reset(20_001), headers(20_003))
    assert complaint(pinging) == "too many control frames"
    assert complaint(resetting) == "too many reset or rejected streams"


async def test_http2_client_cancelling_half_of_its_calls_stays_within_the_reset_limit(peer):
    for _ in range(3 * BURST):
        answered, cancelled = next(peer.numbers), next(peer.numbers)
        peer.open(answered).stream.send(b"response")
        peer.send_bytes(reset(answered), PING, headers(cancelled), reset(cancelled), PING)
    assert complaint(peer) is None


async def test_http2_client_may_cancel_all_of_its_streams_at_once(peer):
    numbers = list(itertools.islice(peer.numbers, 3 * BURST))
    peer.send_bytes(*map(headers, numbers), *map(reset, numbers))
    assert (complaint(peer), peer.connection.streams) == (None, {})


async def test_control_frames_in_response_to_messages_are_not_rate_limited(peer):
    streams = [peer.open(next(peer.numbers)).stream for _ in range(250)]
    for stream in streams * 4:
        stream.send(b"event")
        peer.send_bytes(window_update(0, 10), window_update(stream.number, 10), PING)
        peer.send_bytes(
            setting(frames.INITIAL_WINDOW, 70_000), data(stream.number, message(b"call"))
        )
    assert complaint(peer) is None


@pytest.mark.parametrize(("step", "reason"), [(512, None), (1, "too many control frames")])
async def test_small_window_updates_are_allowed_but_bytewise_ones_hit_the_rate_limit(
    peer, step, reason
):
    peer.send_bytes(setting(frames.INITIAL_WINDOW, 0))
    peer.open().stream.send(bytes(1_000_000))
    peer.send_bytes((window_update(1, step) + window_update(0, step)) * (2 * BURST))
    assert complaint(peer) == reason


async def test_http2_frames_that_affect_many_streams_use_more_of_the_rate_limit(peer):
    peer.send_bytes(*(headers(next(peer.numbers)) for _ in range(1000)))
    peer.connection.control_budget.tokens = 110
    peer.send_bytes(*(setting(frames.INITIAL_WINDOW, n) for n in range(10)))
    assert complaint(peer) is None
    peer.send_bytes(PING)
    assert complaint(peer) == "too many control frames"


async def test_large_header_blocks_that_open_no_stream_use_more_of_the_rate_limit(peer):
    peer.send_bytes(
        headers(1), reset(1), headers(1, block=frames.header(b"a", bytes(16 * 2 * BURST)))
    )
    assert complaint(peer) == "too many control frames"


@pytest.mark.parametrize(("count", "reason"), [(16, None), (17, "too many CONTINUATION frames")])
async def test_empty_continuation_frames_are_limited(peer, count, reason):
    peer.send_bytes(headers(1, 0), frame(frames.CONTINUATION, 0, 1, b"") * (count - 1))
    peer.send_bytes(frame(frames.CONTINUATION, frames.END_HEADERS, 1, b""))
    assert (complaint(peer), peer.paths) == (reason, [] if reason else [METHOD])


def repeated_header(count):
    """Return a request with `count` 4 KB headers, which all refer to one new table entry."""
    indexed = b"\x40" + frames.header(b"a", bytes(4000))[1:]
    return request_headers("host:1", METHOD) + indexed + b"\xbe" * (count - 1)


async def test_oversized_headers_fail_only_their_call_and_still_update_the_hpack_table(peer):
    bystander = peer.open(1)
    peer.take_frames()
    peer.send_bytes(headers(3, block=repeated_header(5)), data(3, message(b"late")))
    response = dict(hpack.Decoder().decode(peer.take_frames()[0][3]))
    assert response["grpc-status"] == "8"
    assert response["grpc-message"] == "metadata exceeds the limit of 16384 bytes"
    peer.send_bytes(headers(5, block=request_headers("host:1", METHOD) + b"\xbe"))
    assert (complaint(peer), bystander.callbacks, list(peer.receivers)) == (None, [], [1, 5])


async def test_headers_beyond_the_hard_limit_after_decoding_end_the_connection(peer):
    peer.send_bytes(headers(1, block=repeated_header(17)))
    assert complaint(peer) == "headers exceed the limit of 65536 bytes"


@pytest.mark.parametrize(("count", "reason"), [(32, None), (33, "too many SETTINGS entries")])
async def test_http2_settings_entries_are_limited(peer, count, reason):
    peer.send_bytes(frame(frames.SETTINGS, 0, 0, bytes(6) * count))
    assert complaint(peer) == reason


@pytest.mark.parametrize("step", [0, 1, 5], ids=["silent", "slow preface", "slow settings"])
async def test_a_client_that_does_not_finish_the_http2_preface_is_disconnected(step):
    peer = Peer()
    for check in range(TIMEOUT_CHECKS + 1):
        assert complaint(peer) is None
        if step:
            peer.send_bytes(beginning()[check * step : (check + 1) * step])
        peer.connection.check_keepalive()
    assert complaint(peer) == "HTTP/2 preface timed out"


async def test_a_client_that_does_not_read_the_goaway_is_aborted(peer):
    peer.send_bytes(PING * (BURST + 1))
    for _ in range(2 * TIMEOUT_CHECKS + 1):
        peer.send_bytes(PING)
        peer.connection.check_keepalive()
    assert peer.transport.aborted
