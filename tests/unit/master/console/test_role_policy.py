"""A role's policy on its page and in its dialog, and the master's dry run of a change."""

import dataclasses
import json

import pytest

from master.api.operator.visibility import Visibility
from master.console.changes.table import Changes
from master.console.pages import roles as role_pages
from master.core.state.records import Device
from mesos_py.cli.commands.resources import roles as commands
from mesos_py.errors import Conflict, Forbidden, MesosPyError
from mesos_py.policy import DEFAULT_POLICY, RolePolicy
from mesos_py.policy_fields import FIELDS
from mesos_py.resources import Resources
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.v1 import scheduler_pb2 as sched
from mesos_py.v1 import types_pb2 as pb
from tests.kit.denials import caller_without
from tests.kit.master import plan_world
from tests.kit.master.core import FakeFramework

EVERY_FIELD = {
    "weight": "2.5",
    "priority": "-1",
    "guarantees": "cpus:1",
    "limits": "cpus:3;gpus:0;mem:32GB",
    "need_limits": "mem:1000.5",
    "agents": "gpu1, gpu2",
    "user_limits": "gpus:2",
    "user_jobs": "0",
    "default_time_limit": "90m",
    "max_time_limit": "3d",
    "max_gpu_idle": "2h",
}


async def submit(scene, role, fields, *, dry=False, caller=UNRESTRICTED, revision=None):
    rows = (await scene.page("roles", name=role))["rows"]
    revision = revision or (rows[0]["revision"] if rows else "none")
    query = scene.query(
        change="set-policy", role=role, revision=revision, dry_run="true" * dry, request_id="r"
    )
    query = dataclasses.replace(query, view=Visibility(caller))
    return (await Changes().handle(query, json.dumps(fields).encode()))["lines"]


async def policy_on_page(scene, role, caller=UNRESTRICTED):
    query = dataclasses.replace(scene.query("roles", name=role), view=Visibility(caller))
    return (await role_pages.roles(query))["rows"][0]["policy"]


def join(scene, user, role):
    framework = FakeFramework(scene.world, pb.FrameworkInfo(name=user, user=user, role=role))
    framework.subscribe()
    return framework


def wait_for(scene, framework, cpus, **fields):
    request = pb.Request(name="sweep", resources=Resources.of(cpus=cpus).to_proto(), **fields)
    framework.call(type=sched.Call.REQUEST, request={"requests": [request]})
    scene.world.advance(0.1)
    # A framework that leaves offers unanswered soon stops counting as waiting.
    for offer in framework.offers():
        framework.decline(offer)


@pytest.fixture
def lab(scene):
    """Ann's task in role `a` holds all 4 CPUs, and Bob waits for 2 in role `b`."""
    agent, ann = scene.world.agent(), join(scene, "ann", "a")
    ann.launch(ann.offers()[0], scene.world.task("train", cpus=4))
    agent.report("train", pb.TASK_RUNNING, ann)
    wait_for(scene, join(scene, "bob", "b"), 2, max_task_duration={"nanoseconds": 7200 * 10**9})
    return scene


def test_the_table_of_fields_covers_the_policy_its_message_and_the_command():
    assert {each.attribute for each in FIELDS} == {f.name for f in dataclasses.fields(RolePolicy)}
    assert {each.name for each in FIELDS} == set(pb.RolePolicy.DESCRIPTOR.fields_by_name)
    resets = {o for p in commands.set_.params for o in p.opts if o.startswith("--no-")}
    assert {each.option.replace("--", "--no-") for each in FIELDS} == resets


@pytest.mark.parametrize("field", FIELDS, ids=lambda each: each.name)
def test_the_example_of_each_field_is_valid(field):
    assert field.parse(field.label, field.example) != pb.RolePolicy()


async def test_every_field_is_saved_shown_as_typed_and_reset_when_emptied(scene):
    scene.world.agent()
    assert len(await submit(scene, "web", EVERY_FIELD)) == len(FIELDS)
    policy = await policy_on_page(scene, "web")
    assert {name: each["text"] for name, each in policy.items()} == EVERY_FIELD
    assert policy["limits"]["value"] == "3 CPUs, 0 GPUs and 32 GB of memory"
    assert await submit(scene, "web", EVERY_FIELD) == ["Nothing changed."]
    await submit(scene, "web", dict.fromkeys(EVERY_FIELD, ""))
    assert scene.world.cluster.policy("web") == DEFAULT_POLICY


async def test_a_subrole_shows_what_it_inherits_unless_the_ancestor_is_hidden(scene):
    await submit(scene, "lab", {"max_time_limit": "3d", "limits": "cpus:2"})
    await submit(scene, "lab/cv", {"weight": "2"})
    policy = await policy_on_page(scene, "lab/cv")
    inherited = {"value": "3d", "inherited_from": "lab", "shared": [], "planned": False, "text": ""}
    assert (policy["max_time_limit"], policy["limits"]["value"]) == (inherited, "none")
    hidden = await policy_on_page(scene, "lab/cv", caller_without(Action.VIEW_ROLES, on=["lab"]))
    assert hidden["max_time_limit"] == inherited | {"value": "hidden", "inherited_from": None}


@pytest.mark.parametrize("dry", [True, False])
@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"priority": "1.5"}, "Priority: '1.5': must be an integer"),
        ({"weight": "0"}, "Weight: 0.0: must be a finite number above zero"),
        ({"weight": "nan"}, "Weight: nan"),
        ({"user_limits": "gpus"}, "Limit per user: 'gpus': must be NAME:VALUE"),
        ({"user_jobs": "-1"}, "Jobs per user: -1"),
        ({"guarantees": "cpus:9"}, "Guarantee cpus: 9: all guarantees come to 9"),
        ({"default_time_limit": "2d", "max_time_limit": "1d"}, "Default time limit: "),
        ({"max_gpu_idle": "soon"}, "Maximum GPU idle time: 'soon'"),
        ({"agents": "a b"}, "Dedicated agents: 'a b'"),
    ],
)
async def test_an_invalid_field_is_refused_by_its_label(scene, fields, message, dry):
    with pytest.raises(MesosPyError) as caught:
        await submit(scene, "web", fields, dry=dry)
    assert caught.value.message.startswith(message)
    assert not scene.world.cluster.policies


async def test_force_allows_a_guarantee_above_the_capacity(scene):
    await submit(scene, "web", {"guarantees": "cpus:9", "force": "on"})
    assert scene.world.cluster.policy("web").guarantee == {"cpus": 9000}


async def test_a_dry_run_is_refused_once_the_policy_has_changed(scene):
    await submit(scene, "web", {"weight": "2"})
    with pytest.raises(Conflict):
        await submit(scene, "web", {"priority": "1"}, dry=True, revision="none")


async def test_a_caller_without_quota_rights_edits_the_weight_and_keeps_the_hidden_limit(scene):
    await submit(scene, "web", {"limits": "cpus:77"})
    caller = caller_without(Action.GET_QUOTAS, Action.UPDATE_QUOTAS)
    policy = await policy_on_page(scene, "web", caller)
    fields = {name: each["text"] for name, each in policy.items()} | {"weight": "3"}
    lines = [await submit(scene, "web", fields, dry=dry, caller=caller) for dry in (True, False)]
    assert "77" not in f"{policy} {lines}"
    assert scene.world.cluster.policy("web") == RolePolicy(weight=3, limit={"cpus": 77000})
    with pytest.raises(Forbidden):
        await submit(scene, "web", {"user_jobs": "1"}, dry=True, caller=caller)


async def test_the_dry_run_names_the_task_that_a_guarantee_then_preempts(lab):
    lines = await submit(lab, "b", {"guarantees": "cpus:2"}, dry=True)
    assert lines[0] == "The guarantee of 'b' would change from none to 2 CPUs."
    assert lines[1].startswith("Task 'train' of ann would be preempted for framework 'bob'")
    assert lines[2] == "The waiting work 'sweep' of bob could start 1 task."
    c = lab.world.cluster
    lab.world.advance(10)
    assert not c.policies
    assert not c.revocations.by_name
    await submit(lab, "b", {"guarantees": "cpus:2"})
    lab.world.advance(2)
    assert len(c.revocations.by_name) == 1


async def test_the_dry_run_does_not_name_work_that_the_caller_may_not_view(lab):
    caller = caller_without(Action.VIEW_FRAMEWORKS, on=["ann"])
    text = " ".join(await submit(lab, "b", {"guarantees": "cpus:2"}, dry=True, caller=caller))
    assert "A task that you may not view would be preempted" in text
    assert "ann" not in text
    assert "train" not in text


@pytest.mark.parametrize(
    ("role", "fields", "finding"),
    [
        ("a", {"limits": "cpus:2"}, "Role 'a' holds 4 CPUs, which is above the new limit"),
        ("a", {"user_limits": "cpus:2"}, "The tasks of ann hold 4 CPUs, above the limit per user"),
        ("a", {"user_jobs": "0"}, "User ann runs 1 job, above the cap per user"),
        ("a", {"max_time_limit": "1h"}, "does not shorten 1 task already running"),
        ("b", {"limits": "cpus:1"}, "'sweep' of bob would be held back"),
        ("b", {"user_limits": "cpus:1"}, "it can never start: it needs 2 CPUs"),
        ("b", {"max_time_limit": "1h"}, "its time limit is above the maximum time limit"),
        ("b", {"need_limits": "cpus:1"}, "Work of bob could not start: need 'sweep': dropped"),
        ("b", {"agents": "typo"}, "No agent is known as typo"),
    ],
)
async def test_the_dry_run_names_the_work_that_a_limit_affects(lab, role, fields, finding):
    lines = await submit(lab, role, fields, dry=True)
    assert lines[1] == "No running task would be preempted now."
    assert finding in " ".join(lines)


async def test_the_dry_run_counts_other_roles_tasks_on_a_dedicated_agent(lab):
    (agent_id,) = lab.world.cluster.agents
    lines = await submit(lab, "b", {"agents": agent_id}, dry=True)
    assert lines[-1].startswith("Other roles have 1 task on the newly dedicated agents")


async def test_the_dry_run_of_a_harmless_change_reports_no_effect(lab):
    assert await submit(lab, "b", {"limits": "cpus:100"}, dry=True) == [
        "The limit of 'b' would change from none to 100 CPUs.",
        "No running task would be preempted now.",
    ]


async def test_the_dry_run_names_a_task_whose_gpus_are_idle_for_a_new_idle_limit(scene):
    agent = scene.world.agent(resources="cpus:4;mem:1024;gpus:1")
    gpus = pb.FrameworkInfo.Capability(type=pb.FrameworkInfo.Capability.GPU_RESOURCES)
    (framework := scene.world.framework(capabilities=[gpus])).start("shell", text="cpus:1;gpus:1")
    agent.report("shell", pb.TASK_RUNNING, framework, container_status={"devices": ["gpu=0"]})
    idle = Device("gpus", "gpu=0", "", True, False, idle_seconds=600)
    scene.world.cluster.agents[agent.id].devices = [idle]
    for limit, is_named in (("1h", False), ("10m", True)):
        lines = await submit(scene, "*", {"max_gpu_idle": limit}, dry=True)
        assert lines[-1].startswith("Task 'shell' of ") == is_named


async def test_under_a_plan_the_dialog_edits_only_the_fields_that_the_plan_leaves(scene):
    scene.world = plan_world.new_world()
    scene.shell.core = scene.world.core
    scene.world.agent()
    plan_world.apply(scene.world, {"web": ""})
    plan_world.need(plan_world.join(scene.world, "web"), 2)
    policy = await policy_on_page(scene, "web")
    assert [name for name in policy if policy[name]["planned"]] == [
        "weight",
        "guarantees",
        "limits",
    ]
    assert "held back" in " ".join(await submit(scene, "web", {"user_jobs": "0"}, dry=True))
    with pytest.raises(Conflict) as caught:
        await submit(scene, "web", {"weight": "5"}, dry=True)
    assert caught.value.message.startswith("the weight of role 'web' is governed by plan")


async def test_unused_subrole_shows_what_it_inherits_and_the_limit_that_it_shares(scene):
    await submit(scene, "lab", {"limits": "gpus:1", "max_time_limit": "2d"})
    [row] = (await scene.page("roles", name="lab/new"))["rows"]
    assert row["policy"]["max_time_limit"]["inherited_from"] == "lab"
    assert [name for name, _ in row["policy"]["limits"]["shared"]] == ["lab"]
