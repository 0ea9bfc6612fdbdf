"""The order in which a busy server runs TLS handshakes."""

import asyncio
import threading
from unittest.mock import Mock

import pytest

from master.api.http2 import handshakes
from master.api.runtime.fair_queue import FairQueue


class BusyServer:
    """A server with time for one step per loop iteration."""

    def __init__(self):
        self.steps = []
        self.finished = asyncio.Queue()
        self.queue = FairQueue(0)
        self.handshakes = handshakes.Handshakes(self.queue, Mock(), self.step("backlog"))

    def step(self, name):
        return lambda: self.steps.append(name)

    def add(self, name, started=False):
        self.queue.can_run_now()  # Spends the budget.
        handshake = Mock(finish_step=lambda: self.finish(name))
        self.handshakes.schedule(handshake, started=started)
        return handshake

    def finish(self, name):
        self.steps.append(name)
        self.finished.put_nowait(name)

    async def drain(self, count):
        async with asyncio.timeout(60):
            for _ in range(count):
                await self.finished.get()
        return self.steps


@pytest.fixture
async def server(monkeypatch):
    monkeypatch.setattr(handshakes, "BACKLOG_S", 3600)
    monkeypatch.setattr(handshakes, "FINISH_S", 0)
    busy = BusyServer()
    yield busy
    busy.handshakes.abort_all()


async def test_started_handshakes_finish_before_the_newest_client_starts(server):
    server.add("old")
    server.add("started", started=True)
    server.add("new")
    server.handshakes.remove(server.add("disconnected"))
    assert await server.drain(3) == ["started", "new", "old"]


async def test_connected_peer_waits_for_one_turn_of_handshakes(server):
    for _ in range(100):
        server.add("handshake")
    await server.drain(1)
    before = len(server.steps)
    server.queue.queue(server.step("message"))
    assert (await server.drain(99)).index("message") <= before + 1


async def test_handshake_backlog_is_reported_while_it_lasts(server, monkeypatch):
    monkeypatch.setattr(handshakes, "BACKLOG_S", 0)
    monkeypatch.setattr(handshakes, "BATCH", 1)
    monkeypatch.setattr(handshakes, "MAX_RUNNING", 1)
    for name in "abc":
        server.add(name)
    await server.drain(3)
    await server.queue.take(lambda: True)
    assert server.steps == ["backlog", "c", "backlog", "b", "backlog", "a"]


async def test_client_that_left_the_queue_costs_no_cryptography(server):
    server.add("waiting")
    gone = server.add("gone", started=True)
    gone.begin_step.return_value = False
    assert await server.drain(1) == ["waiting"]
    gone.run_step.assert_not_called()


async def test_slow_handshakes_leave_the_loop_free_and_only_a_limited_number_begin(server):
    release = threading.Event()
    flood = [server.add("handshake") for _ in range(2 * handshakes.MAX_RUNNING)]
    flood[-1].run_step = lambda: release.wait(60)
    try:
        for _ in range(3):
            await server.queue.take(lambda: True)
        assert sum(each.begin_step.called for each in flood) == handshakes.MAX_RUNNING
        assert server.steps == []
    finally:
        release.set()
    assert len(await server.drain(len(flood))) == len(flood)


async def test_handshakes_run_immediately_again_after_a_backlog(server):
    server.add("queued")
    await server.drain(1)
    for _ in range(2):
        await server.queue.take(lambda: True)
    server.queue.can_run_now = lambda: True
    server.add("immediate")
    assert server.steps == ["queued", "immediate"]
