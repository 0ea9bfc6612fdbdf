"""Parsing and validation of the health checks and checks that frameworks specify."""

from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from mesos_py.errors import InvalidValue
from mesos_py.model.check_specs import (
    MIN_INTERVAL_S,
    CommandProbe,
    HttpProbe,
    Plan,
    TcpProbe,
    check_plan,
    health_plan,
)
from mesos_py.v1 import types_pb2 as pb

CheckInfo, HealthCheck = pb.CheckInfo, pb.HealthCheck
Http, Tcp = HealthCheck.HTTPCheckInfo, HealthCheck.TCPCheckInfo
Command = CheckInfo.Command
COMMAND = pb.CommandInfo(value="true")


def test_unset_check_timings_use_the_mesos_defaults():
    plan = health_plan("h", HealthCheck(type=HealthCheck.TCP, tcp=Tcp(port=80)))
    assert plan == Plan(TcpProbe(80), 15, 10, 20, grace_s=10, failures=3)
    plan = check_plan("c", CheckInfo(type=CheckInfo.TCP, tcp=CheckInfo.Tcp(port=80)))
    assert (plan.delay_s, plan.interval_s, plan.timeout_s) == (15, 10, 20)


@pytest.mark.parametrize(
    ("health", "probe"),
    [
        (HealthCheck(command=COMMAND), CommandProbe(COMMAND)),
        (HealthCheck(http=Http(port=1)), HttpProbe(1, "/")),
        (
            HealthCheck(
                type=HealthCheck.HTTP,
                http=Http(port=8443, path="/up?a=%20b", scheme="https", statuses=[500]),
            ),
            HttpProbe(8443, "/up?a=%20b", "https"),
        ),
        (
            HealthCheck(type=HealthCheck.TCP, tcp=Tcp(port=65535, protocol=pb.NetworkInfo.IPv6)),
            TcpProbe(65535, ipv6=True),
        ),
    ],
)
def test_health_check_maps_to_a_command_http_or_tcp_probe(health, probe):
    assert health_plan("h", health).probe == probe


def test_explicit_health_check_timings_are_preserved_when_parsed():
    health = HealthCheck(
        type=HealthCheck.COMMAND,
        command=COMMAND,
        delay_seconds=0,
        interval_seconds=1.5,
        timeout_seconds=0,
        grace_period_seconds=7,
        consecutive_failures=9,
    )
    assert health_plan("h", health) == Plan(CommandProbe(COMMAND), 0, 1.5, 0, 7, 9)


def test_zero_check_interval_is_raised_to_the_minimum():
    health = HealthCheck(command=COMMAND, interval_seconds=0)
    assert health_plan("h", health).interval_s == MIN_INTERVAL_S


def variable(name: str, value: str = "", **more) -> pb.CommandInfo:
    made = pb.Environment.Variable(name=name, value=value, **more)
    return pb.CommandInfo(value="true", environment=pb.Environment(variables=[made]))


@pytest.mark.parametrize(
    ("health", "words"),
    [
        (HealthCheck(), "h.type: 'UNKNOWN': must be COMMAND, HTTP or TCP"),
        (HealthCheck(tcp=Tcp(port=80)), "h.type: 'UNKNOWN'"),
        (HealthCheck(type=HealthCheck.HTTP, command=COMMAND), "h.http: '': is missing"),
        (HealthCheck(type=HealthCheck.COMMAND), "h.command: '': is missing"),
        (HealthCheck(command=pb.CommandInfo()), "h.command.value: '': must be set to the shell"),
        (HealthCheck(command=pb.CommandInfo(shell=False)), "h.command.value: '': .*the program"),
        (HealthCheck(command=pb.CommandInfo(value="a\0b")), "h.command: 'a.x00b'"),
        (HealthCheck(command=variable("")), "h.command.environment: ''"),
        (HealthCheck(command=variable("A=B")), "h.command.environment: 'A=B'"),
        (HealthCheck(command=variable("A", "\0")), "h.command.environment: 'A'"),
        (
            HealthCheck(command=variable("A", type=pb.Environment.Variable.SECRET)),
            "h.command.environment: 'A': .*no secret store",
        ),
        (HealthCheck(http=Http()), "h.http.port: 0: must be a port"),
        (HealthCheck(http=Http(port=65536)), "h.http.port: 65536"),
        (HealthCheck(http=Http(port=1, path="up")), "h.http.path: 'up': must begin with /"),
        (HealthCheck(http=Http(port=1, path="/a b")), "h.http.path: '/a b'"),
        (HealthCheck(http=Http(port=1, path="/\r\nX: y")), "h.http.path"),
        (HealthCheck(http=Http(port=1, path="/" + "a" * 5000)), "h.http.path: .*longer"),
        (HealthCheck(http=Http(port=1, scheme="ftp")), "h.http.scheme: 'ftp'"),
        (HealthCheck(type=HealthCheck.TCP, tcp=Tcp()), "h.tcp.port: 0"),
        (HealthCheck(command=COMMAND, delay_seconds=-1), "h.delay_seconds: -1"),
        (HealthCheck(command=COMMAND, interval_seconds=float("nan")), "h.interval_seconds: nan"),
        (HealthCheck(command=COMMAND, timeout_seconds=float("inf")), "h.timeout_seconds: inf"),
        (HealthCheck(command=COMMAND, grace_period_seconds=1e300), "h.grace_period_seconds"),
    ],
)
def test_invalid_health_check_error_names_the_field_and_value(health, words):
    with pytest.raises(InvalidValue, match=f"^{words}"):
        health_plan("h", health)


@pytest.mark.parametrize(
    ("check", "words"),
    [
        (CheckInfo(), "c.type: 'UNKNOWN': must be COMMAND, HTTP or TCP"),
        # As in Mesos, the type is inferred only for health checks.
        (CheckInfo(command=Command(command=COMMAND)), "c.type: 'UNKNOWN'"),
        (CheckInfo(type=CheckInfo.TCP), "c.tcp: '': is missing"),
        (CheckInfo(type=CheckInfo.COMMAND, command=Command()), "c.command.command.value: ''"),
        (CheckInfo(type=CheckInfo.HTTP, http=CheckInfo.Http(port=0)), "c.http.port: 0"),
        (CheckInfo(type=CheckInfo.HTTP, http=CheckInfo.Http(port=1, path="x")), "c.http.path: 'x'"),
        (
            CheckInfo(type=CheckInfo.TCP, tcp=CheckInfo.Tcp(port=1), delay_seconds=-2),
            "c.delay_seconds: -2",
        ),
    ],
)
def test_invalid_task_check_error_names_the_field_and_value(check, words):
    with pytest.raises(InvalidValue, match=f"^{words}"):
        check_plan("c", check)


@given(st.binary(max_size=200))
@example(HealthCheck(http=Http(port=80), interval_seconds=0).SerializeToString())
@example(CheckInfo(type=CheckInfo.TCP, tcp=CheckInfo.Tcp(port=80)).SerializeToString())
def test_fuzzed_health_check_bytes_parse_to_valid_settings_or_a_field_error(data):
    for kind, read in ((HealthCheck, health_plan), (CheckInfo, check_plan)):
        message = kind()
        try:
            message.ParseFromString(data)
        except Exception:
            continue  # unparsable; gRPC rejects it
        plan = plan_or_field(partial(read, "x", message))  # type: ignore[arg-type]
        if isinstance(plan, str):
            assert plan.startswith("x.")
        else:
            assert plan.interval_s >= MIN_INTERVAL_S
            assert plan.failures >= 1
            assert min(plan.delay_s, plan.timeout_s, plan.grace_s) >= 0


def plan_or_field(read: Callable[[], Plan]) -> Plan | str:
    try:
        return read()
    except InvalidValue as error:
        return error.field


# One invalid value rejects the whole check, so each field is valid at least half of the time.
@given(
    delay=st.floats(0, 1000) | st.floats(),
    interval=st.floats(0, 1000) | st.floats(),
    failures=st.integers(1, 10) | st.integers(0, 2**32 - 1),
    port=st.integers(1, 65535) | st.integers(0, 2**32 - 1),
    path=st.just("/up") | st.text(max_size=20),
)
@example(delay=0.0, interval=MIN_INTERVAL_S, failures=1, port=80, path="/up")
def test_fuzzed_http_check_values_parse_to_valid_settings_or_a_field_error(
    delay, interval, failures, port, path
):
    health = HealthCheck(
        http=Http(port=port, path=path),
        delay_seconds=delay,
        interval_seconds=interval,
        consecutive_failures=failures,
    )
    plan = plan_or_field(lambda: health_plan("h", health))
    if isinstance(plan, str):
        assert plan.startswith("h.")
        return
    assert isinstance(plan.probe, HttpProbe)
    assert plan.probe.url.isprintable()
    assert plan.interval_s >= MIN_INTERVAL_S
