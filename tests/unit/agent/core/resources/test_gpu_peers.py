"""The members of a gang on one agent open each other's GPUs, and no others."""

import pytest

from agent.core.resources import devices
from agent.core.state.device_edits import Edits, Node
from agent.core.state.device_pool import Device, DeviceSettings, Inventory
from mesos_py.model.task_devices import GPU_PEERS_LABEL
from mesos_py.model.task_units import UnitLabels
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, Call, command, with_gpus
from tests.kit.agent.docker_tasks import container_info

KIND = "nvidia.com/gpu"
MINORS = {0, 1, 2}


def make(*, enforced=True, prefix="GPU-"):
    settings = DeviceSettings({"gpus": KIND}, enforced)
    world = AgentWorld(gpus=len(MINORS), devices=settings, provided={"docker"})
    nodes = {n: Node(f"/dev/gpu{n}", f"/dev/gpu{n}", "c", 195, n) for n in sorted(MINORS)}
    gpus = tuple(
        Device("gpus", f"{KIND}={prefix}{n}", (f"{prefix}{n}",), own=Edits(nodes=(node,)))
        for n, node in nodes.items()
    )
    world.inventory = Inventory(gpus, frozenset(each.number for each in nodes.values()))
    world.core.on_devices(world.inventory)
    world.core.register_call("1", 1)
    return world


def member(name, gang="g", size="2", user="", **info):
    task = with_gpus(command(name, **info))
    UnitLabels(gang=gang).add_to(task)
    task.labels.labels.add(key=GPU_PEERS_LABEL, value=size)
    if user:
        task.command.user = user
    return task


def opened(world):
    """Return the GPUs that each started task can open."""
    return {
        spec.executor_id: MINORS - {each.minor for each in spec.device_edits.denied}
        for spec in world.specs()
    }


def withheld(world):
    return [each.name for each in devices.report(world.core.state) if each.withheld]


@pytest.fixture
def half_ended():
    """Return an agent on which member "a" has exited, "b" runs, and no other GPU is free."""
    world = make()
    world.run(member("a"), member("b"), with_gpus(command("other")))
    for name in ("a", "b", "other"):
        world.started(name)
    world.ended("a")
    return world


@pytest.mark.parametrize(("prefix", "visible"), [("GPU-", ["GPU-1", "GPU-2"]), ("", ["0", "1"])])
def test_members_open_each_others_gpus_but_select_only_their_own(prefix, visible):
    world = make(prefix=prefix)
    world.run(member("a"))
    world.run(with_gpus(command("other")))
    assert opened(world) == {"other": {0}}
    world.run(member("b"))
    assert opened(world) == {"other": {0}, "a": {1, 2}, "b": {1, 2}}
    members = world.specs()[1:]
    assert [each.command_environment["CUDA_VISIBLE_DEVICES"] for each in members] == visible
    assert [each.devices for each in members] == [(f"{KIND}={prefix}{n}",) for n in (1, 2)]


@pytest.mark.parametrize("difference", ["framework", "user", "gang"])
def test_task_with_forged_labels_does_not_become_a_peer(difference):
    world = make()
    world.run(member("a"))
    own_id = world.framework.id.value
    if difference == "framework":
        world.framework.id.value = "F-other"
    world.run(member("forged", **({} if difference == "framework" else {difference: "other"})))
    world.framework.id.value = own_id
    world.run(member("b"))
    assert opened(world) == {"a": {0, 1}, "b": {0, 1}}


def test_task_cannot_join_members_that_have_started():
    world = make()
    world.run(member("a"), member("b"), member("late"))
    world.advance(devices.WAIT_S)
    assert opened(world) == {"a": {0, 1}, "b": {0, 1}}
    world.acknowledge_all("late")
    assert "other members of its gang" in world.last("late").message
    assert world.last("late").not_on_agent


def test_killed_member_is_not_started_with_its_peer():
    world = make()
    world.run(member("a"))
    world.kill("a")
    world.run(member("b"))
    assert opened(world) == {}


def test_members_are_returned_at_once_if_too_few_gpus_remain_for_all_of_them():
    world = make()
    world.run(with_gpus(command("other"), 2), member("a"), member("b"))
    world.acknowledge_all("a")
    assert world.last("a").message.startswith("2 gpus requested, 1 available")


@pytest.mark.parametrize(
    ("enforced", "options"),
    [
        (False, {}),
        (True, {"container": container_info()}),
        (True, {"size": "many"}),
        (True, {"gang": ""}),
    ],
)
def test_member_starts_alone_if_it_cannot_share_gpus(enforced, options):
    world = make(enforced=enforced)
    world.run(member("a", **options))
    assert opened(world) == {"a": {0}}


@pytest.mark.parametrize("restarts", [False, True])
def test_gpu_of_an_exited_member_is_reassigned_only_after_its_peer_exits(half_ended, restarts):
    world = half_ended
    container_id = world.container("b")
    if restarts:
        world.restart()
        world.register()
    world.run(with_gpus(command("next")))
    assert "next" not in opened(world)
    assert world.last("next").state == pb.TASK_STARTING
    assert world.core.state.containers[container_id].peer_gpus == (f"{KIND}=GPU-0",)
    world.ended("b")
    assert opened(world)["next"] == {0}


def test_gpu_of_an_exited_member_is_withheld_once_a_launch_has_waited_in_vain(half_ended):
    world = half_ended
    world.run(with_gpus(command("next")))
    assert withheld(world) == []
    world.advance(devices.WAIT_S)
    world.acknowledge_all("next")
    assert world.last("next").not_on_agent
    assert withheld(world) == [f"{KIND}=GPU-0"]
    world.ended("b")
    assert not any(d.withheld for d in world.calls(Call.UPDATE_DEVICES)[-1].update_devices.devices)
