"""ACLs on tasks that only the history knows."""

import grpc
import pytest

from mesos_py.errors import NotFound
from mesos_py.model.history_records import NAMES_SANDBOX
from mesos_py.operator import OperatorClient
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2, agent_pb2_grpc
from mesos_py.v1.history_pb2 import AgentQuery, TaskQuery
from tests.kit.agent.secure import framework_of
from tests.kit.cluster import ON
from tests.kit.security import SecureCluster
from tests.kit.waiting import until


async def test_only_the_owner_reads_a_task_from_the_history(tmp_path):
    with SecureCluster(tmp_path) as cluster:
        agent = cluster.start_agent(no_switch_user=ON)
        with framework_of(cluster, "alice", "nobody") as framework:
            framework.launch("echo private", task_id="t")
            cluster.wait_for_history(framework.id)
        cluster.restart_master()
        until(lambda: not cluster.operator.task_history(TaskQuery()).coverage.gaps)
        with OperatorClient(cluster.address, identity=cluster.identity("alice")) as alice:
            assert [each.data for each in alice.read_log(framework.id, "t")] == [b"private\n"]
            assert [each.name for each in alice.usage_report("user").rows] == ["nobody"]
        with OperatorClient(cluster.address, identity=cluster.identity("bob")) as bob:
            assert not bob.task_history(TaskQuery()).records
            assert not bob.usage_report().rows
            with pytest.raises(NotFound):
                list(bob.read_log(framework.id, "t"))

        address = f"127.0.0.1:{agent.port}"
        request = agent_pb2.ReadLogRequest(sandbox=agent_pb2.EndedSandbox(user="daemon"))
        async with rpc.open_channel(address, cluster.identity("bob")) as channel:
            await assert_denied(agent_pb2_grpc.AgentHistoryStub(channel).ReadHistory(AgentQuery()))
            files = agent_pb2_grpc.AgentFilesStub(channel)
            await assert_denied(files.ListFiles(request, metadata=[NAMES_SANDBOX]))
        # Even an administrator needs the metadata.
        async with rpc.open_channel(address, cluster.identity("admin")) as channel:
            await assert_denied(agent_pb2_grpc.AgentFilesStub(channel).ListFiles(request))


async def assert_denied(call):
    with pytest.raises(grpc.aio.AioRpcError) as raised:
        await call
    assert raised.value.code() is grpc.StatusCode.PERMISSION_DENIED
