"""Long listings built in time slices: they do not block the loop, and list each entry once."""

import asyncio

import pytest

from master.api.operator.snapshots import Snapshots
from master.core.agents import decommission
from master.core.state.records import Task
from mesos_py.errors import InvalidValue, NotFound
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.operator_pb2 import Call
from tests.kit.master.core import World


@pytest.fixture
def world():
    made = World()
    yield made
    made.check()


@pytest.fixture
def agents(world):
    made = [world.agent(resources="cpus:1;mem:32") for _ in range(4)]
    return {agent.id: agent for agent in made}


@pytest.fixture
def framework(world, agents):
    """Return a framework with a task on each agent."""
    found = world.framework()
    world.settle()
    for number, offer in enumerate(found.offers()):
        found.launch(offer, world.task(f"t{number}"))
    return found


def snapshots(world):
    """Return snapshots that put each entry in its own time slice."""
    return Snapshots(lambda: world.cluster, slice_s=0.0)


async def test_state_snapshot_yields_to_the_event_loop_between_entries(world, framework):
    turns = 0

    async def other():
        nonlocal turns
        while True:
            turns += 1
            await asyncio.sleep(0)

    beside = asyncio.ensure_future(other())
    answer = await snapshots(world).tasks()
    beside.cancel()
    assert len(answer.get_tasks.tasks) == 4
    assert turns >= 4


async def test_task_listing_within_its_time_slice_does_not_yield_to_the_event_loop(
    world, framework, monkeypatch
):
    answer = Snapshots(lambda: world.cluster).tasks()
    loop = asyncio.get_running_loop()
    now_s = loop.time()
    with monkeypatch.context() as patch:
        # The first slice is 0.5 ms long, which a busy machine can exceed on a real clock.
        patch.setattr(loop, "time", lambda: now_s)
        with pytest.raises(StopIteration) as finished:
            answer.send(None)
    assert len(finished.value.value.get_tasks.tasks) == 4


async def test_task_finishing_during_a_snapshot_appears_once_with_its_new_state(
    world, agents, framework
):
    answer = snapshots(world).tasks()
    task = world.cluster.frameworks[framework.id].tasks["t3"]
    agents[task.agent_id].report("t3", pb.TASK_FINISHED, framework)
    found = (await answer).get_tasks
    states = {task.task_id.value: task.state for task in found.tasks}
    assert sorted(states) == ["t0", "t1", "t2", "t3"]
    assert states["t3"] == pb.TASK_FINISHED
    assert not found.completed_tasks


async def test_agent_marked_gone_during_a_snapshot_is_omitted(world):
    agents = [world.agent() for _ in range(3)]
    answer = snapshots(world).agents()
    decommission.mark_gone(world.cluster, agents[1].id, lambda *_: None, world.clock.now())
    there = [each.agent_info.id.value for each in (await answer).get_agents.agents]
    assert there == [agents[0].id, agents[2].id]


async def test_abandoned_state_snapshot_leaves_no_unawaited_coroutines(world, framework, recwarn):
    answer = snapshots(world).state()
    answer.send(None)
    answer.close()
    assert not [each for each in recwarn if each.category is RuntimeWarning]


async def test_task_snapshot_of_an_unknown_framework_raises_not_found(world):
    with pytest.raises(NotFound, match="framework"):
        snapshots(world).tasks("nobody")


async def hosts(world, **fields):
    answer = await snapshots(world).agents(only=Call.AgentFilter(**fields))
    return [each.agent_info.hostname for each in answer.get_agents.agents]


async def test_agent_filter_selects_by_id_host_name_or_alias(world):
    first, _ = world.agent("left"), world.agent("127.50.0.2")
    assert await hosts(world, agent_ids=[first.id, first.id, "unknown"]) == ["left"]
    assert await hosts(world, search=first.id.rpartition("-")[2]) == ["left"]
    assert await hosts(world, search="left") == ["left"]
    assert await hosts(world, search="agent-2") == ["127.50.0.2"]


async def test_agent_sample_covers_each_size_and_attribute_value(world):
    for name in "abc":
        world.agent(name, rack=name)
    world.agent("small", "cpus:1;mem:32")
    world.agent("debug", partition="debug")
    assert await hosts(world, sample=2) == ["a", "b", "small"]
    assert await hosts(world, sample=1, sample_by=["partition"]) == ["a", "small", "debug"]
    with pytest.raises(InvalidValue, match="requires sample"):
        await hosts(world, sample_by=["partition"])


async def test_task_filter_selects_by_part_of_the_id_or_by_agent(world, framework):
    [task] = (await snapshots(world).tasks(only=Call.GetTasks(search="2"))).get_tasks.tasks
    assert task.task_id.value == "t2"
    answer = await snapshots(world).tasks(only=Call.GetTasks(agent_ids=[task.agent_id.value]))
    assert list(answer.get_tasks.tasks) == [task]


@pytest.mark.parametrize(("limit", "count"), [(None, 4), (1, 2), (0, 1)])
async def test_max_completed_limits_only_terminal_tasks(world, framework, limit, count):
    owner = world.cluster.frameworks[framework.id]
    owner.completed_tasks.extend(
        Task(framework.id, f"old{number}", "a", "n", "*", EMPTY, state=state)
        for number, state in enumerate([pb.TASK_FINISHED] * 3 + [pb.TASK_UNREACHABLE])
    )
    answer = await snapshots(world).tasks(only=Call.GetTasks(max_completed=limit))
    assert len(answer.get_tasks.completed_tasks) == count
