"""Which templates and refreshes the agent accepts from a scheduler."""

import pytest

from agent.core.state.effects import PrepareSuccessor, RefreshTemplates
from mesos_py.model import successors
from mesos_py.model.templates import EXECUTOR_ID, Refresh, encode
from mesos_py.v1.agent_pb2 import Event
from tests.kit.agent.core import AgentWorld, command

REFRESH = encode(Refresh("1", ["running", "starting", "plain", "unknown"], "{}"))


def with_template(task_id, **changes):
    return command(task_id, templates={"templates": [{"path": "f", "on_change": "none"} | changes]})


def refreshed(framework_id, data):
    world = AgentWorld()
    world.run(with_template("running"), with_template("starting"), command("plain"))
    world.started("running")
    world.started("plain")
    ids = {"framework_id": {"value": framework_id}, "executor_id": {"value": EXECUTOR_ID}}
    world.master(Event(type=Event.EXECUTOR_MESSAGE, executor_message={"data": data, **ids}))
    return [world.core.state.containers[e.container_id].key[1] for e in world.of(RefreshTemplates)]


def test_refresh_reaches_only_running_templates_of_its_own_framework():
    assert (refreshed("F1", REFRESH), refreshed("F2", REFRESH)) == (["running"], [])


@pytest.mark.parametrize(
    "data", [b"", b"\xff", b"[" * 5000, b'["1",[[]],"{}"]', b'["1",[],1]'], ids=len
)
def test_malformed_refresh_is_dropped(data):
    assert refreshed("F1", data) == []


@pytest.mark.parametrize(
    "changes",
    [
        {"path": ""},
        {"variable": "A"},
        {"on_change": "KILL"},
        {"on_change": "hup"},
        {"sidecar": "x"},
    ],
)
def test_invalid_template_ends_its_task_before_the_launch(changes):
    world = AgentWorld()

    world.run(with_template("t", **changes))

    assert "templates[0]" in world.last("t").message
    assert world.specs() == []


def successor_effects(framework_id, data):
    world = AgentWorld()
    world.run(with_template("t"))
    world.started("t")
    ids = {
        "framework_id": {"value": framework_id},
        "executor_id": {"value": successors.EXECUTOR_ID},
    }
    world.master(Event(type=Event.EXECUTOR_MESSAGE, executor_message={"data": data, **ids}))
    return world.of(PrepareSuccessor) + world.of(RefreshTemplates)


def test_successor_is_prepared_only_for_its_framework_and_as_the_running_user():
    task = command("t")
    task.command.user = "other"
    data = successors.encode(successors.Prepare("1", task, True))

    [effect] = successor_effects("F1", data)

    assert effect.request.task.command.user == command("t").command.user
    assert successor_effects("F2", data) == []


@pytest.mark.parametrize(
    "data",
    [b"", b'["1","x",true]', b'["1","////",true]', b"[1,[]]", b'[["1",["t"],"{}"],["a","b"]]'],
)
def test_malformed_successor_is_dropped(data):
    assert successor_effects("F1", data) == []
