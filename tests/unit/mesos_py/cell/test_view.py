"""The replica of the cell state."""

import pytest

from mesos_py import NetworkUsage, Resources
from mesos_py.cell.tables import fill_table
from mesos_py.cell.view import Replica
from mesos_py.v1.cell_pb2 import Update


def update(cpus, version, description=None):
    message = Update(agent_ids=["a"], versions=[version])
    fill_table(message.free, [Resources.of(cpus=cpus)])
    if description is not None:
        message.agents.add(info={"id": {"value": "a"}}, **description)
        fill_table(message.totals, [Resources.of(cpus=4)])
    return message


def test_cell_view_keeps_network_usage_when_only_an_agents_free_resources_change():
    replica = Replica()
    replica.apply(update(4, 1, {"network": {"received_mbps": 1, "sent_mbps": 2, "speed_mbps": 3}}))
    first = replica.view().agents["a"]
    assert first.network == NetworkUsage(received_mbps=1, sent_mbps=2, speed_mbps=3)
    replica.apply_rows(update(3, 2))
    assert replica.view().agents["a"] == first._replace(free=Resources.of(cpus=3), version=2)
    replica.apply(update(3, 2, {"network": {}}))
    assert replica.view().agents["a"].network == NetworkUsage(0, 0, 0)
    replica.apply(update(3, 2, {}))
    assert replica.view().agents["a"].network is None


@pytest.mark.parametrize(
    ("surplus_only", "free", "expected"),
    [
        (True, "cpus:52;mem:700;gpus:2", "cpus:44;mem:600;gpus:2"),
        (True, "cpus:6;mem:700;gpus:2", "mem:600;gpus:2"),
        (True, "cpus:52;mem:700", "cpus:52;mem:700"),
        (False, "cpus:52;mem:700;gpus:2", "cpus:52;mem:700;gpus:2"),
    ],
)
def test_free_gpus_keep_their_part_from_a_framework_that_uses_the_surplus(
    surplus_only, free, expected
):
    message = Update(agent_ids=["a"], versions=[1], snapshot={"gpu_surplus_only": surplus_only})
    message.agents.add(info={"id": {"value": "a"}})
    fill_table(message.totals, [Resources.parse("cpus:64;mem:800;gpus:8")])
    fill_table(message.free, [Resources.parse(free)])
    replica = Replica()

    replica.apply(message)

    [agent] = view = replica.view()
    assert (agent.free, view.is_surplus(agent)) == (Resources.parse(expected), surplus_only)
