"""Derived properties of the master's task, executor, framework and agent records."""

import pytest

from master.core.state.ledger import Holder
from master.core.state.records import Agent, Executor, Framework, Task, extras_of
from mesos_py.base.clock import Now
from mesos_py.constraints import Host
from mesos_py.resources.vector import EMPTY
from mesos_py.v1 import types_pb2 as pb

MULTI_ROLE = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.MULTI_ROLE)
NOW = Now(0.0, 0.0)


def task(**fields):
    return Task("f", "t", "a", "n", "web", EMPTY, **fields)


def test_ledger_holder_key_has_framework_role_kind_and_id():
    assert task().holder == Holder("f", "web", "task", "t")
    executor = Executor("f", "a", "e", "web", pb.ExecutorInfo(), EMPTY)
    assert executor.holder == Holder("f", "web", "executor", "e")


def test_reported_task_state_is_the_last_forwarded_state_else_the_latest():
    assert task(state=pb.TASK_RUNNING).reported_state == pb.TASK_RUNNING
    waiting = task(state=pb.TASK_FINISHED)
    waiting.update_state = pb.TASK_STARTING
    assert waiting.reported_state == pb.TASK_STARTING


def test_framework_or_agent_with_an_open_stream_is_connected():
    framework = Framework("f", pb.FrameworkInfo(), ("*",), NOW)
    agent = Agent("a", pb.AgentInfo(), Host("h", {}), EMPTY, "1", NOW)
    assert (framework.connected, agent.connected) == (False, False)
    framework.link = agent.link = 0
    assert (framework.connected, agent.connected) == (True, True)


@pytest.mark.parametrize("capabilities", [[], [MULTI_ROLE]])
def test_multi_role_property_follows_the_capability(capabilities):
    framework = Framework("f", pb.FrameworkInfo(capabilities=capabilities), (), NOW)
    assert framework.multi_role == bool(capabilities)


def test_task_lookup_returns_active_and_unreachable_tasks():
    framework = Framework("f", pb.FrameworkInfo(), ("*",), NOW)
    framework.tasks["here"] = framework.unreachable_tasks["away"] = task()
    assert framework.find("here") is framework.find("away") is not None
    assert framework.find("nowhere") is None


def test_task_record_has_no_optional_metadata_for_a_plain_task():
    info = pb.TaskInfo(name="t", command=pb.CommandInfo(value="true"), data=b"x")
    assert extras_of(info, "") is None


def test_optional_task_metadata_keeps_labels_and_policies_but_not_name_or_resources():
    info = pb.TaskInfo(name="t", resources=[pb.Resource(name="cpus")])
    info.labels.labels.add(key="k")
    info.discovery.name = "web"
    info.container.hostname = "h"
    info.health_check.delay_seconds = 1
    info.kill_policy.grace_period.nanoseconds = 5
    info.limits["mem"].value = 64
    extras = extras_of(info, "nobody")
    assert extras is not None
    assert extras.labels.labels[0].key == "k"
    assert extras.discovery.name == "web"
    assert extras.container.hostname == "h"
    assert extras.health_check.delay_seconds == 1
    assert extras.kill_policy.grace_period.nanoseconds == 5
    assert extras.limits["mem"].value == 64
    assert extras.user == "nobody"
    assert not extras.resources
    assert not extras.name


@pytest.mark.parametrize(("user", "limits"), [("nobody", {}), ("", {"cpus": 1.0})])
def test_task_with_only_a_user_or_limits_stores_them_as_optional_metadata(user, limits):
    info = pb.Task(name="t")
    for name, limit in limits.items():
        info.limits[name].value = limit
    extras = extras_of(info, user)
    assert extras is not None
    assert (extras.user, set(extras.limits)) == (user, set(limits))
