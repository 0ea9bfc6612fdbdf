"""The causes that `explain` gives for booked agents, topology and the surplus of GPU agents."""

import pytest

from master.core.roles import need_findings
from master.core.state.disclosure import Disclosure
from mesos_py.allocation import Need
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from tests.kit.denials import caller_without
from tests.kit.master.calendar import HOUR, book, maintain
from tests.kit.master.core import World
from tests.kit.master.operators import Operator


def cause(world, text="cpus:4", count=1, role="*", info=None, **fields):
    framework = world.cluster.frameworks[world.framework(role=role, **info or {}).id]
    need = Need(role, Resources.parse(text), count, **fields)
    return "".join(need_findings.unmet(world.cluster, framework, need, world.clock.now()))


@pytest.fixture
def world():
    world = World()
    world.agent("a", rack="1")
    return world


@pytest.mark.parametrize(
    ("need", "is_booked"),
    [
        ({}, True),
        ({"max_task_s": 2 * HOUR}, True),
        ({"max_task_s": 60}, False),
        ({"role": "ml/train"}, False),
        ({"text": "cpus:2"}, False),
    ],
)
def test_reservation_is_the_cause_only_for_work_that_reaches_into_it(world, need, is_booked):
    book(world, resources="cpus:2")
    expected = "there is room, but advance reservation 'demo' starts in"
    found = cause(world, **need)
    assert expected in found if is_booked else found == ""


def test_maintenance_is_the_cause_only_for_work_with_a_limit(world):
    maintain(world, "a", HOUR)
    assert cause(world) == ""
    assert "maintenance starts in" in cause(world, max_task_s=2 * HOUR)


def test_name_of_a_reservation_is_hidden_with_its_role(world):
    book(world, hosts=["a"])
    caller = caller_without(Action.VIEW_ROLES, on=["ml"])
    assert "advance reservation (hidden)" in Disclosure(world.cluster, caller).text(cause(world))
    caller = caller_without(Action.VIEW_ROLES, on=["web"])
    assert "advance reservation 'demo'" in Disclosure(world.cluster, caller).text(cause(world))


def test_gang_counts_only_the_agents_with_one_value_of_its_attribute(world):
    world.agent("b", rack="2")
    world.agent("c")
    gang = {"count": 2, "gang": True, "same": "rack"}
    assert cause(world, **gang).endswith(
        "on agents with one value of attribute 'rack', and the agents that it can use fit only 1"
    )
    assert cause(world, **gang, same_is_preferred=True) == ""
    world.agent("d", rack="2")
    assert cause(world, **gang) == ""


def test_framework_on_the_gpu_surplus_is_told_what_the_free_gpus_keep():
    world = World()
    world.agent("gpu", "cpus:8;mem:4096;gpus:2")
    world.agent("cpu", "cpus:1;mem:4096")
    info = {"uses_gpu_surplus": True}
    assert "only GPU-capable frameworks" in cause(world, "cpus:2")
    assert "--no-filter-gpu-resources" in cause(world, "cpus:2")
    text = cause(world, "cpus:5", info=info)
    assert "free GPUs keep half" in text
    assert "--gpus" in text
    assert "only GPU-capable frameworks" in cause(world, "gpus:1", info=info)


def test_wait_for_an_agent_out_of_service_is_not_blamed_on_gpus():
    world = World()
    world.agent("gpu", "cpus:8;mem:4096;gpus:2")
    Operator(world).deactivate(world.agent("cpu", "cpus:8;mem:4096"))
    text = cause(world, "cpus:5;mem:128", info={"uses_gpu_surplus": True})
    assert text.startswith("it needs 5 CPUs, 128 MB, and the agents that could run it are closed")
    assert "GPU" not in text


def test_wait_for_maintenance_of_a_gpu_agent_is_not_blamed_on_gpus():
    world = World()
    world.agent("gpu", "cpus:8;mem:4096;gpus:2")
    maintain(world, "gpu", HOUR)
    assert "but maintenance starts in" in cause(world, "cpus:1", max_task_s=2 * HOUR)
