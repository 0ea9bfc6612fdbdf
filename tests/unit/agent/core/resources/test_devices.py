"""Device assignment in the agent core."""

from dataclasses import replace

import pytest

from agent.core.resources import devices
from agent.core.state.device_edits import Edits, Node
from agent.core.state.device_pool import Device, DeviceSettings, Inventory
from agent.core.state.gpu_state import Reading
from agent.core.state.journal import Kind
from mesos_py.resources import Resources
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.agent.core import AgentWorld, Call, command, for_executor, status, with_gpus
from tests.kit.agent.docker_tasks import container_info

KIND = "nvidia.com/gpu"
NODES = [Node(f"/dev/gpu{n}", f"/dev/gpu{n}", "c", 195, n) for n in range(2)]
GPUS = [
    Device("gpus", f"{KIND}=GPU-{n}", (f"GPU-{n}", str(n)), own=Edits(nodes=(node,)))
    for n, node in enumerate(NODES)
]
A, B = (each.name for each in GPUS)
DEFAULT = pb.ExecutorInfo(type=pb.ExecutorInfo.DEFAULT, executor_id={"value": "ex"})


def make(kinds=None, *, enforced=True, gpus=2):
    settings = DeviceSettings({"gpus": KIND} if kinds is None else kinds, enforced)
    world = AgentWorld(gpus=gpus, devices=settings, default_executor=("x",), provided={"docker"})
    if kinds is None:
        discover(world)
    world.core.register_call("1", 1)
    return world


def discover(world, *missing):
    found = tuple(replace(each, problem="gone" * (each.name in missing)) for each in GPUS)
    world.inventory = Inventory(found, frozenset(each.number for each in NODES))
    world.core.on_devices(world.inventory)
    world.collect()


def assigned(world):
    return {each.executor_id: each.devices for each in world.specs()}


def withheld(world):
    last = world.calls(Call.UPDATE_DEVICES)[-1]
    return [each.name for each in last.update_devices.devices if each.withheld]


def final(world, task_id):
    world.acknowledge_all(task_id)
    return world.last(task_id)


@pytest.fixture
def waiting():
    """Return an agent on which task "next" waits for the executor of a finished group."""
    world = make()
    world.run_group(*(with_gpus(command(name, executor=DEFAULT)) for name in "ab"))
    world.started("ex")
    world.subscribe("ex")
    for name in "ab":
        world.report("ex", status(name, pb.TASK_FINISHED))
    world.run(with_gpus(command("next")))
    assert assigned(world) == {"ex": (A, B)}
    return world


def test_tasks_get_disjoint_devices_that_are_reused_after_an_exit():
    world = make()
    world.run(with_gpus(command("a")), with_gpus(command("b")), command("cpu"))
    world.started("b")
    world.ended("b")
    world.run(with_gpus(command("c")))
    assert assigned(world) == {"a": (A,), "b": (B,), "cpu": (), "c": (B,)}
    denied = [[each.minor for each in spec.device_edits.denied] for spec in world.specs()]
    assert denied == [[1], [0], [0, 1], [0]]
    assert final(world, "b").container_status.devices == [B]


@pytest.mark.parametrize(
    ("kinds", "enforced", "container", "expected"),
    [
        (None, True, None, ["0", "GPU-1"]),
        (None, False, None, ["GPU-1", "GPU-1"]),
        (None, False, container_info(), ["0", "void"]),
        (None, True, container_info(privileged=True), ["GPU-1", "void"]),
        ({"gpus": ""}, True, None, ["1", "1"]),
        ({"gpus": ""}, True, container_info(), ["0", "1"]),
        ({}, True, None, ["all", "all"]),
    ],
)
def test_gpu_variables_override_the_tasks_only_with_the_devices_flag(
    kinds, enforced, container, expected
):
    world, names = (
        make(kinds, enforced=enforced),
        ["CUDA_VISIBLE_DEVICES", "NVIDIA_VISIBLE_DEVICES"],
    )
    task = with_gpus(command("b", container=container))
    for name in names:
        task.command.environment.variables.add(name=name, value="all")
    world.run(with_gpus(command("a")), task)
    assert [world.specs()[1].command_environment[name] for name in names] == expected


def test_gpu_tasks_share_no_mps_daemon_unless_they_name_its_directory():
    world, name = make({"gpus": ""}, gpus=3), "CUDA_MPS_PIPE_DIRECTORY"
    tasks = [with_gpus(command(each)) for each in "abc"]
    tasks[2].command.environment.variables.add(name=name, value="/run/mps")
    world.run(*tasks)
    first, second, third = (each.command_environment[name] for each in world.specs())
    assert (first != second, third) == (True, "/run/mps")


def test_image_task_fails_as_unfit_on_gpus_without_a_cdi_file_while_a_host_task_runs():
    world = make()
    lacking = tuple(replace(each, image_problem="install the toolkit") for each in GPUS)
    world.core.on_devices(world.inventory._replace(devices=lacking))
    world.run(with_gpus(command("image", container=container_info())), with_gpus(command("host")))
    ended = final(world, "image")
    assert (ended.state, ended.agent_unfit) == (pb.TASK_FAILED, True)
    assert "install the toolkit" in ended.message
    assert assigned(world) == {"host": (A,)}


def test_launch_starts_when_the_previous_holder_has_exited(waiting):
    waiting.ended("ex")
    waiting.advance(devices.WAIT_S)
    waiting.started("next")
    assert assigned(waiting)["next"] == (A,)
    assert final(waiting, "next").container_status.devices == [A]


def test_waiting_launch_can_be_killed(waiting):
    waiting.kill("next")
    assert final(waiting, "next").state == pb.TASK_KILLED
    waiting.ended("ex")
    assert "next" not in assigned(waiting)


def test_stuck_holder_returns_the_launch_and_withholds_its_devices(waiting):
    assert withheld(waiting) == []
    waiting.advance(devices.WAIT_S)
    assert final(waiting, "next").not_on_agent
    assert withheld(waiting) == [A, B]


def test_launch_that_needs_a_missing_device_is_returned_with_its_name():
    world = make()
    discover(world, A)
    world.run(with_gpus(command("two"), 2), with_gpus(command("one")))
    assert assigned(world) == {"one": (B,)}
    assert final(world, "two").not_on_agent
    assert f"{A} is missing: gone" in world.last("two").message


def test_missing_device_is_withheld_from_its_holders_exit_until_it_returns():
    world = make()
    world.run(with_gpus(command("a")))
    discover(world, A)
    assert (withheld(world), world.kills()) == ([], [])
    world.ended("a")
    assert withheld(world) == [A]
    discover(world)
    assert withheld(world) == []


def test_devices_beyond_the_declared_count_are_never_assigned():
    world = make(gpus=1)
    discover(world, A)
    world.run(with_gpus(command("a")))
    assert not assigned(world)


def test_running_executor_cannot_gain_devices_and_is_shut_down_to_free_them():
    world = make()
    world.run(with_gpus(for_executor("a")), for_executor("cpu"), with_gpus(for_executor("more")))
    assert "cannot be added to the running executor 'ex'" in world.last("more").message
    world.subscribe("ex")
    world.report("ex", status("a", pb.TASK_FINISHED, container_status={"devices": ["forged"]}))
    assert withheld(world) == world.last("a").container_status.devices == [A]
    assert "SHUTDOWN" not in world.executor_event_types("ex")
    world.report("ex", status("cpu", pb.TASK_FINISHED))
    assert "SHUTDOWN" in world.executor_event_types("ex")
    world.ended("ex")
    assert withheld(world) == []


def test_fraction_of_a_device_is_refused():
    world, task = make({"fpgas": ""}), command("a")
    task.resources.extend(Resources.of(fpgas=0.5).to_proto())
    world.run(task)
    assert world.last("a").message == "resources.fpgas: 0.5: must be a whole number"


@pytest.mark.parametrize(("unassigned", "expected"), [(False, A), (True, B)])
def test_restart_keeps_assignments_and_sets_devices_aside_for_containers_without_one(
    unassigned, expected
):
    world = make()
    world.run(with_gpus(command("a")), with_gpus(command("b")))
    world.ended("a")
    world.started("b")
    if unassigned:
        key = Kind.CONTAINER, (world.container("b"),)
        record = checkpoint_pb2.Container.FromString(world.records[key])
        record.ClearField("devices")
        record.ClearField("device_env")
        world.records[key] = record.SerializeToString()
    world.restart()
    world.run(with_gpus(command("c")))
    assert (assigned(world), world.kills()) == ({"c": (expected,)}, [])


def test_running_task_takes_the_first_device_once_it_is_discovered():
    world = AgentWorld()
    world.run(with_gpus(command("old")))
    world.gpus = 2
    world.restart(devices=DeviceSettings({"gpus": KIND}))
    discover(world)
    assert [each.assigned for each in devices.report(world.core.state)] == [True, False]


def test_readings_follow_the_uuid_when_a_gpu_disappears_and_indices_shift():
    world = make()
    world.core.on_gpu_readings([Reading("0", "GPU-1")], world.clock.now())
    world.collect()
    assert withheld(world) == [A]


def test_total_gpu_use_survives_an_agent_restart():
    world = make()
    world.run(with_gpus(command("t")))
    world.started("t")
    for _ in range(3):
        reading = Reading("0", "GPU-0", utilization=25, memory_used=9)
        world.core.on_gpu_readings([reading], world.clock.now())
        world.advance(60)
    world.restart()
    world.register()
    world.ended("t")
    used = final(world, "t").total_usage
    assert (used.gpu_measured_seconds, used.gpu_busy_seconds, used.peak_gpu_memory_bytes) == (
        120,
        30,
        9,
    )


def test_host_indices_come_with_the_pci_order():
    world = make({"gpus": ""})
    world.run(with_gpus(command("t")))
    assert world.specs()[0].command_environment["CUDA_DEVICE_ORDER"] == "PCI_BUS_ID"


def test_gpus_are_tested_after_three_failures_and_return_when_they_pass():
    world = make()
    for name in "abc":
        world.run(with_gpus(command(name), 2))
        world.started(name)
        world.ended(name, 256)
    assert [each.name for each in world.core.state.devices.suspects] == withheld(world) == [A, B]
    assert [world.core.on_gpu_tested(*each) for each in ((A, "EIO"), (B, ""))] == [True, False]
    world.advance(86400)
    assert withheld(world) == [A]
    world.core.on_gpu_tested(A, "")
    world.collect()
    assert withheld(world) == []
