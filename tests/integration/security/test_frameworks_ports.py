"""The frameworks' own ports give nothing to a peer without the right credential."""

import asyncio
import contextlib
import json
import os
import pickle
import ssl
import subprocess
import sys
import threading
import urllib.error
import urllib.request
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from unittest.mock import Mock

import grpc
import pytest

from frameworks.mapreduce.client.remote import RemoteClient
from frameworks.mapreduce.tracker.access import TrackerAccess, configure
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.service import Server
from frameworks.mapreduce.tracker.state.store import Store
from frameworks.mapreduce.tracker.workers import Workers, worker_config
from frameworks.mpi import download
from frameworks.mpi.files import FileServer
from frameworks.rdd.backends.mesos import MesosBackend
from frameworks.rdd.driver.executor_links import Link
from frameworks.rdd.executor.settings import Settings, certificate_variables
from frameworks.rdd.protocol import transport, wire
from frameworks.rdd.protocol.messages import Shutdown
from frameworks.rdd.ui.server import StatusServer
from frameworks.runtime.fetching import Fetcher, FetchError
from frameworks.runtime.private_files import write_with_master
from frameworks.runtime.sandbox_access import SandboxAccess, authorities_of
from mesos_py import Offer
from mesos_py.errors import Forbidden, InvalidValue, MesosPyError, Unauthenticated, Unavailable
from mesos_py.pools.core.executor_pool import LaunchExecutor
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.resources import Resources
from mesos_py.security.authority import Authority
from mesos_py.security.authorization import grants
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.identity import Identity
from tests.kit.cluster import LOOPBACK
from tests.kit.local import LIMIT_S
from tests.kit.security import request
from tests.kit.waiting import until

SECRET = "s" * 64


@pytest.fixture(scope="module")
def authority(tmp_path_factory):
    authority = Authority.create(tmp_path_factory.mktemp("ports") / "security", [LOOPBACK])
    authority.issue_certificate("tracker", [LOOPBACK])
    for name in ("alice", "bob"):
        authority.issue_certificate(name)
        authority.grant(name, grants.user_grants(name, ["*"], ["nobody"]))
    return authority


def identity(authority, name):
    return Identity.from_directory(authority.directory / name)


# --- RDD -----------------------------------------------------------------------------------------


class Marker:
    """An object that creates a directory when it is unpickled."""

    def __init__(self, path):
        self.path = str(path)

    def __reduce__(self):
        return os.makedirs, (self.path, 0o777, True)


@pytest.fixture(scope="module")
def application(tmp_path_factory):
    """Yield the certificate and addresses of a driver's link and a real executor."""
    tls, handler = JobCertificate.create(transport.TLS_NAME), Mock()
    handler.joined.return_value = ""
    link = Link(SECRET, handler, tls)
    link.start(LOOPBACK, LOOPBACK, 0)
    directory = str(tmp_path_factory.mktemp("executor"))
    settings = Settings("e", link.address, directory, 1, 1 << 20, "host", LOOPBACK)
    env = {**os.environ, **settings.variables(SECRET), **certificate_variables(tls)}
    with subprocess.Popen([sys.executable, "-m", "frameworks.rdd.executor"], env=env) as process:
        try:
            until(lambda: handler.joined.called, LIMIT_S)
            block_address = handler.joined.call_args.args[0].block_address
            yield tls, {"driver": link.address, "executor": block_address}
            link.send("e", Shutdown("done"))
            process.wait(LIMIT_S)
        finally:
            process.kill()
            link.stop()


@pytest.mark.parametrize(
    ("port", "method"), [("driver", wire.CONNECT), ("driver", wire.FETCH), ("executor", wire.FETCH)]
)
def test_rdd_servers_unpickle_requests_only_with_the_right_certificate_and_secret(
    application, tmp_path, port, method
):
    tls, addresses = application
    marker = tmp_path / "unpickled"
    data = (b"\0" if method == wire.CONNECT else b"") + pickle.dumps([Marker(marker)])

    def call(certificate, secret, *, use_tls=True):
        pair = () if certificate is None else (certificate.key.encode(), certificate.cert.encode())
        credentials = grpc.ssl_channel_credentials(tls.ca.encode(), *pair)
        options = [("grpc.ssl_target_name_override", transport.TLS_NAME)]
        options.append(("grpc.enable_http_proxy", 0))
        with (
            grpc.secure_channel(addresses[port], credentials, options)
            if use_tls
            else grpc.insecure_channel(addresses[port], options)
        ) as channel:
            metadata = wire.call_metadata(secret) if secret else ()
            stub = channel.stream_stream(f"/{wire.SERVICE}/{method}")
            return stub(iter([data]), metadata=metadata, timeout=LIMIT_S).code()

    stranger = JobCertificate.create(transport.TLS_NAME)
    assert call(None, SECRET, use_tls=False) is grpc.StatusCode.UNAVAILABLE
    assert call(None, SECRET) is grpc.StatusCode.UNAVAILABLE
    assert call(stranger, SECRET) is grpc.StatusCode.UNAVAILABLE
    assert call(tls, "") is grpc.StatusCode.UNAUTHENTICATED
    assert call(tls, "x" * 64) is grpc.StatusCode.UNAUTHENTICATED
    assert not marker.exists()
    call(tls, SECRET)
    assert marker.exists()


def test_rdd_does_not_fetch_from_another_application(application):
    async def fetch():
        address = application[1]["executor"]
        stranger = JobCertificate.create(transport.TLS_NAME)
        async with transport.open_channel(address, stranger) as channel:
            return [each async for each in wire.fetch(channel, SECRET, ("rdd", 0, 0), address)]

    with pytest.raises(Unavailable):
        asyncio.run(fetch())


@pytest.mark.parametrize("secure", [False, True])
def test_rdd_secret_is_passed_as_a_secret_environment_variable_only_on_a_secure_cluster(
    authority, monkeypatch, secure
):
    if secure:
        monkeypatch.setenv("MESOS_PY_IDENTITY", str(authority.directory / "alice"))
    backend = MesosBackend(f"{LOOPBACK}:1", {"spark.driver.host": LOOPBACK})
    offer = Offer(hostname="host", agent_id={"value": "agent"})
    task = backend._task(LaunchExecutor("e", offer, Resources.of(cpus=1)))
    variables = task.command.environment.variables
    assert any(each.HasField("secret") for each in variables) == secure
    assert any(backend._secret in each.value for each in variables) != secure
    assert not any("PRIVATE KEY" in each.value for each in variables)


def test_private_rdd_status_page_requires_its_token():
    page, view = StatusServer("test", LOOPBACK, 0, private=True), Mock()
    view.side_effect = MesosPyError("stopped")
    page.start(view)

    def status(url):
        with pytest.raises(urllib.error.HTTPError) as raised:
            urllib.request.urlopen(url, timeout=LIMIT_S)
        with raised.value as response:
            return response.code

    try:
        base = page.url.rpartition("/")[0]
        for path in ("/", "/api", "/api/jobs", f"/{'0' * 32}/api"):
            assert status(base + path) == 403
        view.assert_not_called()
        assert [status(page.url + path) for path in ("", "/", "/api")] == [503] * 3
    finally:
        page.stop()
    with pytest.raises(InvalidValue, match=r"spark\.ui\.host.*loopback"):
        StatusServer("test", "0.0.0.0", 0, private=True)


# --- MapReduce -----------------------------------------------------------------------------------


@pytest.fixture
def tracker(authority):
    """Yield a mock tracker behind a real secure port."""
    tracker = Mock()
    tracker.views.return_value, tracker.metrics.return_value = [], b""
    _, access = configure(SecurityFlags(security_dir=authority.directory / "tracker"), "alice", {})
    with contextlib.closing(Server(tracker, access)) as server:
        yield tracker, server.start(LOOPBACK, 0), server._service.app()


def test_every_job_tracker_route_needs_an_allowed_principal(authority, tracker):
    mock, port, app = tracker
    ca_file = authority.directory / "alice/ca.pem"
    routes = [(each.method, each.resource.canonical) for each in app.router.routes()]
    assert ("GET", "/metrics") in routes
    for method, path in routes:
        for who, expected in (
            (Identity(), 400),
            (Identity(ca_file=ca_file), 401),
            (Identity(ca_file=ca_file, token="wrong"), 401),
            (identity(authority, "bob"), 403),
        ):
            assert request(who, port, path.format(job="job_1_0001"), method=method)[0] == expected
    assert mock.mock_calls == []
    for name in ("tracker", "alice"):
        assert request(identity(authority, name), port, "/v1/jobs")[0] == 200
    # The ACLs can allow metrics, but not jobs.
    assert request(identity(authority, "admin"), port, "/metrics")[0] == 200
    assert request(identity(authority, "admin"), port, "/v1/jobs")[0] == 403


def test_job_tracker_client_errors_explain_tls_and_permission_failures(authority, tracker):
    address, alice = f"{LOOPBACK}:{tracker[1]}", identity(authority, "alice")
    assert RemoteClient(f"https://{address}", alice).views() == []
    assert RemoteClient(address, alice).views() == []
    with pytest.raises(MesosPyError, match="use https://"):
        RemoteClient(f"http://{address}", alice).views()
    with pytest.raises(Forbidden, match=r"'bob'.*--allow-principals"):
        RemoteClient(address, identity(authority, "bob")).views()
    with pytest.raises(Unauthenticated):
        RemoteClient(address, Identity(ca_file=authority.directory / "bob/ca.pem")).views()
    with pytest.raises(Unavailable, match="certificate"):
        RemoteClient(f"https://{address}", Identity()).views()


def test_job_tracker_on_a_secure_cluster_requires_tls_and_logins(authority):
    def check(name, flags):
        own, access = configure(flags, "", {"MESOS_PY_IDENTITY": str(authority.directory / name)})
        access.check(own)
        return access

    access = check("tracker", SecurityFlags())
    assert (access.allowed, access.exposure.warning("0.0.0.0")) == ({"tracker"}, None)
    server = authority.directory / "tracker"
    for flags in (
        SecurityFlags(),
        SecurityFlags(tokens=server / "policy/tokens.json"),
        SecurityFlags(tls_cert_file=server / "cert.pem", tls_key_file=server / "key.pem"),
    ):
        with pytest.raises(InvalidValue, match=r"--security-dir.*required on a secure cluster"):
            check("alice", flags)
    with pytest.raises(InvalidValue, match=r"--allow-principals.*requires logins"):
        configure(SecurityFlags(), "alice", {})
    assert TrackerAccess().guard.is_owner_only
    with pytest.raises(InvalidValue, match=r"--security-dir.*--insecure"):
        TrackerAccess().exposure.check("0.0.0.0")
    assert "INSECURE" in TrackerAccess(SecurityFlags(insecure=True)).exposure.warning("0.0.0.0")


def test_shuffle_token_survives_a_tracker_restart_and_is_given_only_to_secure_workers(
    authority, tmp_path
):
    token = Store(str(tmp_path)).shuffle_token()
    assert Store(str(tmp_path)).shuffle_token() == token
    plain, secure = (
        worker_config(TrackerOptions(master="m:1", state=str(tmp_path), identity=each))
        for each in (Identity(), identity(authority, "alice"))
    )
    records = {1: Mock(worker=plain), 2: Mock(worker=secure)}
    workers = Workers(secure, 3, Mock(tracker=records.get, worker_resources=dict), token)
    given = [token in str(workers._executor(f"worker-{n}-1", Resources())) for n in (1, 2, 3)]
    assert given == [False, True, True]


@pytest.mark.parametrize(("host", "trusted"), [("elsewhere.invalid", True), (LOOPBACK, False)])
def test_the_shuffle_token_goes_only_to_a_verified_agent(tmp_path, host, trusted):
    tls, seen = JobCertificate.create(host), Mock()
    (tmp_path / "pem").write_text(tls.cert + tls.key)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "pem")
    handler = type("Handler", (BaseHTTPRequestHandler,), {"do_GET": seen})
    access = SandboxAccess("token", (tls if trusted else JobCertificate.create(host)).ca)
    with HTTPServer((LOOPBACK, 0), handler) as server:
        server.socket = context.wrap_socket(server.socket, server_side=True)
        thread = threading.Thread(target=server.handle_request)
        thread.start()
        url = f"https://{LOOPBACK}:{server.server_port}/file"
        with pytest.raises(FetchError, match="certificate"):
            list(Fetcher(LIMIT_S, access).fetch(url, 0, 1))
        thread.join()
    seen.assert_not_called()


def test_private_keys_in_a_ca_file_are_not_passed_to_tasks(authority, tmp_path):
    ca, key = ((authority.directory / "alice" / name).read_text() for name in ("ca.pem", "key.pem"))
    (tmp_path / "bundle").write_text(key + ca)
    assert authorities_of(Identity(ca_file=tmp_path / "bundle")) == ca


# --- MPI, Torque and the web farm ----------------------------------------------------------------


def test_mpi_file_server_requires_its_token(tmp_path):
    source = tmp_path / "it's a file"
    source.write_text("content")
    (tmp_path / "sandbox").mkdir()
    with contextlib.closing(FileServer([source], secure=True)) as server:
        delivery = server.start(LOOPBACK)
        job = json.loads(delivery.secrets[download.VARIABLE])
        port, path = int(job["server"].rpartition(":")[2]), job["files"][0][0]
        (tmp_path / "ca").write_text(job["ca"])
        for token in (None, "wrong"):
            assert request(Identity(ca_file=tmp_path / "ca", token=token), port, path)[0] == 403
        with pytest.raises(ConnectionError):
            request(Identity(), port, path)

        def run(**changes):
            env = {**os.environ, download.VARIABLE: json.dumps(job | changes)}
            argv = ["sh", "-c", f"{delivery.script}cat *"]
            return subprocess.run(argv, cwd=tmp_path / "sandbox", env=env, capture_output=True)

        failed = run(ca=JobCertificate.create(LOOPBACK).ca)
        assert (failed.returncode, failed.stdout) == (1, b"")
        assert b"cannot download it's a file" in failed.stderr
        assert run().stdout == b"content"
    assert not delivery.uris
    assert job["authorization"].split()[1] not in delivery.script


def test_a_state_file_with_a_zookeeper_password_is_private(tmp_path: Path):
    write_with_master(tmp_path / "state", "text", "zk://user:password@host/mesos")
    (path,) = tmp_path.iterdir()
    assert (path.read_text(), path.stat().st_mode & 0o777) == ("text", 0o600)
