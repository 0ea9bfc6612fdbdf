"""The built-in HTTP/2 server against independent clients, in plaintext and with TLS.

Opt-in, because the clients are not test dependencies. See tests/interop/README.md.
"""

import gzip
import itertools
import json
import re
import subprocess
from pathlib import Path

import grpc
import pytest

from mesos_py.v1 import operator_pb2 as op
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster

PROTO = Path(__file__).parents[2] / "proto"
EXECUTE = "mesos_py.v1.operator.OperatorService/Execute"
CONNECT = "mesos_py.v1.agent.AgentService/Connect"
GRPC_HEADERS = ["-H", "content-type: application/grpc", "-H", "te: trailers"]
# An unknown field, which makes a request larger than the stream's window.
FILLER = b"\xfa\xff\x01\x80\x80\x40" + bytes(1024 * 1024)


class Master:
    """A running master, and the arguments that each client needs to call it."""

    def __init__(self, cluster, token):
        self.cluster, self.token = cluster, token
        self.url = f"{'https' if token else 'http'}://{cluster.address}/{EXECUTE}"
        self.login = ["-H", f"authorization: Bearer {token}"] if token else []

    def body(self, kind, *, filler=b"", compress=False):
        message = op.Call(type=kind).SerializeToString() + filler
        if compress:
            message = gzip.compress(message)
        path = self.cluster.directory / "request"
        path.write_bytes(bytes([compress]) + len(message).to_bytes(4) + message)
        return ["-d", str(path)]

    def http2(self, program, *args):
        return run(program, *GRPC_HEADERS, *self.login, *args, self.url).stdout

    def grpcurl_options(self):
        if not self.token:
            return ["-plaintext"]
        return ["-cacert", self.cluster.identity_dir("admin") / "ca.pem", *self.login]

    def grpcurl(self, method, request, *args):
        return grpcurl(self.cluster, method, request, *self.grpcurl_options(), *args)


def run(*argv, stdin=b""):
    return subprocess.run(argv, input=stdin, capture_output=True, timeout=LIMIT_S)


def grpcurl_argv(cluster, method, *args):
    schema = ["-import-path", PROTO, "-proto", "mesos_py/v1/operator.proto"]
    return ["grpcurl", *schema, *args, "-d", "@", cluster.address, method]


def grpcurl(cluster, method, request, *args):
    return run(*grpcurl_argv(cluster, method, *args), stdin=json.dumps(request).encode())


@pytest.fixture(scope="module", params=["plaintext", "tls"])
def master(request, tmp_path_factory):
    directory = tmp_path_factory.mktemp(request.param)
    if request.param == "plaintext":
        cluster, token = Cluster(directory), None
    else:
        # h2load cannot present a client certificate.
        cluster = SecureCluster(directory, tls_require_client_cert="never")
        token = cluster.token("admin")
    with cluster:
        yield Master(cluster, token)
        assert "connection broken" not in cluster.master.log


@pytest.mark.needs("nghttp")
@pytest.mark.parametrize(
    "options",
    [[], ["--padding=200"], ["-w4", "-W4"], ["--header-table-size=0"], ["--trailer=a: b"]],
    ids=["plain", "padding", "tiny windows", "no header table", "trailers"],
)
def test_nghttp_reads_a_response_from_the_built_in_http2_server(master, options):
    output = master.http2("nghttp", *options, *master.body(op.Call.GET_FLAGS))
    assert int.from_bytes(output[:5]) == len(output) - 5
    flags = {each.name: each.value for each in op.Response.FromString(output[5:]).get_flags.flags}
    assert flags["front"] == "lean"


@pytest.mark.needs("nghttp")
@pytest.mark.parametrize("compress", [False, True])
def test_one_megabyte_request_from_nghttp_succeeds(master, compress):
    body = master.body(op.Call.GET_HEALTH, filler=FILLER, compress=compress)
    output = master.http2("nghttp", "-nv", "-H", "grpc-encoding: gzip", *body)
    assert b"grpc-status: 0" in output


@pytest.mark.needs("nghttp")
def test_nghttp_gets_an_http_error_for_a_get(master):
    assert b":status: 415" in run("nghttp", "-nv", master.url).stdout


@pytest.mark.needs("h2load")
@pytest.mark.parametrize(
    "options",
    [["-c1", "-m250"], ["-c500", "-m1"], ["-c2", "-m50", "-w10", "-W12"]],
    ids=["many streams", "many connections", "small windows"],
)
def test_h2load_completes_every_call_to_the_built_in_http2_server(master, options):
    calls = 15_000 if "-c1" in options else 2000
    output = master.http2("h2load", f"-n{calls}", *options, *master.body(op.Call.GET_FLAGS))
    assert f"{calls} succeeded, 0 failed, 0 errored, 0 timeout".encode() in output
    # gRPC errors also have the status 200, but no body.
    single = master.http2("h2load", "-n1", *master.body(op.Call.GET_FLAGS))
    total, each = (int(re.search(rb"\((\d+)\) data", text)[1]) for text in (output, single))
    assert total == calls * each > 0


@pytest.mark.needs("grpcurl")
def test_grpcurl_makes_a_call_and_reads_an_error(master):
    done = master.grpcurl(EXECUTE, {"type": "GET_HEALTH"}, "-max-time", "20")
    assert json.loads(done.stdout)["getHealth"] == {"healthy": True}
    weights = {"weight_infos": [{"role": "ä b%", "weight": 1}]}
    done = master.grpcurl(EXECUTE, {"type": "UPDATE_WEIGHTS", "update_weights": weights})
    assert "InvalidArgument" in done.stderr.decode()
    assert "ä b%" in done.stderr.decode()


@pytest.mark.needs("grpcurl")
def test_grpcurl_registers_an_agent_over_a_stream(master):
    cpus = {"name": "cpus", "type": "SCALAR", "scalar": {"value": 1}}
    register = {"agent_info": {"hostname": "grpcurl", "resources": [cpus]}, "protocol_version": 1}
    calls = {"calls": [{"type": "REGISTER", "register": register}]}
    argv = grpcurl_argv(master.cluster, CONNECT, *master.grpcurl_options(), "-max-time", "20")
    with subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        process.stdin.write(json.dumps(calls).encode())
        process.stdin.flush()
        # The end of the input ends the stream, so read the first response before that.
        reply = b"".join(itertools.takewhile(lambda line: line != b"}\n", process.stdout))
        process.communicate()
    assert json.loads(reply + b"}")["events"][0]["type"] == "REGISTERED"
    assert process.returncode == 0


@pytest.mark.needs("grpcurl", "nghttp")
def test_http2_server_with_tls_requires_a_client_certificate(tmp_path):
    with SecureCluster(tmp_path) as cluster:
        ca, cert, key = (cluster.identity_dir("admin") / f"{x}.pem" for x in ("ca", "cert", "key"))
        trust, call = ["-cacert", ca, "-connect-timeout", "2"], {"type": "GET_AGENTS"}
        assert grpcurl(cluster, EXECUTE, call, *trust, "-cert", cert, "-key", key).returncode == 0
        assert grpcurl(cluster, EXECUTE, call, *trust).returncode != 0
        master = Master(cluster, "unused")
        request = ["nghttp", "-nv", *GRPC_HEADERS, *master.body(op.Call.GET_AGENTS), master.url]
        assert b"grpc-status: 0" in run(*request, f"--cert={cert}", f"--key={key}").stdout
        assert b"grpc-status" not in run(*request).stdout


def test_http2_server_tolerates_frequent_grpcio_pings_and_mass_cancellation(tmp_path):
    options = [("grpc.keepalive_time_ms", 50), ("grpc.http2.max_pings_without_data", 0)]
    request = op.Call(type=op.Call.GET_FLAGS).SerializeToString()
    with Cluster(tmp_path) as cluster, grpc.insecure_channel(cluster.address, options) as channel:
        execute = channel.unary_unary(f"/{EXECUTE}")
        for _ in range(300):
            calls = [execute.future(request, timeout=LIMIT_S) for _ in range(100)]
            for call in calls[::2]:
                call.cancel()
            assert all(call.result() for call in calls[1::2])
        assert "connection broken" not in cluster.master.log
