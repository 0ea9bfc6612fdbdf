"""Uploads and stdin between two tenants."""

import grpc
import pytest

from mesos_py.errors import Forbidden
from mesos_py.transport import rpc
from mesos_py.uploads import Upload
from mesos_py.v1.agent_pb2_grpc import AgentInputStub
from mesos_py.v1.operator_pb2_grpc import OperatorServiceStub
from mesos_py.v1.transfer_pb2 import GetUploadRequest, InputRequest
from tests.kit.agent.secure import framework_of
from tests.kit.cluster import ON
from tests.kit.security import SecureCluster


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with SecureCluster(tmp_path_factory.mktemp("uploads")) as made:
        made.start_agent(no_switch_user=ON, fetcher_stall_timeout="10s")
        made.agent_id("a")  # opens the shared connection
        yield made


@pytest.fixture
def upload(cluster, tmp_path):
    (tmp_path / "secret").write_text("private")
    alice = cluster.identity("alice")
    with Upload([tmp_path / "secret"], cluster.address, user="nobody", identity=alice) as made:
        yield made


def code_of(cluster, address, call):
    with (
        rpc.open_blocking_channel(address, cluster.identity("bob")) as channel,
        pytest.raises(grpc.RpcError) as raised,
    ):
        call(channel)
    return raised.value.code().name


def test_tenant_can_neither_send_nor_read_uploads_of_another_user(cluster, upload):
    assert cluster.audit(action="upload", principal="alice", user="nobody")
    with pytest.raises(Forbidden, match="run_tasks"):
        Upload([__file__], cluster.address, user="nobody", identity=cluster.identity("bob")).open()
    request = GetUploadRequest(user="nobody", digest=upload.uri.partition(":")[2])
    code = code_of(
        cluster, cluster.address, lambda c: next(OperatorServiceStub(c).GetUpload(request))
    )
    assert code == "PERMISSION_DENIED"


def test_task_of_another_user_cannot_fetch_a_cached_upload_by_its_uri(cluster, upload):
    words = "-i", "--uri", upload.uri, "cat secret -"
    ended = cluster.cli("run", "--user", "nobody", *words, principal="alice", input=b"!")
    assert (ended.code, ended.out) == (0, b"private!")
    ended = cluster.cli("run", "--user", "daemon", *words, principal="bob", input=b"!")
    assert (ended.code, ended.out) == (4, b"")
    assert "does not have it for user 'daemon'" in ended.err


def test_only_its_tenant_reads_the_output_of_a_detached_run(tmp_path):
    (tmp_path / "data").write_text("private")
    with SecureCluster(tmp_path) as cluster:
        cluster.start_agent(no_switch_user=ON)
        words = "--detach", "--user", "nobody", "--upload", "data", "cat data"
        name = cluster.cli("run", *words, principal="alice").out.decode().strip()
        for principal, wanted in (("alice", (0, b"private")), ("bob", (1, b""))):
            ended = cluster.cli("job", "logs", "-f", name, principal=principal)
            assert (ended.code, ended.out) == wanted, ended


def test_tenant_cannot_write_to_the_stdin_of_another_users_task(cluster):
    with framework_of(cluster, "alice", "nobody") as framework:
        framework.launch("sleep 600", task_id="t")
        request = InputRequest(
            framework_id=framework.id, agent_id=cluster.agent_id("a"), task_id="t"
        )
        agent = f"127.0.0.1:{cluster.agents[0].port}"
        relayed = code_of(
            cluster, cluster.address, lambda c: OperatorServiceStub(c).WriteInput(request)
        )
        direct = code_of(cluster, agent, lambda c: AgentInputStub(c).WriteInput(request))
    assert (relayed, direct) == ("NOT_FOUND", "PERMISSION_DENIED")
