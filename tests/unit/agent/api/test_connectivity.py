"""The agent's part in the test connections between hosts."""

from types import SimpleNamespace

import pytest

from agent.api.access.logins import Logins
from agent.api.connectivity import ConnectivityService, nccl_address
from mesos_py.resources import Resources
from mesos_py.v1.connectivity_pb2 import Host
from mesos_py.v1.types_pb2 import TaskInfo


@pytest.mark.parametrize(
    ("interfaces", "chosen"),
    [("lo docker0 eno1 eno2", "eno1"), ("lo eno1 ibp5s0", "ibp5s0"), ("lo virbr0", "")],
)
def test_nccl_prefers_infiniband_and_avoids_virtual_interfaces(interfaces, chosen):
    assert nccl_address({name: name for name in interfaces.split()}) == chosen


@pytest.mark.parametrize(("first_held", "port"), [(31990, 31989), (31000, 0)])
def test_tested_task_port_is_one_that_no_task_holds(first_held, port):
    info = TaskInfo(resources=Resources.of(ports=[(first_held, 32000)]).to_proto())
    executor = SimpleNamespace(resources=Resources(), tasks={"t": SimpleNamespace(info=info)})
    state = SimpleNamespace(total=Resources.of(ports=[(31000, 32000)]), containers={"c": executor})
    host = Host(nccl_address="192.0.2.1")
    ConnectivityService(state, Logins(), list)._add_resources(host)
    assert (host.task_port, host.nccl_address) == (port, "")
