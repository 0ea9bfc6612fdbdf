"""The replica of the cell state."""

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
