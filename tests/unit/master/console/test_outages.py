"""The servers that are out of service, on the console's pages and in its dialogs."""

import pytest

from master.api.operator.visibility import Visibility
from master.console.pages import agents
from master.console.paging import Query
from master.core.queue import outages
from mesos_py.errors import Conflict, NotFound
from mesos_py.security.authorization.actions import Action
from mesos_py.v1 import types_pb2 as pb
from mesos_py.v1.agent_pb2 import Call as AgentCall
from mesos_py.v1.operator_pb2 import Call
from tests.kit.denials import caller_without
from tests.kit.master.dialogs import send
from tests.kit.master.operators import Operator, machine, window


@pytest.fixture
def lab(scene):
    """A cluster with one agent, which has a free GPU and runs a task."""
    scene.agent = scene.world.agent("north", "cpus:4;mem:99;gpus:1")
    scene.operator = Operator(scene.world)
    report = {"devices": [{"resource": "gpus", "name": "gpus=0"}]}
    scene.agent.call(type=AgentCall.UPDATE_DEVICES, update_devices=report)
    framework = scene.world.framework("train", capabilities=[{"type": "GPU_RESOURCES"}])
    framework.start("t")
    scene.agent.report("t", pb.TASK_RUNNING, framework)
    return scene


async def listed(lab):
    return (await lab.page("home"))["outages"]["rows"]


async def seen_by(lab, caller):
    return (await lab.service.answer(Call(type=Call.GET_QUEUE), caller)).get_queue


def take_down(lab, *names):
    lab.operator.schedule(window(*names))
    lab.operator.start(*map(machine, names))


def lose(lab):
    lab.agent.disconnect()
    lab.world.advance(lab.world.cluster.options.agent_timeout_s + 1)


def fail_check(lab):
    lab.world.cluster.agents[lab.agent.id].problems = {"disk": "is full"}


@pytest.mark.parametrize(
    ("state", "cause", "reason", "remedies", "actions"),
    [
        ("disconnected", lambda lab: lab.agent.disconnect(), "unreachable in 75 s", ["gone"], None),
        ("unreachable", lose, "may still run its tasks", ["gone"], None),
        ("unhealthy", fail_check, "(disk: is full)", [], ["deactivate", "drain"]),
        (
            "deactivated",
            lambda lab: lab.operator.deactivate(lab.agent),
            "has deactivated it",
            ["reactivate"],
            ["reactivate", "drain"],
        ),
        ("draining", lambda lab: lab.operator.drain(lab.agent), "is stopping 1 task", [], []),
    ],
)
async def test_outage_has_its_state_its_work_and_the_actions_that_apply(
    lab, state, cause, reason, remedies, actions
):
    assert await listed(lab) == []
    cause(lab)

    [outage] = await listed(lab)

    assert (outage["host"], outage["state"]) == ("north", state)
    assert reason in outage["reason"]
    assert [(each["name"], each["tasks"]) for each in outage["entries"]] == [("train", 1)]
    assert [each["action"] for each in outage["remedies"]] == remedies
    page = await lab.page("agent", id=lab.agent.id)
    assert page["outage"] == outage
    assert page["actions"] == (["deactivate", "drain", "gone"] if actions is None else actions)


async def test_free_gpu_of_a_dead_agent_is_withheld_on_every_page(lab):
    lose(lab)
    details = (await lab.page("agent", id=lab.agent.id))["details"]
    assert [each["state"] for each in details["devices"]] == ["withheld"]
    assert (await lab.page("home"))["gpu_states"] == {"withheld": 1}
    assert (details["withheld_gpus"], details["tasks"]) == (1, 1)


async def test_machine_that_is_down_keeps_its_page_until_the_maintenance_ends(lab):
    take_down(lab, "north", "spare")
    lab.operator.schedule(window("north", "spare", "later"))

    north, spare = await listed(lab)

    assert (north["state"], north["resources"]["gpus"]) == ("down", 1)
    assert (spare["state"], spare["actions"]) == ("down", ["end-maintenance"])
    assert (await lab.page("agent", id=lab.agent.id))["outage"] == north
    await send(lab, "end-maintenance", north["params"], dry=True)
    assert len(await listed(lab)) == 2
    await send(lab, "end-maintenance", north["params"])
    assert await listed(lab) == [spare]
    assert not lab.world.cluster.machines.record.down_agents


async def test_outage_hides_the_work_and_the_maintenance_that_the_caller_may_not_view(lab):
    lab.agent.disconnect()
    caller = caller_without(Action.VIEW_TASKS, Action.MARK_AGENTS_GONE)
    [outage] = (await seen_by(lab, caller)).outages
    assert not outage.entries
    assert [(each.command, each.allowed) for each in outage.remedies] == [
        ("mesos-py gone north", False)
    ]

    take_down(lab, "north")

    caller = caller_without(Action.GET_MAINTENANCE_STATUSES)
    queue = await seen_by(lab, caller)
    assert (len(queue.outages), queue.unlisted_outages) == (0, 0)
    query = Query("agent", {"id": lab.agent.id}, lab.service, Visibility(caller), lab.cache)
    with pytest.raises(NotFound):
        await agents.agent(query)


async def test_long_list_starts_with_the_servers_that_have_work(lab, monkeypatch):
    monkeypatch.setattr(outages, "MAX_OUTAGES", 1)
    lab.world.agent("idle").disconnect()
    lab.agent.disconnect()
    found = (await lab.page("home"))["outages"]
    assert ([each["host"] for each in found["rows"]], found["unlisted"]) == (["north"], 1)


async def test_agent_that_has_returned_is_not_marked_as_gone(lab):
    lab.agent.disconnect()
    [outage] = await listed(lab)
    lines = await send(lab, "gone", outage["params"], dry=True)
    assert "These frameworks would lose tasks: 'train' (1 task)." in lines
    lab.agent.register()

    with pytest.raises(Conflict, match="no longer out of contact"):
        await send(lab, "gone", outage["params"])

    assert not lab.world.cluster.gone


async def test_dry_run_of_a_deactivation_names_the_work_that_keeps_running(lab):
    params = (await lab.page("agent", id=lab.agent.id))["params"]
    lines = await send(lab, "deactivate", params, dry=True)
    assert lines[-1] == "These keep running: train of nobody (1 task)."
    assert await listed(lab) == []
