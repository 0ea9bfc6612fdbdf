"""Queueing for a fetcher, and the timeout of a fetch."""

import asyncio

import pytest

from agent.fetcher.turns import OutOfTime, Turns
from agent.fetcher.uris import parse_item
from agent.sharing.requester import Requester
from agent.sharing.slots import FairSlots
from mesos_py.v1 import types_pb2 as pb

ITEM = parse_item(pb.CommandInfo.URI(value="http://me:secret@127.0.0.1/data?secret"), None)


async def test_queued_fetch_reports_its_wait_and_times_out_only_once_it_has_a_slot():
    slots, reports = FairSlots(1), []

    async def fetch():
        async with Turns(Requester("alice", reports.append), 0).take(slots, ITEM):
            await asyncio.Event().wait()

    async with slots.hold("alice"):
        queued = asyncio.create_task(fetch())
        for _ in range(10):
            await asyncio.sleep(0)
        assert not queued.done()
    with pytest.raises(OutOfTime):
        await queued
    shown = ITEM["shown"]
    assert "secret" not in shown
    assert reports == [f"waiting for a free fetcher for {shown}", f"downloading {shown}"]
