"""The requests of dialogs: dry runs, repeated requests and the kill, teardown and extension."""

import asyncio
import json

import pytest

from master.console.changes import table
from mesos_py.errors import Conflict, InvalidValue


@pytest.fixture
def send(scene):
    changes = table.Changes()

    async def request(change, fields=(), **parameters):
        query = scene.query("change", change=change, **parameters)
        return (await changes.handle(query, json.dumps(dict(fields)).encode()))["lines"]

    return request


async def test_request_that_is_sent_again_gets_the_first_reply(send, monkeypatch):
    calls, has_begun, may_end = [], asyncio.Event(), asyncio.Event()

    async def count(form):
        calls.append(form.is_dry)
        has_begun.set()
        await may_end.wait()
        return [f"call {len(calls)}"]

    monkeypatch.setitem(table.CHANGES, "count", count)
    lost = asyncio.create_task(send("count", request_id="a"))
    await has_begun.wait()
    lost.cancel()
    may_end.set()

    for more in ({}, {"dry_run": "true"}):
        repeated, first = await send("count", request_id="a", **more)
        assert ("already been carried out" in repeated, first) == (True, "Call 1.")
    assert await send("count", request_id="b") == ["Call 2."]


async def test_refused_request_can_be_tried_again(send, monkeypatch):
    answers = [["done now"], Conflict("busy")]

    async def flaky(_):
        if isinstance(answer := answers.pop(), Exception):
            raise answer
        return answer

    monkeypatch.setitem(table.CHANGES, "flaky", flaky)
    with pytest.raises(Conflict):
        await send("flaky", request_id="a")
    assert await send("flaky", request_id="a") == ["Done now."]


async def test_dry_runs_of_kill_and_teardown_stop_nothing(scene, send):
    scene.world.agent()
    framework = scene.world.framework()
    framework.start("t")
    task = await scene.page("task", id="t")
    revision = (await scene.page("framework", id=framework.id))["revision"]

    kill = await send(
        "kill", framework=framework.id, id="t", revision=task["revision"], dry_run="true"
    )
    teardown = await send("teardown", id=framework.id, revision=revision, dry_run="true")

    assert kill[0].startswith("This would stop task 't' on ")
    assert teardown[0].endswith("and kill 1 task.")
    assert not scene.world.cluster.frameworks[framework.id].tasks["t"].kill_pending


@pytest.mark.parametrize(
    ("text", "reason"),
    [("2", "needs a unit, such as 2m or 2h"), ("0h", "more than 0"), ("soon", "not a duration")],
)
async def test_extension_needs_a_duration_with_a_unit(send, text, reason):
    with pytest.raises(InvalidValue, match=f"Additional time: '{text}'.*{reason}"):
        await send("extend", {"duration": text}, prefix="job.", dry_run="true")
