"""The permissions that a task needs, and the removal of its secrets."""

import json

import pytest
from google.protobuf import text_format

from agent.containers.docker import parameters
from mesos_py.errors import Forbidden
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.authorizer import Authorizer, Decision
from mesos_py.security.authorization.launches import authorize_task
from mesos_py.security.caller import Caller, Policy
from mesos_py.security.redaction import redacted
from mesos_py.v1 import types_pb2 as pb

PRIVILEGED = "run_privileged_containers fw"


class Recorder(Authorizer):
    def __init__(self):
        super().__init__()
        self.asked = set()

    def decide(self, principal, action, target=None):
        self.asked.add(f"{action} {target}")
        return Decision(True, "")


def required(text, framework_user="fw"):
    recorder = Recorder()
    authorize_task(Caller(Policy(recorder)), text_format.Parse(text, pb.TaskInfo()), framework_user)
    return recorder.asked


def option(key, value):
    return f"container {{ docker {{ parameters {{ key: '{key}' value: '{value}' }} }} }}"


def rlimit(text):
    return f"container {{ rlimit_info {{ rlimits {{ {text} }} }} }}"


@pytest.mark.parametrize(
    ("task", "users"),
    [
        ("command { value: 'x' }", {"fw"}),
        ("command { user: 'a' }", {"a"}),
        ("executor { command { user: 'e' } }", {"e"}),
        ("command { user: 'a' } executor { command { user: 'e' } }", {"a", "e"}),
        ("command { user: 'a' } executor { type: DEFAULT }", {"a", "fw"}),
        ("executor { type: DEFAULT command { user: 'e' } }", {"e", "fw"}),
        ("command { user: 'a' } health_check { command { user: 'h' } }", {"a", "h"}),
        ("command { user: 'a' } check { command { command { user: 'c' } } }", {"a", "c"}),
    ],
)
def test_launch_requires_run_tasks_permission_for_every_user_the_task_may_run_as(task, users):
    assert required(task) == {f"run_tasks {user}" for user in users}


def test_task_without_a_user_requires_permission_to_run_as_root():
    assert required("command { value: 'x' }", framework_user="") == {"run_tasks root"}


@pytest.mark.parametrize(
    ("task", "extra"),
    [
        ("container { docker { image: 'i' } }", None),
        ("container { docker { privileged: true } }", PRIVILEGED),
        ("executor { container { docker { privileged: true } } }", PRIVILEGED),
        ("container { linux_info { effective_capabilities { capabilities: BPF } } }", PRIVILEGED),
        (option("--cap-add", "ALL"), PRIVILEGED),
        (option("pid", "host"), PRIVILEGED),
        (option("ipc", "private"), None),
        (
            "container { volumes { source { docker_volume { driver_options { parameter {} } }}}}",
            PRIVILEGED,
        ),
        ("container { volumes { host_path: '//data/../etc/' } }", "mount_host_paths /etc"),
        ("container { volumes { host_path: 'in-sandbox' } }", None),
        (
            "container { volumes { source { host_path { path: '/etc' } } } }",
            "mount_host_paths /etc",
        ),
        (option("-v", "/etc:/x:ro"), "mount_host_paths /etc"),
        (option("volume", "named:/x"), None),
        ("container { network_infos { name: 'container:other' } }", PRIVILEGED),
        ("container { network_infos { name: 'backend' } }", None),
        (rlimit("type: RLMT_NICE soft: 0 hard: 40"), PRIVILEGED),
        (rlimit("type: RLMT_RTPRIO"), PRIVILEGED),
        (rlimit("type: RLMT_RTPRIO soft: 0 hard: 0"), None),
        (rlimit("type: RLMT_MEMLOCK"), None),
        (option("ulimit", "nice=40"), PRIVILEGED),
        (option("ulimit", "RTPRIO=0:-1"), PRIVILEGED),
        (option("ulimit", "rtprio=0"), None),
        (option("ulimit", "nofile=4096"), None),
        (option("oom-score-adj", " -1000"), PRIVILEGED),
        (option("oom-score-adj", "500"), None),
        (option("blkio-weight", "1000"), PRIVILEGED),
        (option("blkio-weight", "100"), None),
        (option("-u", "0"), PRIVILEGED),
        (option("user", "fw:root"), PRIVILEGED),
        (option("user", "fw"), None),
        (option("mac-address", "02:42:ac:11:00:02"), PRIVILEGED),
        (option("ipc", "container:other"), PRIVILEGED),
        (option("option-of-the-future", ""), PRIVILEGED),
    ],
)
def test_task_access_to_the_host_needs_its_own_permission(task, extra):
    assert required(task) - {"run_tasks fw"} == ({extra} if extra else set())


def test_docker_options_the_agent_restricts_require_the_privileged_permission():
    keys = dict.fromkeys(parameters._REJECTED, "x")
    for key, supported in parameters._SUPPORTED.items():
        if supported.privileged_values != ():
            keys[key] = (supported.privileged_values or ["x"])[-1]
    assert {"volumes-from", "link", "cgroup-parent", "name", "net", "pid"} <= keys.keys()
    for key, value in keys.items():
        assert PRIVILEGED in required(option(key, value)), key


def test_launch_denial_names_the_privileged_setting():
    rule = {"principals": {"type": "NONE"}, "users": {"type": "ANY"}}
    acls = json.dumps({"run_privileged_containers": [rule]})
    task = text_format.Parse(option("pid", "host"), pb.TaskInfo())
    with pytest.raises(Forbidden, match=r"which container\.docker\.parameters 'pid' requires"):
        authorize_task(Caller(Policy(parse_acls(acls, "acls"))), task, "fw")


def test_task_redaction_keeps_names_and_removes_every_secret():
    secret = "secret { type: VALUE value { data: 'hunter2' } }"
    command = f"command {{ environment {{ variables {{ name: 'KEY' type: SECRET {secret} }} }} }}"
    container = f"container {{ volumes {{ container_path: 'f' source {{ {secret} }} }} }}"
    text = (
        f"{command} {container} executor {{ {command} {container} }} "
        f"health_check {{ {command} }} check {{ command {{ {command} }} }}"
    )
    task = text_format.Parse(text, pb.TaskInfo())
    assert "hunter2" not in str(redacted(task))
    assert str(redacted(task)).count("KEY") == 4
    assert str(task).count("hunter2") == 6
    assert redacted(pb.TaskInfo(name="plain")) == pb.TaskInfo(name="plain")
