"""What GET_QUEUE shows to whom, and who may call EXTEND_TASKS."""

import asyncio
import math
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from master.core.queue.listing import Listing
from master.core.queue.work import Work
from mesos_py.allocation import Need, Queued
from mesos_py.cli import queue_text
from mesos_py.errors import Conflict, Forbidden, InvalidValue, Unavailable
from mesos_py.resources import Resources
from mesos_py.security.authorization.acl_file import dump_acls, parse_acls
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller, Login, Policy
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Event
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import caller_without
from tests.kit.master import calendar
from tests.kit.master.operator_service import Scene, named


@pytest.fixture
async def lab():
    """A cluster with a running task, a booking that has idled for two hours, and a calendar."""
    lab = Scene()
    world = lab.world
    lab.agent, lab.framework = world.agent(), world.framework("mpirun --key private")
    task = world.task("private-task")
    task.max_completion_time.nanoseconds = 3600 * 10**9
    lab.framework.launch(lab.framework.offers()[0], task)
    lab.agent.report("private-task", pb.TASK_RUNNING, lab.framework)
    host, now_s = world.cluster.agents[lab.agent.id].host.hostname, world.clock.now().monotonic_s
    calendar.book(world, in_s=10_000, hosts=[host])
    calendar.maintain(world, host, 50_000)
    booking = Queued(
        *(lab.framework.id, Need("*", Resources.of(cpus=2), name="private"), 1, now_s),
        reason="its user's need 'private' waits for role 'ml'",
        idle={"cpus": 1000},
        idle_since_s=now_s - 7200,
        waits_for=world.cluster.ledger.tenants(lab.agent.id),
    )
    world.cluster.allocator.queue = lambda *_: [booking]
    return lab


async def queue_for(lab, caller=UNRESTRICTED):
    return (await lab.service.answer(Call(type=Call.GET_QUEUE), caller)).get_queue


def stranger(principal="eve"):
    acls = parse_acls('{"permissive": false, "public_queue": true}', "acls")
    return Caller(Policy(parse_acls(dump_acls(acls), "acls")), Login(principal))


async def extend(lab, limit_s, caller=UNRESTRICTED, force=False):
    tasks = [named(None, "private-task") | {"limit_seconds": limit_s}]
    await lab.service.answer(
        Call(type=Call.EXTEND_TASKS, extend_tasks={"tasks": tasks, "force": force}), caller
    )


async def test_public_queue_shows_work_and_the_calendar_without_commands_or_ids(lab):
    queue = await queue_for(lab, stranger())

    assert [(e.state, e.name) for e in queue.entries] == [
        ("running", "mpirun"),
        ("waiting", "mpirun"),
    ]
    assert [each.name for each in queue.calendar] == ["demo", ""]
    assert list(queue.shares) == ["nobody"]
    assert "private" not in str(queue)
    assert lab.framework.id not in str(queue)


@pytest.mark.parametrize("caller", [caller_without(*Action), stranger(None)])
async def test_queue_is_hidden_under_an_older_policy_and_from_anonymous_callers(lab, caller):
    queue = await queue_for(lab, caller)

    assert queue.restricted
    assert [*queue.entries, *queue.shares, *queue.calendar] == []


@pytest.mark.parametrize("action", [Action.VIEW_FRAMEWORKS, Action.VIEW_TASKS])
async def test_entries_need_both_view_permissions(lab, action):
    queue = await queue_for(lab, caller_without(action))
    assert (queue.restricted, list(queue.entries)) == (True, [])


async def test_reasons_do_not_name_hidden_roles(lab):
    assert (
        (await queue_for(lab, caller_without(Action.VIEW_ROLES)))
        .entries[1]
        .reason.endswith("role (hidden)")
    )


async def test_queue_shows_a_long_idle_booking_with_the_tasks_that_it_waits_for(lab):
    queue = await queue_for(lab)

    [message] = queue_text.idle_bookings(queue_text.fetch(SimpleNamespace(queue=lambda: queue)))

    assert message.startswith("1 CPU kept idle for 2 h")
    assert message.endswith("waits for task 'private-task' of nobody")


async def test_listing_is_marked_incomplete_if_the_job_scheduler_fails(lab):
    lab.service.queue.list_jobs = AsyncMock(side_effect=Unavailable("down"))
    queue = await queue_for(lab)
    assert (len(queue.entries), len(queue.gaps)) == (2, 1)


async def test_allocator_sees_an_extension_once_the_agent_confirms_it(lab):
    [before] = lab.world.cluster.ledger.tenants(lab.agent.id)
    call = asyncio.create_task(extend(lab, 7200, caller_without(Action.UPDATE_QUOTAS)))
    while not (call.done() or lab.agent.take(Event.EXTEND_TASK)):  # noqa: ASYNC110
        await asyncio.sleep(0)
    assert lab.world.cluster.ledger.tenants(lab.agent.id) == [before]

    lab.agent.report("private-task", pb.TASK_RUNNING, lab.framework, extended_limit_seconds=7200)
    await call

    assert lab.world.cluster.ledger.tenants(lab.agent.id)[0].until_s == before.until_s + 3600


@pytest.mark.parametrize(
    ("arguments", "error", "message"),
    [
        ((7200, caller_without(Action.TEARDOWN_FRAMEWORKS)), Forbidden, "teardown_frameworks"),
        ((7200, caller_without(Action.UPDATE_QUOTAS), True), Forbidden, "update_quotas"),
        ((20_000,), Conflict, "run into an advance reservation"),
        ((60,), InvalidValue, "below the time limit"),
        ((float("nan"),), InvalidValue, "limit_seconds"),
    ],
)
async def test_refused_extension_does_not_reach_the_agent(lab, arguments, error, message):
    with pytest.raises(error, match=message):
        await extend(lab, *arguments)
    assert not lab.agent.take(Event.EXTEND_TASK)


async def test_extension_fails_on_a_silent_agent(lab, monkeypatch):
    monkeypatch.setattr("master.api.operator.changes._CONFIRM_POLLS", 1)
    with pytest.raises(Conflict, match="not confirmed"):
        await extend(lab, 7200)


async def test_reason_of_the_callers_own_work_omits_a_hidden_role(lab):
    work = Work("waiting", "eve", "eve", "mine", lab.framework.id, detail="waits for role 'ml'")
    for caller, is_shown in ((UNRESTRICTED, True), (caller_without(Action.VIEW_ROLES), False)):
        entry = Listing(lab.world.cluster, caller, lab.world.clock.now()).entry(work)
        assert ("'ml'" in entry.reason) == is_shown


@pytest.mark.parametrize(
    ("in_s", "has_limit", "is_certain", "is_shown"),
    [
        (13, True, True, True),
        (13, True, False, True),
        (13, False, False, False),
        (7200, False, False, True),
    ],
)
async def test_start_is_not_guessed_from_tasks_that_just_started(
    lab, in_s, has_limit, is_certain, is_shown
):
    allocator = lab.world.cluster.allocator
    [entry] = allocator.queue()
    start_s = lab.world.clock.now().monotonic_s + in_s
    awaited = replace(entry.waits_for[0], until_s=start_s if has_limit else math.inf)
    entry = replace(entry, start_s=start_s, is_certain=is_certain, waits_for=[awaited])
    allocator.queue = lambda *_: [entry]

    assert (await queue_for(lab)).entries[1].HasField("start_time") is is_shown
