"""Links and calls between a front end and the scheduling process, without processes."""

import asyncio
import marshal
from unittest.mock import Mock

import pytest

from master.api.frontend import channel, child_links
from master.api.frontend.child_calls import ChildCall
from master.api.frontend.child_links import ChildLinks
from master.api.frontend.remote_calls import WINDOW_BYTES, RemoteConnection, RemoteStream
from master.api.frontend.remote_links import Input, RemoteLinks
from master.api.http2 import frames, limits
from master.api.runtime.fair_queue import FairQueue
from master.api.runtime.links import Links
from master.api.runtime.shell import Shell
from master.api.stream_handler import Streams
from mesos_py.base.clock import SystemClock
from mesos_py.errors import NotLeader, Unauthenticated
from mesos_py.v1 import agent_pb2
from tests.kit.master.core import World
from tests.kit.master.http2 import Peer, Receiver, beginning, data, headers, message, reset, setting

PONG = agent_pb2.Calls(calls=[agent_pb2.Call(type=agent_pb2.Call.PONG)]).SerializeToString()


class Records(list):
    """A channel that keeps a copy of each record."""

    def send(self, *record):
        self.append(marshal.loads(marshal.dumps(record)))

    send_now = send

    def of(self, kind):
        return [record[1:] for record in self if record[0] == kind]


class Child(Peer):
    """A client of a front end. Streams 1 and 3 are links with the same numbers."""

    def __init__(self):
        super().__init__()
        self.records, self.streams = Records(), {}
        self.links = ChildLinks(self.records, 1, max_items=3, max_bytes=1000)
        self.send_bytes(beginning(), headers(1), headers(3))
        self.links.open(1, self.streams[1], is_agent=True)
        self.links.open(3, self.streams[3], is_agent=False)

    def opened(self, stream, path, headers):
        self.streams[stream.number] = stream
        stream.postpone()

    def next_round(self):
        self.links.next_input()
        return Input(*self.records.pop()[2:])

    def messages(self):
        return [(each[2], each[3][5:]) for each in self.take_frames() if each[0] == frames.DATA]


class Leader:
    """A scheduling process with one agent behind a front end."""

    def __init__(self):
        self.core, self.guard = Mock(next_deadline_s=lambda: None), Mock()
        self.records, self.links = Records(), Links(10, 1000)
        self.shell = Shell(self.core, SystemClock(), fair_queue=FairQueue(60))
        streams = Streams(self.shell, self.links, 7, self.guard)
        self.remote = RemoteLinks(self.records, 1, streams, self.guard)
        self.remote.open(1, "peer", Mock(), is_agent=True)
        ((_, self.link, _),) = self.records.of(channel.BEGIN_LINK)

    def receive(self, *messages):
        count = len(messages)
        self.remote.receive(Input(0.0, [self.link] * count, list(messages), count, [], []))


async def test_flooding_link_gets_one_share_per_round_and_closes_after_its_backlog():
    child = Child()
    flood = [bytes([each]) * child_links.SHARE_BYTES for each in range(3)]
    child.send_bytes(*(data(3, message(each)) for each in flood), reset(3), data(1, message(b"a")))
    rounds = [child.next_round() for _ in flood]
    assert [each.messages for each in rounds] == [[b"a", flood[0]], [flood[1]], [flood[2]]]
    assert [each.closed for each in rounds] == [[], [], [3]]


async def test_connection_is_not_read_while_too_much_input_awaits_a_login():
    child, body = Child(), bytes(10_000)
    count = 2 * limits.MAX_PENDING_BYTES // len(body)
    child.send_bytes(headers(5), data(5, message(body)) * count)
    child.send_bytes(data(5, b"", frames.END_STREAM))
    assert not child.transport.reading
    receiver = Receiver(child.streams[5])
    child.streams[5].resume(receiver)
    await child.fair_queue.take(lambda: True)
    assert (receiver.messages, receiver.callbacks) == ([body] * count, ["half closed"])
    assert child.transport.reading


async def test_stream_that_is_reset_during_its_login_is_reported_closed():
    child = Child()
    child.send_bytes(headers(5), data(5, message(b"a")), reset(5))
    child.links.open(5, child.streams[5], is_agent=True)
    sent = child.next_round()
    assert (sent.messages, sent.closed) == ([], [5])


async def test_output_is_grouped_by_link_and_ends_at_a_close():
    child = Child()
    child.links.output([1, 3, 3, 1, 3], [b"a", b"b", None, b"c", b"late"], b"epoch")
    assert dict(child.messages()) == {1: b"\n\1a\n\1cepoch", 3: b"\n\1b"}
    assert child.next_round().closed == [3]


async def test_slow_peer_is_disconnected_and_another_drains_at_the_end_of_the_term():
    child = Child()
    child.send_bytes(setting(frames.INITIAL_WINDOW, 0))
    child.links.output([1, 1, 1, 1, 3], [b"a"] * 5, b"")
    child.links.end(frames.OK, drain=True)
    sent = child.next_round()
    assert (sent.closed, sent.overflows) == ([1], 1)
    child.send_bytes(setting(frames.INITIAL_WINDOW, 100))
    assert child.messages() == [(3, b"\n\1a")]
    assert child.next_round().closed == [3]


async def test_call_pauses_until_its_client_reads():
    child = Child()
    child.send_bytes(setting(frames.INITIAL_WINDOW, 0), headers(5))
    call = ChildCall(5, child.streams[5], child.records)
    child.streams[5].resume(call)
    remote = RemoteStream(Records(), 5, RemoteConnection("peer", None))
    remote.send(bytes(WINDOW_BYTES))
    call.respond(bytes(WINDOW_BYTES))
    assert (remote.ready, child.records) == (False, [])
    child.send_bytes(setting(frames.INITIAL_WINDOW, 100))
    ((_, size),) = child.records.of(channel.WRITTEN)
    remote.written(size)
    assert remote.ready


@pytest.mark.parametrize("confirmed", [True, False])
async def test_input_and_output_wait_for_the_lease_and_end_with_the_term(confirmed):
    leader, before = Leader(), asyncio.all_tasks()
    leader.shell.lease.suspend()
    leader.receive(PONG)
    leader.links.encoded_to_agent(leader.link, b"event")
    await asyncio.sleep(0)
    assert (leader.core.agent_call.call_count, leader.records.of(channel.OUTPUT)) == (0, [])
    assert leader.shell.fair_queue.overloaded
    if confirmed:
        leader.shell.lease.resume()
    else:
        leader.shell.lease.end()
        leader.links.end(NotLeader(None), drain=False)
    await asyncio.gather(*asyncio.all_tasks() - before)
    await leader.shell.fair_queue.take(lambda: True)
    assert leader.core.agent_call.call_count == len(leader.records.of(channel.OUTPUT)) == confirmed
    assert len(leader.links) == confirmed
    assert not leader.shell.fair_queue.overloaded


async def test_batched_output_waits_for_the_release():
    leader = Leader()
    leader.links.release(hold=True)
    leader.links.encoded_to_agent(leader.link, b"event")
    leader.links.close(leader.link, "done")
    await asyncio.sleep(0)
    assert leader.links.has_held
    leader.links.release(hold=True)
    ((links, events, tail, _),) = leader.records.of(channel.OUTPUT)
    assert (links, events) == ([leader.link] * 2, [b"event", None])
    assert agent_pb2.Events.FromString(tail).epoch == 7


@pytest.mark.parametrize("cause", ["revoked", "malformed"])
async def test_input_in_transit_is_ignored_once_its_link_is_finished(cause):
    leader = Leader()
    if cause == "revoked":
        leader.guard.track.call_args.args[1](Unauthenticated("revoked"))
    else:
        leader.receive(b"\xff")
    leader.receive(PONG)
    leader.core.agent_call.assert_not_called()
    assert len(leader.records.of(channel.FINISH_LINK)) == 1


@pytest.mark.parametrize("returns", [True, False])
def test_interrupted_framework_gets_the_agent_timeout_once(returns):
    world = World()
    framework = world.framework(failover_timeout=0)
    world.core.link_interrupted(framework.link)
    framework.disconnect()
    world.advance(world.cluster.options.agent_timeout_s - 1)
    assert framework.id in world.cluster.frameworks
    if returns:
        framework.subscribe()
        framework.disconnect()
    else:
        world.advance(2)
    assert framework.id not in world.cluster.frameworks
