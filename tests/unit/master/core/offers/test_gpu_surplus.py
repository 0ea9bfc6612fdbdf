"""What the master tells a framework that may use only the surplus of agents with GPUs."""

import pytest

from master.core.state.cluster import Options
from mesos_py.v1 import cell_pb2 as cell
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World
from tests.kit.master.scripted import ScriptedWorld

CAPABLE = [pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.GPU_RESOURCES)]


@pytest.mark.parametrize(
    ("gpus", "capabilities", "filters", "expected"),
    [
        (";gpus:1", [], True, True),
        ("", [], True, False),
        (";gpus:1", CAPABLE, True, False),
        (";gpus:1", [], False, False),
    ],
)
def test_offer_says_whether_it_is_gpu_surplus(gpus, capabilities, filters, expected):
    world = ScriptedWorld(Options(filter_gpu_resources=filters))
    agent = world.agent(resources=f"cpus:4;mem:4096{gpus}")
    framework = world.framework(uses_gpu_surplus=True, capabilities=capabilities)
    assert world.grant(framework, agent, "cpus:1").gpu_surplus == expected


def test_view_restarts_when_a_framework_starts_to_use_the_gpu_surplus():
    world = World()
    framework = world.framework()

    def snapshots():
        world.advance(1)
        events = [each.cell for each in framework.take() if each.cell.HasField("snapshot")]
        framework.call(type=sched.Call.ACKNOWLEDGE_CELL)
        return [each.snapshot.gpu_surplus_only for each in events]

    framework.call(type=sched.Call.WATCH_CELL, watch_cell=cell.Watch())
    assert snapshots() == [False]
    framework.info.uses_gpu_surplus = True
    update = sched.Call.UpdateFramework(framework_info=framework.info)
    framework.call(type=sched.Call.UPDATE_FRAMEWORK, update_framework=update)
    assert snapshots() == [True]
