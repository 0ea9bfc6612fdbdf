"""Parsing and evaluation of ACLs."""

import json
import random
from collections import Counter
from pathlib import Path

import pytest

from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.actions import OBJECT_KEY, Action
from mesos_py.security.caller import Caller, Login, Policy

ANY, NONE = {"type": "ANY"}, {"type": "NONE"}


def values(*names):
    return {"values": list(names)}


def acls(permissive=True, **rules):
    content = {
        name: [{"principals": who, OBJECT_KEY[Action(name)]: what} for who, what in pairs]
        for name, pairs in rules.items()
    }
    return parse_acls(json.dumps({"permissive": permissive, **content}), "acls.json")


def test_every_acl_action_has_an_object_key():
    assert set(OBJECT_KEY) == set(Action)


@pytest.mark.parametrize(
    ("principal", "user", "allowed", "rule"),
    [
        ("ops", "root", True, "run_tasks[0]"),
        ("dev", "root", False, "run_tasks[1]"),
        (None, "root", False, "run_tasks[1]"),
        ("dev", "web", True, "run_tasks[2]"),
        ("dev", "db", False, "run_tasks[3]"),
        ("other", "db", True, "permissive=true"),
        (None, "web", True, "permissive=true"),
    ],
)
def test_first_matching_acl_rule_decides(principal, user, allowed, rule):
    authorizer = acls(
        run_tasks=[
            (values("ops"), ANY),
            (NONE, values("root")),
            (values("dev"), values("web")),
            (values("dev"), NONE),
        ]
    )
    assert authorizer.decide(principal, Action.RUN_TASKS, user) == (allowed, rule)


@pytest.mark.parametrize(
    ("role", "allowed"),
    [("a/b", True), ("a/b/c", True), ("a", False), ("ab", False), (None, False)],
)
def test_acl_role_wildcard_covers_only_descendant_roles(role, allowed):
    authorizer = acls(False, view_roles=[(ANY, values("a/%"))], run_tasks=[(ANY, values("a/%"))])
    assert authorizer.decide("p", Action.VIEW_ROLES, role).allowed is allowed
    assert not authorizer.decide("p", Action.RUN_TASKS, role).allowed


def test_acl_decisions_match_those_recorded_from_apache_mesos():
    """The fixture has random policies and the responses of a Mesos 1.11 master to real calls."""
    lines = (Path(__file__).parents[3] / "fixtures/mesos-1.11-acl-decisions.jsonl").read_text()
    outcomes = Counter()
    for recorded in map(json.loads, lines.splitlines()):
        authorizer = parse_acls(json.dumps(recorded["acls"]), "fixture")
        for request, allowed in recorded["allowed"].items():
            principal, action, target = request.split()
            assert authorizer.decide(principal, Action(action), target).allowed is allowed, request
            outcomes[allowed] += 1
    assert min(outcomes[True], outcomes[False]) > 100


def test_acl_allows_all_implies_that_every_object_is_allowed():
    rng, names, unrestricted = random.Random(1), ["x", "y", "z"], 0

    def entity():
        return rng.choice([ANY, NONE, values(rng.choice(names)), values(*names)])

    for _ in range(300):
        rules = [(entity(), entity()) for _ in range(rng.randrange(4))]
        authorizer = acls(rng.random() < 0.5, view_tasks=rules)
        for principal in ("x", None):
            if authorizer.allows_all(principal, Action.VIEW_TASKS):
                unrestricted += 1
                for user in (*names, "unlisted", None):
                    assert authorizer.decide(principal, Action.VIEW_TASKS, user).allowed, rules
    assert unrestricted > 100


def test_acl_denial_names_the_principal_action_and_rule_and_is_audited():
    records = []
    policy = Policy(acls(run_tasks=[(NONE, values("root"))]), records.append)
    caller = Caller(policy, Login("dev", "token"), "10.0.0.1")
    assert not caller.may(Action.RUN_TASKS, "root")
    assert records == []
    with pytest.raises(Forbidden) as caught:
        caller.require(Action.RUN_TASKS, "root")
    assert caught.value.message == (
        "principal 'dev' is not authorized for run_tasks on 'root' (rule: run_tasks[0])"
    )
    assert records == [
        {
            "outcome": "denied",
            "action": "run_tasks",
            "principal": "dev",
            "login": "token",
            "peer": "10.0.0.1",
            "object": "root",
            "rule": "run_tasks[0]",
        }
    ]


def rule(action, key, entity):
    return json.dumps({action: [{"principals": ANY, key: entity}]})


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("[]", "must be an object"),
        ("{", "is not valid JSON"),
        ('{"run_task": []}', "did you mean 'run_tasks'"),
        ('{"permissive": "no"}', "acls.permissive: 'no'"),
        ('{"permissive": null}', "acls.permissive: None"),
        ('{"run_tasks": [], "run_tasks": []}', "has the key 'run_tasks' twice"),
        ('{"run_tasks": {}}', "must be a list"),
        ('{"run_tasks": [{"principals": {}}]}', r"run_tasks\[0\].users: '': is missing"),
        (rule("run_tasks", "roles", ANY), "'roles': is not a known key"),
        (rule("run_tasks", "users", {"type": "ALL"}), "must be ANY, NONE or SOME"),
        (rule("run_tasks", "users", {"values": "root"}), "must be a list"),
        (rule("run_tasks", "users", values(0)), "must be a string"),
        (rule("run_tasks", "users", {**ANY, **values("a")}), "cannot be combined"),
        (rule("drain_agents", "agents", values("a")), '"ANY"'),
        (rule("get_endpoints", "paths", values("/state")), "must be one of"),
        (rule("mount_host_paths", "paths", values("/etc/")), "absolute path"),
        (rule("mount_host_paths", "paths", values("etc")), "absolute path"),
    ],
)
def test_invalid_acls_are_rejected_with_a_specific_message(text, message):
    with pytest.raises(InvalidValue, match=message):
        parse_acls(text, "acls.json")


def test_acls_for_unimplemented_mesos_actions_are_accepted():
    text = json.dumps(
        {"permissive": "false", **json.loads(rule("create_block_disks", "roles", ANY))}
    )
    assert not parse_acls(text, "acls.json").decide("p", Action.VIEW_FLAGS).allowed


def test_acl_grants_merge_into_the_last_rule_and_never_override_a_denial():
    content = {"permissive": False}
    for name in ("a", "b", "a"):
        grants.add_grants(content, name, grants.AGENT)
    assert content["register_agents"] == [{"principals": values("a", "b"), "agents": ANY}]
    content["register_agents"].append({"principals": values("c"), "agents": NONE})
    grants.add_grants(content, "c", grants.AGENT)
    authorizer = parse_acls(grants.format_acls(content), "acls.json")
    assert authorizer.decide("c", Action.REGISTER_AGENTS) == (False, "register_agents[1]")
