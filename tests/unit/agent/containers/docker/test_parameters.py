"""Allowed and forbidden `docker run` parameters of tasks."""

import pytest

from agent.containers.docker.parameters import apply
from agent.containers.docker.request import CreateRequest, MountPoint, Ulimit
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb


def applied(*pairs: tuple[str, str], privileged: bool = False) -> CreateRequest:
    request = CreateRequest("n", "i", config={"environment": {}, "labels": {}})
    parameters = [pb.Parameter(key=key, value=value) for key, value in pairs]
    apply(request, parameters, privileged=privileged)
    return request


def refusal(key: str, value: str = "x", **options) -> str:
    with pytest.raises(InvalidValue) as caught:
        applied((key, value), **options)
    assert caught.value.field == f"container.docker.parameters.{key}"
    assert caught.value.value == value
    return str(caught.value.reason)


@pytest.mark.parametrize(
    ("key", "value", "argument", "expected"),
    [
        ("dns", "1.1.1.1", "dns", ["1.1.1.1"]),
        ("--dns", "1.1.1.1", "dns", ["1.1.1.1"]),
        ("add-host", "h:1.2.3.4", "extra_hosts", {"h": "1.2.3.4"}),
        ("cap-drop", "ALL", "cap_drop", ["ALL"]),
        ("cpuset-cpus", "0-1", "cpuset_cpus", "0-1"),
        ("init", "false", "init", False),
        ("read-only", "", "read_only", True),
        ("shm-size", "64m", "shm_size", 64 << 20),
        ("shm-size", "1GB", "shm_size", 1 << 30),
        ("memory-reservation", "1024", "mem_reservation", 1024),
        ("sysctl", "net.core.somaxconn=9", "sysctls", {"net.core.somaxconn": "9"}),
        ("tmpfs", "/tmp:size=1m", "tmpfs", {"/tmp": "size=1m"}),
        ("ipc", "private", "ipc_mode", "private"),
    ],
)
def test_docker_host_parameters_map_to_host_config_arguments(key, value, argument, expected):
    assert applied((key, value)).host == {argument: expected}


@pytest.mark.parametrize(
    ("key", "value", "argument", "expected"),
    [
        ("workdir", "/w", "working_dir", "/w"),
        ("w", "/w", "working_dir", "/w"),
        ("user", "1:2", "user", "1:2"),
        ("entrypoint", "/e", "entrypoint", ["/e"]),
        ("env", "A=b=c", "environment", {"A": "b=c"}),
        ("label", "k", "labels", {"k": ""}),
    ],
)
def test_docker_container_parameters_map_to_container_config_fields(key, value, argument, expected):
    assert applied((key, value)).config[argument] == expected


def test_repeated_docker_parameters_accumulate():
    made = applied(("dns", "1.1.1.1"), ("dns", "8.8.8.8"), ("env", "A=1"), ("env", "B=2"))
    assert made.host == {"dns": ["1.1.1.1", "8.8.8.8"]}
    assert made.config["environment"] == {"A": "1", "B": "2"}


def test_docker_volume_and_ulimit_parameters_are_parsed():
    made = applied(
        ("volume", "/a:/b:ro"), ("v", "named:/c"), ("ulimit", "nofile=5:10"), ("ulimit", "core=0")
    )
    assert made.mounts == [MountPoint("/a", "/b", True), MountPoint("named", "/c")]
    assert [each.is_volume for each in made.mounts] == [False, True]
    assert made.ulimits == [Ulimit("nofile", 5, 10), Ulimit("core", 0, 0)]


@pytest.mark.parametrize(
    ("key", "value"),
    [
        ("cap-add", "SYS_ADMIN"),
        ("device", "/dev/kvm"),
        ("security-opt", "seccomp=unconfined"),
        ("pid", "host"),
        ("pid", "container:other"),
        ("ipc", "host"),
        ("userns", "host"),
        ("uts", "host"),
    ],
)
def test_host_access_docker_parameters_require_a_privileged_agent(key, value):
    assert refusal(key, value) == "needs an agent that allows privileged containers"
    assert applied((key, value), privileged=True).host


@pytest.mark.parametrize(
    "key",
    [
        *("name", "memory", "m", "cpus", "cpu-shares", "net", "network", "publish", "p"),
        *("privileged", "restart", "rm", "cgroup-parent", "log-driver", "tty", "volumes-from"),
    ],
)
def test_agent_controlled_docker_parameters_are_rejected_with_a_reason(key):
    assert len(refusal(key, privileged=True)) > 10


def test_unknown_docker_parameter_is_rejected_by_name():
    assert refusal("no-such") == "is not a known parameter"
    assert refusal("") == "is not a known parameter"


@pytest.mark.parametrize(
    ("key", "value", "reason"),
    [
        ("env", "A", "must be NAME=VALUE"),
        ("label", "mesos_py.agent_id=A2", "does not begin with mesos_py."),
        ("add-host", "h", "must be NAME:VALUE"),
        ("init", "maybe", "must be true or false"),
        ("pids-limit", "1.5", "must be an integer"),
        ("shm-size", "big", "is not a size"),
        ("dns", "", "must not be empty"),
        ("dns", "a\0b", "has a null character"),
        ("volume", "/a", "must be SOURCE:TARGET"),
        ("volume", "./a:/b", "must have an absolute path"),
        ("volume", "/a:/b:z", "has the mode 'z'"),
        ("ulimit", "nofile=x", "must be NAME=SOFT"),
        ("tmpfs", "tmp", "must be an absolute path"),
    ],
)
def test_malformed_docker_parameter_values_are_rejected_with_a_reason(key, value, reason):
    assert reason in refusal(key, value)


def test_two_docker_volumes_with_the_same_target_are_rejected():
    with pytest.raises(InvalidValue, match="is already mounted"):
        applied(("volume", "/a:/b"), ("volume", "/c:/b"))
