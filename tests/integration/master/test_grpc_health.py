"""The gRPC health service on the master's two server implementations and on the agent."""

import json

import grpc
import pytest

from mesos_py.security.identity import Identity
from tests.kit.cluster import LOOPBACK, ON, Cluster
from tests.kit.local import LIMIT_S
from tests.kit.security import SecureCluster
from tests.kit.waiting import until

CHECK, WATCH = "/grpc.health.v1.Health/Check", "/grpc.health.v1.Health/Watch"
# HealthCheckResponse messages.
SERVING, NOT_SERVING, SERVICE_UNKNOWN = b"\x08\x01", b"\x08\x02", b"\x08\x03"
OPTIONS = [("grpc.enable_http_proxy", 0)]


def request(service):
    """Encode a HealthCheckRequest."""
    return b"\x0a" + bytes([len(service)]) + service.encode()


def connect(port, identity: Identity | None = None):
    if identity is None:
        return grpc.insecure_channel(f"{LOOPBACK}:{port}", OPTIONS)
    return grpc.secure_channel(f"{LOOPBACK}:{port}", identity.tls().channel_credentials(), OPTIONS)


def failure_of(call, *args, **options):
    with pytest.raises(grpc.RpcError) as caught:
        call(*args, timeout=LIMIT_S, **options)
    return caught.value.code()


@pytest.mark.parametrize("front", ["lean", "grpc"])
def test_health_service_reports_serving_until_the_daemon_stops(tmp_path, front):
    with Cluster(tmp_path, front=front) as cluster:
        agent = cluster.start_agent("a")
        for daemon, service in (
            (agent, "mesos_py.v1.agent.AgentFiles"),
            (cluster.master, "mesos_py.v1.operator.OperatorService"),
        ):
            with connect(daemon.port) as channel:
                check, watch = channel.unary_unary(CHECK), channel.unary_stream(WATCH)
                assert check(b"", LIMIT_S) == check(request(service), LIMIT_S) == SERVING
                assert failure_of(check, request("other")) == grpc.StatusCode.NOT_FOUND
                known, unknown = watch(b"", LIMIT_S), watch(request("other"), LIMIT_S)
                assert (next(known), next(unknown)) == (SERVING, SERVICE_UNKNOWN)
                daemon.stop()
                assert (list(known), list(unknown)) == ([NOT_SERVING], [])


@pytest.mark.parametrize("front", ["lean", "grpc"])
def test_a_secure_cluster_reports_health_to_a_principal_without_rights(tmp_path, front):
    with SecureCluster(tmp_path, front=front) as cluster:
        for daemon in (cluster.start_agent("a", hostname=LOOPBACK), cluster.master):
            with connect(daemon.port, cluster.identity("guest")) as channel:
                check = channel.unary_unary(CHECK)
                assert check(b"", LIMIT_S) == SERVING
                assert failure_of(check, request("other")) == grpc.StatusCode.NOT_FOUND


@pytest.mark.parametrize("front", ["lean", "grpc"])
def test_anonymous_grpc_health_check_is_served_but_a_large_request_is_never_parsed(tmp_path, front):
    credentials = tmp_path / "credentials"
    credentials.touch(0o600)
    credentials.write_text(json.dumps({"credentials": [{"principal": "a", "secret": "s"}]}))
    flags = {"credentials": f"file://{credentials}", "authenticate_http_readwrite": ON}
    with (
        Cluster(tmp_path, front=front, **flags) as cluster,
        connect(cluster.master.port) as channel,
    ):
        check = channel.unary_unary(CHECK)
        assert check(b"", LIMIT_S) == SERVING
        # This does not parse, so an answer shows that it was not read.
        large = bytes(2**20)
        for compression in (None, grpc.Compression.Gzip):
            if front == "grpc":
                assert check(large, LIMIT_S, compression=compression) == SERVING
            else:
                code = failure_of(check, large, compression=compression)
                assert code == grpc.StatusCode.RESOURCE_EXHAUSTED


def test_built_in_grpc_server_rejects_bad_calls_without_affecting_others(tmp_path):
    with Cluster(tmp_path, front="lean") as cluster, connect(cluster.master.port) as channel:
        check = channel.unary_unary(CHECK)
        bystander = channel.unary_stream(WATCH)(b"", LIMIT_S)
        assert next(bystander) == SERVING
        for size in (17_000, 60_000):
            code = failure_of(check, b"", metadata=[("x-note", "n" * size)])
            assert code == grpc.StatusCode.RESOURCE_EXHAUSTED
        assert failure_of(check, b"\xff") == grpc.StatusCode.INTERNAL

        watches = [channel.unary_stream(WATCH)(b"", LIMIT_S) for _ in range(99)]
        assert {next(each) for each in watches} == {SERVING}
        assert failure_of(check, b"") == grpc.StatusCode.RESOURCE_EXHAUSTED
        watches[0].cancel()
        until(lambda: check.future(b"", LIMIT_S).code() == grpc.StatusCode.OK, LIMIT_S)

        cluster.master.stop()
        assert list(bystander) == [NOT_SERVING]
