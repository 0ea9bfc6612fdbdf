"""Amounts of resources that round to zero."""

import pytest

from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import World


@pytest.mark.parametrize(("cpus", "states"), [(1e-7, [pb.TASK_ERROR]), (0, []), (0.001, [])])
def test_task_is_invalid_if_its_cpus_would_be_rounded_away(cpus, states):
    world = World()
    world.agent()
    framework = world.framework()
    (offer,) = framework.offers()
    task = world.task("t", offer.agent_id.value, "mem:32")
    task.resources.add(name="cpus", scalar={"value": cpus})
    framework.launch(offer, task)
    updates = framework.updates()
    assert [each.state for each in updates] == states
    assert all("resources.cpus: 1e-07: is below 0.001" in each.message for each in updates)
