"""The daily commands and their JSON calls, against a plain and a secure master."""

import http.client
import itertools
import socket
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock, create_autospec

import pytest

from frameworks.jobs.client import JobClient
from frameworks.slurm.commands import cluster as slurm_cluster
from frameworks.slurm.commands import scancel
from mesos_py.base.address import parse_address
from mesos_py.errors import MasterTimedOut, MasterUnreachable, MesosPyError
from mesos_py.json_client import JsonClient
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from mesos_py.transport import json_calls
from mesos_py.transport.json_connection import JsonConnection, _connect
from tests.kit.cluster import Cluster
from tests.kit.local import environment
from tests.kit.security import SecureCluster
from tests.kit.waiting import LIMIT_S, until

HEAVY = {
    "asyncio",
    "cryptography",
    "google.protobuf",
    "grpc",
    "importlib.metadata",
    "logging",
    "rich",
}
JOB = {"command": "exec sleep 600", "cpus": 0.1, "mem": 32}


def with_ended_job(cluster, identity):
    cluster.start_agents("127.0.0.2", resources="cpus:2;mem:2048")
    with JobClient(cluster.address, identity) as client:
        client.run({"command": "true"})
    return cluster


@pytest.fixture(scope="module")
def plain(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("plain")) as cluster:
        yield with_ended_job(cluster, Identity())


@pytest.fixture(scope="module")
def secure(tmp_path_factory):
    with SecureCluster(tmp_path_factory.mktemp("secure")) as cluster:
        yield with_ended_job(cluster, cluster.identity("admin"))


@pytest.fixture
def client(plain, monkeypatch):
    monkeypatch.setenv("MESOS_PY_MASTER", plain.address)
    with JobClient() as made:
        yield made


@pytest.mark.parametrize(
    "line",
    [
        *("sbatch --hold --mem=32 --wrap=true", "squeue", "sacct", "sinfo", "scontrol show job 1"),
        *("scancel --state=PENDING", "mesos-py queue", "mesos-py job status"),
        *("mesos-py job status 1", "mesos-py job cancel 1", "mesos-py run --detach --hold true"),
    ],
)
def test_daily_command_imports_no_heavy_module(plain, secure, line):
    name, *args = line.split()
    code = "import atexit, sys; atexit.register(lambda: print(*sys.modules)); "
    if name == "mesos-py":
        code += "from mesos_py.cli.main import script; script()"
    else:
        code += f"from frameworks.slurm.commands.main import main; main({name!r})"
    # `run` checks its options by building the task's protobuf messages.
    heavy = HEAVY - {"google.protobuf"} if "run" in args else HEAVY
    for env in (environment(plain.address), environment(secure.address) | secure.env()):
        argv = [sys.executable, "-c", code, *args]
        output = subprocess.check_output(argv, env=env, input="", text=True, timeout=LIMIT_S)
        modules = set(output.splitlines()[-1].split())
        assert "mesos_py.json_client" in modules
        assert modules & heavy == set()


def test_scancel_cancels_many_jobs_with_one_request(client, monkeypatch, capfd):
    numbers = [client.submit(JOB, hold=True).number for _ in range(20)]
    spy = create_autospec(JobClient.request, side_effect=JobClient.request)
    monkeypatch.setattr(JobClient, "request", spy)
    assert scancel.run({}, [*map(str, numbers), "99999"]) == 1
    assert [each.args[1] for each in spy.call_args_list] == ["GET", "POST"]
    assert "99999: Invalid job id specified" in capfd.readouterr().err
    assert {each.state for each in client.submissions(numbers).submissions} == {"cancelled"}


def test_signal_many_signals_the_running_jobs_and_reports_the_others(client):
    first, second, held = (client.submit(JOB, hold=n == 2).number for n in range(3))
    until(lambda: client.signal(first, "CONT") and client.signal(second, "CONT"), LIMIT_S)
    found = client.signal_many(dict.fromkeys([first, 99999, held, second]), "TERM")
    assert isinstance(found.pop(99999), MesosPyError)
    assert found == {first: 1, held: 0, second: 1}
    assert {client.wait(each, timeout_s=LIMIT_S).state for each in (first, second)} == {"failed"}


def test_cancel_many_cancels_and_audits_only_the_permitted_jobs(secure):
    with (
        JobClient(secure.address, secure.identity("alice")) as alice,
        JobClient(secure.address, secure.identity("bob")) as bob,
    ):
        own = alice.submit(JOB | {"user": "nobody"}, hold=True)
        other = bob.submit(JOB | {"user": "daemon"}, hold=True).number
        found = alice.cancel_many({other: None, own.number: None})
        assert isinstance(found[other], MesosPyError)
        assert (found[own.number], bob.submission(other).state) == (1, "pending")
    assert [e["job"] for e in secure.audit(principal="alice", action="job_cancel")] == [own.job]


@pytest.mark.parametrize("is_new_connection", [False, True])
def test_submission_with_a_lost_reply_is_queued_once(client, monkeypatch, is_new_connection):
    before, exchange = len(client.submissions().submissions), JsonConnection._exchange
    if is_new_connection:
        client.close()

    def lose_reply(*args):
        monkeypatch.setattr(JsonConnection, "_exchange", exchange)
        exchange(*args)
        raise ConnectionResetError

    monkeypatch.setattr(JsonConnection, "_exchange", lose_reply)
    client.submit(JOB, hold=True)
    assert len(client.submissions().submissions) == before + 1


def test_threads_that_share_a_client_get_their_own_replies(client):
    numbers = [client.submit(JOB, hold=True).number for _ in range(4)] * 10
    with ThreadPoolExecutor(4) as pool:
        assert [each.number for each in pool.map(client.submission, numbers)] == numbers


def test_large_queue_arrives_as_protobuf_with_the_same_entries(secure):
    identity = secure.identity("admin")
    with (
        JobClient(secure.address, identity) as jobs,
        JsonClient(secure.address, identity=identity) as client,
    ):
        numbers = [jobs.submit(JOB | {"name": "x" * 100}, hold=True).number for _ in range(200)]
        until(lambda: len(client.queue()["entries"]) >= len(numbers), LIMIT_S)
        call = client.leader(), json_calls.EXECUTE_PATH, {"type": "GET_QUEUE"}, LIMIT_S
        assert JsonConnection(identity).post(*call)[1] == json_calls.PROTOBUF
        assert (
            client.queue()["entries"]
            == json_calls.with_all_fields(client.grpc().queue())["entries"]
        )
        assert jobs.cancel_many(numbers) == dict.fromkeys(numbers, 1)


@pytest.mark.parametrize("case", ["wrong token", "untrusted master", "HTTP port", "closed port"])
def test_json_client_reports_the_same_error_as_the_grpc_client(secure, case):
    admin = secure.identity("admin")
    address, identity = {
        "wrong token": (secure.address, admin.with_authorization("Bearer wrong")),
        "untrusted master": (secure.address, Identity(use_tls=True)),
        "HTTP port": (f"127.0.0.1:{secure.http_port}", admin),
        "closed port": ("127.0.0.1:1", admin),
    }[case]
    errors = set()
    for kind in (JsonClient, OperatorClient):
        with kind(address, identity=identity) as client, pytest.raises(MesosPyError) as caught:
            client.queue()
        errors.add((caught.type, caught.value.message))
    assert len(errors) == 1


@pytest.mark.parametrize("uses_tls", [False, True])
def test_json_calls_require_a_client_certificate(secure, uses_tls):
    identity = secure.anonymous() if uses_tls else Identity()
    identity = identity.with_authorization(f"Bearer {secure.token('guest')}")
    with (
        JsonClient(secure.address, identity=identity) as client,
        pytest.raises(MesosPyError, match="cannot reach"),
    ):
        client.leader()


def test_grpc_port_serves_neither_browsers_nor_other_http_routes(plain):
    connection, statuses = (
        http.client.HTTPConnection(*parse_address(plain.address), timeout=LIMIT_S),
        [],
    )
    browser = {"Origin": f"http://{plain.address}"}
    for path, headers in (
        (json_calls.EXECUTE_PATH, {}),
        (json_calls.EXECUTE_PATH, browser),
        ("/api/v1", {}),
    ):
        connection.request("POST", path, b'{"type": "GET_WEIGHTS"}', headers)
        with connection.getresponse() as response:
            response.read()
            statuses.append(response.status)
    connection.close()
    assert statuses == [200, 403, 404]


@pytest.mark.parametrize("kind", [Cluster, SecureCluster])
def test_client_uses_grpc_with_a_master_that_lacks_json_calls(tmp_path, kind):
    with (
        kind(tmp_path, front="grpc") as cluster,
        JobClient(cluster.address, cluster.operator.identity) as client,
    ):
        assert (client.jobs(), client.agents(sample=1), client.expected_starts()) == ([], [], {})


def test_verbose_scancel_names_each_cancelled_job(client, capfd):
    number = client.submit(JOB, hold=True).number
    assert scancel.run(*scancel.PARSER.parse(["--verbose", str(number)])) == 0
    assert capfd.readouterr().err == f"scancel: Terminating job {number}\n"


def test_slow_master_gets_the_time_that_refusing_addresses_left(plain, monkeypatch):
    post = JsonConnection.post

    def needs_half_of_the_timeout(self, address, path, content, timeout_s):
        if str(address) == plain.address and timeout_s < 1500:
            raise MasterTimedOut(f"{address} did not respond in time")
        return post(self, address, path, content, timeout_s)

    monkeypatch.setattr(JsonConnection, "post", needs_half_of_the_timeout)
    with JsonClient(f"{plain.address},127.0.0.1:1,127.0.0.1:2", timeout_s=3000) as client:
        assert str(client.leader()) == plain.address


@pytest.mark.parametrize("kind", [JsonClient, OperatorClient])
@pytest.mark.parametrize("hangs", [True, False])
def test_only_a_hung_master_raises_master_timed_out(kind, hangs):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if hangs:
            server.listen()
        address = f"127.0.0.1:{server.getsockname()[1]}"
        with kind(address, timeout_s=0.3 if hangs else LIMIT_S) as client:
            with pytest.raises(MasterUnreachable) as raised:
                client.queue()
    assert isinstance(raised.value, MasterTimedOut) == hangs


@pytest.mark.parametrize(("error", "tries"), [(MasterTimedOut, 6), (MasterUnreachable, 2)])
def test_slurm_change_waits_longer_for_a_hung_master_than_for_none(monkeypatch, error, tries):
    monkeypatch.setattr(slurm_cluster, "time", Mock(monotonic=itertools.count(0, 10).__next__))
    call = Mock(side_effect=error("no answer"))
    with pytest.raises(MasterUnreachable), slurm_cluster.session(call):
        pass
    assert call.call_count == tries


@pytest.mark.parametrize(
    ("ip", "family"), [("127.0.0.1", socket.AF_INET), ("::1", socket.AF_INET6)]
)
def test_localhost_reaches_either_loopback_address(ip, family):
    with socket.create_server((ip, 0), family=family) as server:
        address = parse_address(f"localhost:{server.getsockname()[1]}")
        with _connect(address, time.monotonic() + LIMIT_S) as opened:
            assert opened.getpeername()[0] == ip
