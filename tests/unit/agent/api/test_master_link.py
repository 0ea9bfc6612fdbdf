"""Calls queued for the master, and their batching into messages."""

import asyncio
from typing import Any

import pytest

from agent.api.master_link import MasterLink
from mesos_py.base.address import Address
from mesos_py.election import Backoff, StandaloneDetector
from mesos_py.transport.rpc import MAX_MESSAGE_BYTES
from mesos_py.v1 import agent_pb2
from mesos_py.v1.types_pb2 import NetworkUsage

Call = agent_pb2.Call


class Talk:
    """A stub of an open stream."""

    def wake(self) -> None: ...

    def expect(self, seconds: float) -> None: ...


@pytest.mark.long
def test_large_operation_updates_are_batched_below_the_message_size_limit():
    """Cover a bug: 1,000 operations, estimated at 512 bytes each, exceeded the message limit."""
    someone: Any = None
    link = MasterLink(someone, someone, Backoff(1, 1, lambda: 0.5), "this run")
    link._conversation, link._registered = Talk(), True  # type: ignore[assignment]
    reported = Call(type=Call.UPDATE_OPERATION)
    reported.update_operation.operation.info.id.value = "x" * 100_000
    count = 2 * MAX_MESSAGE_BYTES // reported.ByteSize()
    for _ in range(count):
        assert link.send(reported)
    batches = []
    while (batch := link._next_batch()) is not None:
        batches.append(batch)
    assert sum(len(batch.calls) for batch in batches) == count
    assert max(batch.ByteSize() for batch in batches) < MAX_MESSAGE_BYTES


class Asked(StandaloneDetector):
    """A detector that never finds a leader and records whether it was asked."""

    def __init__(self) -> None:
        super().__init__([Address("127.0.0.1", 1)])
        self.asked = asyncio.Event()

    async def leader(self) -> Address:
        self.asked.set()
        return await asyncio.Future()


class Unready:
    """An agent that must persist state before it may register."""

    def __init__(self) -> None:
        self.waited_for, self.ready = asyncio.Event(), asyncio.Event()

    async def may_register(self) -> None:
        self.waited_for.set()
        await self.ready.wait()


async def test_agent_looks_up_the_leader_only_when_it_is_ready_to_register():
    detector, agent = Asked(), Unready()
    link = MasterLink(detector, agent, Backoff(1, 1, lambda: 0.5), "this run")  # type: ignore[arg-type]
    running = asyncio.create_task(link.run())
    await agent.waited_for.wait()
    await asyncio.sleep(0)
    assert not detector.asked.is_set()
    agent.ready.set()
    await detector.asked.wait()
    running.cancel()
    await asyncio.wait([running])


def register(link):
    link._conversation = talk = Talk()
    registered = agent_pb2.Event.Registered()
    event = agent_pb2.Event(type=agent_pb2.Event.REGISTERED, registered=registered)
    assert link._handle_register_reply(agent_pb2.Events(events=[event]), talk) is None


def network_reports(link, *rates):
    """Pass measurements to the link and return the sent rates that it has queued."""
    for rate in rates:
        link.report_network(None if rate is None else NetworkUsage(sent_mbps=rate))
    updates = [call.update_network for call in (link._next_batch() or agent_pb2.Calls()).calls]
    return [each.usage.sent_mbps if each.HasField("usage") else None for each in updates]


async def test_network_usage_is_sent_after_each_registration_and_on_change():
    link = MasterLink(None, None, Backoff(1, 1, lambda: 0.5), "this run")
    assert network_reports(link, 50, 0) == []
    register(link)
    assert network_reports(link) == [0]
    # Small changes add up, because they are compared with the last report.
    assert network_reports(link, 2, 4, 6, 8) == [6]
    register(link)
    assert network_reports(link) == [8]
    assert network_reports(link, None, None, 8) == [None, 8]
