"""`mesos-py roles`: listing roles and setting their policies."""

import pytest
from click.shell_completion import ShellComplete

from mesos_py.cli.main import group
from mesos_py.errors import InsufficientResources
from mesos_py.v1 import operator_pb2 as pb
from mesos_py.v1 import types_pb2
from tests.unit.mesos_py.cli import fake_master as fake

pytestmark = pytest.mark.long

F0 = f"{fake.CLUSTER}-0000"


def amounts(**given):
    return {name: types_pb2.Value.Scalar(value=value) for name, value in given.items()}


def dev() -> types_pb2.Role:
    return types_pb2.Role(
        name="dev",
        weight=2,
        share=0.25,
        frameworks=[types_pb2.FrameworkID(value=F0)],
        policy=types_pb2.RolePolicy(
            weight=2,
            priority=-1,
            guarantees=amounts(cpus=1.5),
            limits=amounts(mem=0, cpus=4),
            need_limits=amounts(cpus=1),
            agents=["host0", "host9"],
        ),
    )


def sent_update(master):
    """Return the only UPDATE_ROLES request."""
    (call,) = [each for each in master.calls if each.type == pb.Call.UPDATE_ROLES]
    return call.update_roles


# --- the list -----------------------------------------------------------------


def test_roles_are_listed_with_their_policies(master, cli):
    master.roles += [dev(), types_pb2.Role(name="idle", weight=1)]
    assert cli("roles", "--json").json == [
        {
            "name": "dev",
            "weight": 2.0,
            "share": 0.25,
            "frameworks": [F0],
            "resources": {},
            "priority": -1,
            "guarantee": {"cpus": 1.5},
            "limit": {"cpus": 4.0, "mem": 0.0},
            "need_limit": {"cpus": 1.0},
            "user_limit": {},
            **dict.fromkeys(("user_jobs", "default_time_limit", "max_time_limit", "max_gpu_idle")),
            "agents": ["host0", "host9"],
            "past_usage": None,
        },
        {
            "name": "idle",
            "weight": 1.0,
            "share": None,
            "frameworks": [],
            "resources": {},
            "priority": 0,
            "guarantee": {},
            "limit": {},
            "need_limit": {},
            "user_limit": {},
            **dict.fromkeys(("user_jobs", "default_time_limit", "max_time_limit", "max_gpu_idle")),
            "agents": [],
            "past_usage": None,
        },
    ]
    heads = ["ROLE", "WEIGHT", "PRIORITY", "GUARANTEE", "LIMIT", "AGENTS", "USAGE", "HELD"]
    assert cli("roles").table == [
        [*heads, "FRAMEWORKS"],
        ["dev", "2", "-1", "cpus:1.5", "cpus:4;mem:0", "2", "25.0%", "-", "1"],
        ["idle", "1", "0", "-", "-", "0", "-", "-", "0"],
    ]


def test_empty_role_list_prints_a_notice_on_stderr(master, cli):
    ended = cli("roles")
    assert (ended.code, ended.out, ended.err) == (0, "", "no roles\n")


@pytest.mark.parametrize(
    ("args", "option"),
    [
        (("--json",), "--json"),
        (("--master", "127.0.0.1:1"), "--master"),
        (("--timeout", "1s"), "--timeout"),
    ],
)
def test_roles_command_rejects_options_before_a_subcommand(cli, args, option):
    ended = cli("roles", *args, "show", "dev")
    assert ended.code == 2
    assert f"{option} must come after 'show'" in ended.err


# --- show ---------------------------------------------------------------------


def test_roles_show_prints_all_fields_of_a_role(master, cli):
    master.roles.append(dev())
    master.agents.append(fake.agent(0))
    assert cli("roles", "show", "dev").out.splitlines() == [
        "role dev",
        "  weight:      2",
        "  priority:    -1",
        "  guarantee:   cpus:1.5",
        "  limit:       cpus:4;mem:0",
        "  need limit:  cpus:1",
        "  agents:      host0, host9 (unknown)",
        "  usage:       25.0%",
        "  held:        -",
        f"  frameworks:  {F0}",
    ]
    (row,) = cli("roles", "show", "dev", "--json").json
    assert row["agents"] == ["host0", "host9"]


def test_roles_show_of_an_unknown_role_exits_with_1(master, cli):
    ended = cli("roles", "show", "nobody")
    assert ended.code == 1
    assert ended.err == ("mesos-py: error: role 'nobody': has no frameworks and no policy\n")


# --- set ----------------------------------------------------------------------


def test_roles_set_sends_only_the_given_fields(master, cli):
    ended = cli("roles", "set", "web", "--weight", "2", "--limit", "cpus:0;mem:2048")
    assert (ended.code, ended.out) == (0, "web: weight 2, limit cpus:0;mem:2048\n")
    assert ended.err.splitlines() == [
        "the weight of 'web' changed from 1 to 2",
        "the limit of 'web' changed from none to 0 CPUs and 2 GB of memory",
    ]
    (change,) = sent_update(master).changes
    assert list(change.fields) == ["weight", "limits"]
    assert change.policy == types_pb2.RolePolicy(weight=2, limits=amounts(cpus=0, mem=2048))
    assert not sent_update(master).force


def test_roles_set_accepts_all_policy_options_at_once(master, cli):
    options = {
        "weight": "0.5",
        "priority": "-7",
        "guarantee": "cpus:1",
        "limit": "cpus:2",
        "need-limit": "cpus:1;mem:0.5",
        "agents": "host0, host1",
    }
    args = [word for name, value in options.items() for word in (f"--{name}", value)]
    master.agents += [fake.agent(0), fake.agent(1)]
    ended = cli("roles", "set", "a/b", *args, "--force")
    assert ended.out == (
        "a/b: weight 0.5, priority -7, guarantee cpus:1, limit cpus:2, "
        "need limit cpus:1;mem:0.5, agents host0,host1\n"
    )
    assert [" changed from " in line for line in ended.err.splitlines()] == [True] * len(options)
    (change,) = sent_update(master).changes
    assert change.role == "a/b"
    assert change.policy == types_pb2.RolePolicy(
        weight=0.5,
        priority=-7,
        guarantees=amounts(cpus=1),
        limits=amounts(cpus=2),
        need_limits=amounts(cpus=1, mem=0.5),
        agents=["host0", "host1"],
    )
    assert sent_update(master).force


@pytest.mark.parametrize(
    ("option", "field"),
    [
        ("--no-weight", "weight"),
        ("--no-priority", "priority"),
        ("--no-guarantee", "guarantees"),
        ("--no-limit", "limits"),
        ("--no-need-limit", "need_limits"),
        ("--no-agents", "agents"),
    ],
)
def test_each_negated_roles_set_option_clears_its_policy_field(master, cli, option, field):
    assert cli("roles", "set", "web", option).code == 0
    (change,) = sent_update(master).changes
    assert (list(change.fields), change.policy) == ([field], types_pb2.RolePolicy())


def test_roles_set_notes_unknown_agents_on_stderr(master, cli):
    master.agents.append(fake.agent(0))
    agent_id = f"{fake.CLUSTER}-S0"
    ended = cli("roles", "set", "web", "--agents", f"host0,typo,{agent_id}")
    assert (ended.code, ended.err.splitlines()[1:]) == (
        0,
        ["note: no agent is known as typo (it may register later)"],
    )


@pytest.mark.parametrize(
    ("args", "message"),
    [
        ((), "nothing to set"),
        (("--force",), "nothing to set"),
        (
            ("--limit", "cpus:1", "--no-limit"),
            "--limit: 'cpus:1': cannot be given together with --no-limit",
        ),
        (("--limit", "cpus"), "--limit: 'cpus': must be NAME:VALUE"),
        (("--guarantee", "cpus:-1"), "--guarantee.cpus: -1: must be above zero"),
        (("--need-limit", "ports:[1-2]"), "--need-limit.ports: '[1-2]': must be a number"),
        (("--agents", "a,,b"), "--agents: 'a,,b': has an empty name"),
        (("--priority", str(2**31)), f"--priority: {2**31}: must be a 32-bit number"),
        (("--priority", "1.5"), "--priority: '1.5': must be an integer"),
        (("--max-time-limit", "soon"), "--max-time-limit: 'soon'"),
        (("--weight", "heavy"), "--weight"),
    ],
)
def test_roles_set_rejects_invalid_options_without_calling_the_master(master, cli, args, message):
    ended = cli("roles", "set", "web", *args)
    assert ended.code == 2
    assert message in ended.err
    assert master.calls == []


def test_roles_set_refused_by_the_master_prints_its_error(master, cli):
    master.failure = InsufficientResources(
        "changes[web].policy.guarantees.cpus: 9: all guarantees come to 9 cpus, the cluster has 4"
    )
    ended = cli("roles", "set", "web", "--guarantee", "cpus:9")
    assert ended.code == 1
    assert ended.err.startswith("mesos-py: error: --guarantee cpus: 9: all")


# --- unset --------------------------------------------------------------------


def test_roles_unset_clears_the_whole_policy(master, cli):
    master.roles.append(dev())
    ended = cli("roles", "unset", "dev")
    assert (ended.code, ended.out) == (0, "dev: no policy\n")
    (change,) = sent_update(master).changes
    assert (list(change.fields), change.policy) == ([], types_pb2.RolePolicy())


# --- the shell ----------------------------------------------------------------


@pytest.mark.parametrize("sub", ["set", "show", "unset"])
def test_shell_completion_offers_role_names(master, sub):
    master.roles += [dev(), types_pb2.Role(name="web", weight=1)]
    found = ShellComplete(group, {}, "mesos-py", "_X").get_completions(["roles", sub], "d")
    assert [item.value for item in found] == ["dev"]
