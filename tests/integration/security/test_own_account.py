"""Daemons without security serve only their own account, and clients trust only that account."""

import asyncio
import contextlib
import select
import socket
import sys
from pathlib import Path
from unittest.mock import Mock
from urllib.parse import urlsplit

import aiohttp
import grpc
import pytest

from frameworks.rdd.ui.server import StatusServer
from mesos_py.base.address import parse_address
from mesos_py.errors import Forbidden, MesosPyError
from mesos_py.http import blocking
from mesos_py.http.connector import Connector
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from mesos_py.streams.routes import http_client
from mesos_py.transport import rpc
from mesos_py.v1 import executor_pb2, executor_pb2_grpc, libprocess_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit import echo_executor, v0
from tests.kit.accounts import DAEMON, NOBODY, sockets_of
from tests.kit.agent.secure import reachable_directory
from tests.kit.cluster import LOOPBACK, ON, Cluster
from tests.kit.framework import Framework
from tests.kit.local import LIMIT_S
from tests.kit.proxy import Proxy
from tests.kit.security import request
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root")

REFUSAL = "serves only root"
HEALTH = "/grpc.health.v1.Health/Check"


@contextlib.contextmanager
def started(**flags):
    with reachable_directory() as directory:
        cluster = Cluster(directory, http_port_file=str(directory / "http"), **flags)
        with cluster:
            cluster.http_port = int((directory / "http").read_text())
            yield cluster


@pytest.fixture(scope="module")
def cluster():
    with socket.create_server((LOOPBACK, 0)) as free:
        metrics_port = free.getsockname()[1]
    with started(metrics_port=str(metrics_port)) as cluster:
        cluster.start_agent()
        cluster.metrics_port = metrics_port
        cluster.agent_http_port = cluster.agent_row("a").agent_info.http_port
        yield cluster


def request_as(uid, port, path, body=None):
    with sockets_of(uid):
        return request(Identity(), port, path, body)


def health_as(uid, port):
    with (
        Proxy(f"{LOOPBACK}:{port}", uid=uid) as proxy,
        grpc.insecure_channel(proxy.address) as channel,
    ):
        try:
            channel.unary_unary(HEALTH)(b"", timeout=LIMIT_S)
        except grpc.RpcError as error:
            return error.code()
    return grpc.StatusCode.OK


# --- Daemons -------------------------------------------------------------------------------------


def test_another_account_is_refused_on_every_http_route(cluster):
    ports = cluster.http_port, cluster.metrics_port, cluster.agent_http_port
    paths = "/", "/health", "/metrics", "/state", "/ui", "/api/v1", "/files/x/y/z", "/no-such-route"
    for port in ports:
        assert request_as(0, port, "/metrics")[0] == 200
        for path in paths:
            for body in (None, {"type": "GET_STATE"}):
                status, text = request_as(NOBODY, port, path, body)
                assert (status, REFUSAL in text.decode()) == (403, True), (port, path, text)


def test_daemons_without_security_start_without_a_warning_about_their_flags(cluster):
    assert not [each.name for each in cluster.daemons if "check the configuration" in each.log]


def test_v0_message_of_another_account_is_refused(cluster):
    message = v0.request("scheduler@127.0.0.1:1", "mesos.scheduler.Call", b"x")
    for uid, status in ((0, b"400"), (NOBODY, b"403")):
        with sockets_of(uid), socket.create_connection((LOOPBACK, cluster.http_port)) as sender:
            sender.sendall(message)
            assert sender.recv(100).split()[1] == status


def test_agent_explains_that_it_has_no_v0_protocol_to_an_executor_of_any_account(cluster):
    kind, port = "mesos.internal.RegisterExecutorMessage", cluster.agent_http_port
    ids = {"framework_id": {"value": "f"}, "executor_id": {"value": "e"}}
    body = libprocess_pb2.RegisterExecutorMessage(**ids).SerializeToString()
    with sockets_of(NOBODY), socket.create_connection((LOOPBACK, port)) as sender:
        sender.sendall(v0.request("executor@127.0.0.1:1", kind, body, "slave(1)"))
        assert b"uses the v0 (libmesos) executor driver" in sender.recv(1000)


def test_another_account_is_refused_on_the_grpc_ports(cluster):
    for port in (cluster.master.port, cluster.agents[0].port):
        assert health_as(0, port) is grpc.StatusCode.OK
        assert health_as(NOBODY, port) is grpc.StatusCode.PERMISSION_DENIED


@pytest.mark.parametrize("front", ["lean", "grpc"])
def test_commands_of_another_account_fail_with_the_reason(front):
    with started(front=front) as cluster, Proxy(cluster.address, uid=NOBODY) as proxy:
        with OperatorClient(proxy.address) as client, pytest.raises(Forbidden, match=REFUSAL):
            client.agents()
        for command in (["run", "true"], ["run", "--detach", "true"], ["queue"]):
            ended = cluster.cli(*command, env={"MESOS_PY_MASTER": proxy.address})
            assert (ended.code, REFUSAL in ended.err) == (1, True), ended
        assert not cluster.operator.frameworks().frameworks


def test_insecure_daemons_serve_every_account():
    with started(insecure=ON) as cluster:
        agent = cluster.start_agent(insecure=ON)
        for port in (cluster.http_port, cluster.agent_row("a").agent_info.http_port):
            assert request_as(NOBODY, port, "/state")[0] == 200
        for daemon in (cluster.master, agent):
            assert health_as(NOBODY, daemon.port) is grpc.StatusCode.OK
            assert "INSECURE" in daemon.log


@pytest.mark.parametrize("command", [["master"], ["agent", "--master", "127.0.0.1:1"]])
def test_daemon_on_another_address_names_both_remedies(cluster, command, tmp_path):
    ended = cluster.cli(*command, "--ip", "0.0.0.0", "--work-dir", str(tmp_path))
    assert (ended.code, "--security-dir" in ended.err, "--insecure" in ended.err) == (2, True, True)


def test_rdd_status_page_serves_only_the_drivers_account():
    page = StatusServer("test", LOOPBACK, 0)
    page.start(Mock(side_effect=MesosPyError("stopped")))
    try:
        port = urlsplit(page.url).port
        assert [request_as(uid, port, "/api")[0] for uid in (0, NOBODY)] == [503, 403]
    finally:
        page.stop()


# --- Tasks of other accounts ---------------------------------------------------------------------


def test_account_of_a_task_reads_only_its_own_sandboxes_through_the_agent(cluster):
    with Framework(cluster.address) as framework:
        task_id = framework.launch("echo $MESOS_PY_FILES_URL", user="nobody")
        framework.status(task_id, TASK_FINISHED)
    [stdout] = cluster.agents[0].work_dir.glob(f"agents/*/*/{framework.id}/*/*/runs/*-*/stdout")
    path = f"{urlsplit(stdout.read_text().strip()).path}/stdout"
    assert request_as(NOBODY, cluster.agent_http_port, path) == (200, stdout.read_bytes())
    assert request_as(DAEMON, cluster.agent_http_port, path)[0] == 403
    rebinding = {"Host": "attacker.example", "Sec-Fetch-Site": "same-origin"}
    with sockets_of(NOBODY):
        assert request(Identity(), cluster.agent_http_port, path, headers=rebinding)[0] == 403


def test_executor_of_another_account_reaches_its_agent_and_no_one_can_pose_as_it(cluster):
    with Framework(cluster.address) as framework:
        offer = framework.offer()
        task = framework.task("unused", offer)
        task.ClearField("command")
        task.executor.executor_id.value = "echo"
        program = f"exec {sys.executable} {Path(echo_executor.__file__)}"
        task.executor.command.CopyFrom(pb.CommandInfo(value=program, user="nobody"))
        framework.driver.launch_tasks(offer, task)
        framework.status(task.task_id.value, TASK_RUNNING)

        ids = {"framework_id": {"value": framework.id}, "executor_id": {"value": "echo"}}
        call = cluster.agent_http_port, "/api/v1/executor", {"type": "HEARTBEAT", **ids}
        assert [request_as(uid, *call)[0] for uid in (NOBODY, 0, DAEMON)] == [202, 202, 401]

        [endpoint] = cluster.agents[0].work_dir.rglob("*executor*.sock")
        subscribe = executor_pb2.Call(type=executor_pb2.Call.SUBSCRIBE, **ids)
        with grpc.insecure_channel(f"unix:{endpoint}") as channel:
            stub = executor_pb2_grpc.ExecutorServiceStub(channel)
            [answer] = stub.Subscribe(iter([executor_pb2.Calls(calls=[subscribe])]))
        assert "Authorization: is missing" in answer.events[0].error.message


# --- Clients -------------------------------------------------------------------------------------


class Impostor:
    """A port on which another account listens."""

    def __init__(self, port=0):
        with sockets_of(NOBODY):
            self.socket = socket.create_server((LOOPBACK, port))
        self.address = parse_address(f"{LOOPBACK}:{self.socket.getsockname()[1]}")

    def close(self):
        self.socket.close()

    def received(self):
        """Return all that the clients have sent, once they have closed their connections."""
        data = b""
        while select.select([self.socket], [], [], 0)[0]:
            with self.socket.accept()[0] as connection:
                data += connection.recv(1000)
        return data


@pytest.fixture
def impostor():
    with contextlib.closing(Impostor()) as made:
        yield made


@pytest.mark.parametrize(
    "command",
    [["run", "true"], ["run", "--detach", "true"], ["queue"], ["agents"], ["doctor"]],
    ids=" ".join,
)
def test_command_sends_nothing_to_another_accounts_port(cluster, impostor, command):
    ended = cluster.cli(*command, env={"MESOS_PY_MASTER": f"localhost:{impostor.address.port}"})
    assert ended.code
    assert "belongs to the account nobody" in " ".join((ended.out.decode() + ended.err).split())
    assert impostor.received() == b""


async def test_libraries_send_nothing_to_another_accounts_port(impostor):
    url, reason = f"http://{impostor.address}/", "belongs to the account nobody"
    with pytest.raises(OSError, match=reason):
        blocking.request(blocking.connection_to(impostor.address, LIMIT_S), "GET", "/")
    async with aiohttp.ClientSession(connector=Connector()) as session:
        with pytest.raises(OSError, match=reason):
            await session.get(url)
    async with http_client(Identity(), LIMIT_S, None, "agent") as session:
        with pytest.raises(MesosPyError, match=reason):
            await session.get(url)
    async with rpc.open_channel(impostor.address) as channel:
        channel.get_state(try_to_connect=True)
        with pytest.raises(grpc.RpcError, match=reason):
            await anext(aiter(channel.unary_stream(HEALTH)(b"")))
        assert channel.get_state() is grpc.ChannelConnectivity.IDLE
    await asyncio.sleep(0)
    assert impostor.received() == b""


def test_client_connects_to_another_account_if_told_to(impostor, monkeypatch):
    monkeypatch.setenv("MESOS_PY_INSECURE", "1")
    with contextlib.closing(blocking.connection_to(impostor.address, LIMIT_S)) as connection:
        connection.request("GET", "/")
    assert impostor.received().startswith(b"GET /")


def test_agent_sends_nothing_to_an_impostor_and_rejoins_its_master():
    with started() as cluster:
        agent = cluster.start_agent()
        cluster.operator.agents()
        cluster.master.stop()
        with contextlib.closing(Impostor(cluster.master.port)) as impostor:
            until(lambda: "belongs to the account nobody" in agent.log, LIMIT_S)
            # This client's channel is older than the impostor.
            with pytest.raises(MesosPyError, match="belongs to the account nobody"):
                cluster.operator.agents()
            assert impostor.received() == b""
        cluster.master.start()
        cluster.wait_for_agent("a", "connected")


async def test_agent_for_one_account_does_not_call_a_master_on_another_host():
    async with rpc.open_channel("192.0.2.1:5060", loopback_only=True) as channel:
        with pytest.raises(grpc.RpcError, match=r"--security-dir.*--insecure"):
            channel.unary_unary(HEALTH)(b"")
        assert channel.get_state() is grpc.ChannelConnectivity.IDLE
