"""How the command line finds and describes agents."""

from unittest.mock import Mock

import pytest

from master.api.operator.visibility import Visibility
from mesos_py.cli import find, rows
from mesos_py.errors import MesosPyError
from mesos_py.resources import Resources
from mesos_py.v1.operator_pb2 import Response

Agent = Response.GetAgents.Agent


def cluster_of(*states):
    agents = [
        Agent(agent_info={"id": {"value": f"S{n}"}, "hostname": "a1"}, state=state)
        for n, state in enumerate(states)
    ]
    return Mock(agents=lambda search: agents)


def test_name_of_a_reinstalled_host_means_the_new_agent_or_the_lost_one():
    client = cluster_of("gone", "unreachable", "connected")
    assert find.agent_entry(client, "a1").state == "connected"
    assert find.agent_entry(client, "a1", connected=False).state == "unreachable"


def test_name_of_two_connected_agents_is_ambiguous():
    with pytest.raises(MesosPyError, match="S0"):
        find.agent_entry(cluster_of("connected", "connected"), "a1")


def test_tenant_sees_how_busy_an_agent_is_but_not_who_uses_it():
    agent = Agent(total_resources=Resources.of(cpus=4).to_proto())
    for role in ("mine", "secret1", "secret2"):
        agent.allocated_resources.extend(Resources.of(cpus=1).to_proto())
        agent.allocated_resources[-1].allocation_info.role = role
    tenant = Mock(may_all=lambda *_: False, may=lambda _, role: role == "mine")
    Visibility(tenant).filter_agent(agent)
    row = rows.agent_row(agent)
    assert (row["allocated"], row["free"]) == ({"cpus": 3}, {"cpus": 1})
    assert "secret" not in str(agent)
