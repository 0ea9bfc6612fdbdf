"""The scale benchmark's shared connections, timer wheel, task rate and verdict."""

import asyncio
import struct
from collections import Counter

import pytest

from bench import scale
from bench.kit.http2 import Connection
from bench.kit.peers import World
from bench.processes import BenchFailed
from bench.scale.workload import TICK_S, Durations, Load, TimerWheel
from master.api.http2 import frames as wire
from master.api.http2.frames import frame
from tests.unit.bench.test_failover import Receiver, Transport, message


@pytest.fixture
async def connection():
    made = Connection("127.0.0.1:5050")
    transport = Transport()
    made.connection_made(transport)
    transport.written = b""
    return made


def frames(connection):
    connection._flush()
    data, found = connection._transport.written, []
    connection._transport.written = b""
    while data:
        word, _, stream = struct.unpack_from(">IBI", data)
        found.append((word & 0xFF, stream, data[9 : 9 + (word >> 8)]))
        data = data[9 + (word >> 8) :]
    return found


async def test_interleaved_http2_streams_each_receive_only_their_own_messages(connection):
    receivers = {
        connection.open("/s/M", receiver): receiver for receiver in (Receiver(), Receiver())
    }
    first, second = receivers
    assert [f[:2] for f in frames(connection)] == [(wire.HEADERS, 1), (wire.HEADERS, 3)]
    whole = message(b"two") + message(b"three")
    data = frame(wire.DATA, 0, second, whole[:9]) + frame(wire.DATA, 0, first, message(b"one"))
    data += frame(wire.DATA, 0, second, whole[9:])
    for byte in data:
        connection.data_received(bytes([byte]))
    assert receivers[first].messages == [b"one"]
    assert receivers[second].messages == [b"two", b"three"]
    connection.data_received(frame(wire.HEADERS, wire.END_STREAM, first, b""))
    assert (receivers[first].ends, receivers[second].ends) == (1, 0)


async def test_data_beyond_the_flow_control_window_waits_and_keeps_its_order(connection):
    stream = connection.open("/s/M", Receiver())
    frames(connection)
    large = bytes(100_000)
    connection.send(stream, large)
    connection.send(stream, b"last")
    sent = b"".join(f[2] for f in frames(connection))
    assert len(sent) <= wire.DEFAULT_WINDOW
    for opened in (stream, 0):
        update = struct.pack(">I", 1_000_000)
        connection.data_received(frame(wire.WINDOW_UPDATE, 0, opened, update))
    sent += b"".join(f[2] for f in frames(connection))
    assert sent == message(large) + message(b"last")


async def test_timer_wheel_fires_due_callbacks_and_never_early(monkeypatch):
    loop = asyncio.get_running_loop()
    wheel, called = TimerWheel(), []
    begun_s = loop.time()
    ended = asyncio.Event()
    wheel.call_in(0.0, lambda what: called.append((what, loop.time())), "a")
    wheel.call_in(TICK_S, lambda _: ended.set(), "b")
    await ended.wait()
    assert [what for what, _ in called] == ["a"]
    assert loop.time() - begun_s >= TICK_S


def test_rate_scales_the_task_durations_and_the_time_to_fill():
    load = Load(agents=90_000).at_rate(3000)
    assert (load.rate, load.task_s, load.task_sd_s, load.fill_within_s) == (3000, 60, 20, 180)


def test_rate_that_needs_too_short_tasks_is_refused():
    with pytest.raises(BenchFailed, match="at most 1000 with 1000 agents"):
        Load(agents=1000).at_rate(1001)


@pytest.mark.parametrize(
    ("running", "verdict", "errors"),
    [(1990, "sustained", []), (1500, "NOT sustained", ["a probe timed out"])],
)
def test_result_says_whether_the_rate_was_sustained_and_lists_errors(
    monkeypatch, running, verdict, errors
):
    steady = {"running": running, "seconds": 10, "launched": 1000, "probes": [{"finished": 10.1}]}
    steady |= {"cpu_s": 6, "generator_cpu_s": 4, "memory_bytes": 0}
    steady |= {"programs": {"main": {"cpu_s": 5}}}
    monkeypatch.setattr(scale, "measure", lambda *args: {"steady": steady, "complaints": errors})
    monkeypatch.setattr(scale, "_rows", lambda *args: [])
    result = scale.run(False, scale.Options(sizes=[1000], rate=100))
    assert result.notes[0].startswith(f"1000 agents at 100 tasks/s: {verdict},")
    assert "scheduling process used 50%" in result.notes[0]
    assert result.errors == [f"1000: {error}" for error in errors]


def test_tasks_finish_at_an_even_rate_after_the_cluster_has_filled_slowly():
    world, load, ends = World(), Load(agents=7500), Counter()
    durations = Durations(world, load)
    for second in range(100):
        world.finished += ends[second]
        free = load.agents * load.slots - (world.launched - world.finished)
        for _ in range(min(free, 800)):
            world.launched += 1
            ends[second + max(1, round(durations.next_s()))] += 1
    rates = [sum(ends[first + n] for n in range(10)) / 10 for first in range(40, 100, 10)]
    assert rates == pytest.approx([load.rate] * 6, rel=0.05)
