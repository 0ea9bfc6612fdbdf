"""The warden client: protocol versions, and batching of a busy warden's messages."""

from __future__ import annotations

import asyncio
import socket

from agent.containers.warden import protocol
from agent.containers.warden.client import BUSY_STARTS, Attached, WardenClient


def test_version_of_a_warden_is_read_from_its_ready_message():
    messages = [["have", "c1", 7], ["ended", "c2", 0], ["ready", 5], ["started", "c3", 8]]
    with socket.socket(socket.AF_UNIX) as link:
        assert Attached(link, 1, messages, protocol.Unpacker()).version == 5


STARTED, ENDED = ["started", "c0", 7], ["ended", "c0", 0]


class Recorder(asyncio.Queue):
    def on_warden_messages(self, messages):
        self.put_nowait(messages)

    def warden_lost(self):
        self.put_nowait("lost")


def client_after_first_exit(starts: int) -> tuple[WardenClient, Recorder]:
    """Request `starts` containers, then receive the start and the exit of the first one."""
    seen = Recorder()
    client = WardenClient(seen)
    for number in range(starts):
        client.send(["start", {"id": f"c{number}"}])
    for message in (STARTED, ENDED):
        client.data_received(protocol.pack([message]))
    return client, seen


async def test_messages_of_a_warden_with_few_queued_starts_are_delivered_at_once():
    _, seen = client_after_first_exit(BUSY_STARTS + 1)
    assert [seen.get_nowait(), seen.get_nowait()] == [[STARTED], [ENDED]]


async def test_messages_of_a_busy_warden_are_delivered_in_one_batch():
    _, seen = client_after_first_exit(BUSY_STARTS + 2)
    assert await seen.get() == [STARTED, ENDED]


async def test_collected_messages_are_delivered_once_the_warden_has_caught_up():
    client, seen = client_after_first_exit(BUSY_STARTS + 2)
    failed = ["failed", "c1", "no such file"]
    client.data_received(protocol.pack([failed]))
    assert seen.get_nowait() == [STARTED, ENDED, failed]


async def test_collected_messages_are_delivered_before_the_loss_of_the_warden(monkeypatch):
    client, seen = client_after_first_exit(BUSY_STARTS + 2)
    monkeypatch.setattr(client, "_reap", lambda: -9)
    client.connection_lost(None)
    assert [seen.get_nowait(), seen.get_nowait()] == [[STARTED, ENDED], "lost"]
