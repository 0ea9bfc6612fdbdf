"""Checks, differences and simulations of plans with `owned_hosts`."""

import json

import pytest

from master.console import plan_editing
from master.plans import checks, cluster_checks, diff, parser
from mesos_py.cli.main import run
from tests.kit.master.plan_world import new_world
from tests.kit.master.plans import load_plan, plan_text

NIGHT = '[[interval]]\nname = "night"\nfrom = "20:00"\nto = "06:00"\nset = [%s]\n'
ONE = 'owned_hosts = ["n1"]'


def messages(problems):
    return [f"{each.code} {each.message}" for each in problems]


def against_cluster(consumers, tables=""):
    """Check a plan against the agents n1, n2 and n3 of four slots each."""
    world = new_world()
    for number in (1, 2, 3):
        world.agent(f"n{number}")
    plan = load_plan(consumers, tables=tables)
    capacities, problems = cluster_checks.survey(plan, cluster_checks.known_agents(world.cluster))
    checked = checks.check(plan, capacities, 0.0)
    return messages([*checked.problems, *problems]), checked.balances


@pytest.mark.parametrize(
    ("consumers", "tables", "words"),
    [
        ({"a": 'owned_hosts = "n1"'}, "", ['E11 consumer "a".owned_hosts: ', "n1", "such as ["]),
        ({"a": 'owned_hosts = ["n 1"]'}, "", ["E11", "n 1", "is not a host name"]),
        ({"a": 'owned_hosts = { where = "cpus" }'}, "", ["E11", "where must be a condition"]),
        ({"a": "owned_hosts = { hosts = 2 }"}, "", ["E11", "must be host names"]),
        ({"a": f"in = {{ all = {{ {ONE} }} }}"}, "", ["E11", "cannot be set for one group"]),
        ({"a": "owned_hosts = [], lend = true"}, "", ["E08", "lends but owns 0"]),
        (
            {"a": 'owned_hosts = ["n[1-3]"]', "b": 'owned_hosts = ["N3"]'},
            "",
            ['E04 consumer "b".owned_hosts: ', "n3", 'also owned by "a"'],
        ),
        (
            {"a": "", "a/x": ONE, "a/y": ONE},
            "",
            ['E04 consumer "a/y".owned_hosts: ', 'also owned by "a/x"'],
        ),
        (
            {"a": ONE, "b": ""},
            NIGHT % f'{{ path = "b", {ONE} }}',
            ['E04 interval "night", consumer "b".owned_hosts', "n1"],
        ),
        (
            {f"c{n}": f'owned_hosts = ["n{n}"]' for n in range(257)},
            "",
            ["E00", "257", "must be at most 256"],
        ),
        (
            {f"c{n}": f'owned_hosts = ["c{n}-[1-70000]"]' for n in range(3)},
            "",
            ['E11 consumer "c2".owned_hosts', "at most 200000 hosts"],
        ),
    ],
)
def test_invalid_owned_hosts_are_rejected_with_field_and_value(consumers, tables, words):
    (message,) = messages(checks.check_text(plan_text(consumers, tables=tables), 0.0).problems)
    assert [each for each in words if each not in message] == []


def test_lender_of_hosts_needs_no_owned_quantity_and_gets_a_return_time():
    consumers = {"a": f"{ONE}, lend = true, lend_limit = 2", "b": "borrow = true"}
    checked = checks.check_text(plan_text(consumers), 0.0)
    assert checked.problems == []
    assert [(each.consumer, each.seconds) for each in checked.return_times] == [("a", 41)]


@pytest.mark.parametrize(
    ("consumers", "words"),
    [
        ({"a": 'owned_hosts = ["n[3-5]"]'}, ['W12 consumer "a".owned_hosts', "n4, n5"]),
        ({"a": 'owned_hosts = { where = "gpus > 0" }'}, ["W12", "gpus > 0", "matches no agent"]),
        (
            {"a": 'owned_hosts = { where = "cpus > 0" }', "b": ONE},
            ['W01 consumer "a".owned_hosts', "n1", 'also matches "b"'],
        ),
        ({"a": ONE, "b": "owned = 9"}, ['E07 consumer "b".owned: 9', "8 without the owned hosts"]),
        ({"a": f"{ONE}, owned = 2, limit = 5"}, ['E09 consumer "a".limit: 5', "the 6 that it"]),
        ({"a": "limit = 3", "a/b": ONE}, ['E09 consumer "a".limit: 3', "the 4 that it owns"]),
    ],
)
def test_owned_hosts_are_checked_against_the_agents(consumers, words):
    (message,), _ = against_cluster(consumers)
    assert [each for each in words if each not in message] == []


def test_balance_of_each_interval_includes_the_owned_hosts():
    night = NIGHT % '{ path = "a", owned_hosts = ["n[1-2]"] }'
    problems, balances = against_cluster({"a": ONE, "b": 'owned = "25%"'}, night)
    assert problems == []
    assert [(each.interval, *each.total, *each.unowned) for each in balances] == [
        ("", 7, 5),
        ("night", 11, 1),
    ]


def test_diff_compares_owned_hosts_by_name_and_not_by_spelling():
    def changes(old, new):
        plans = (load_plan({"a": f"owned_hosts = {each}"}) for each in (old, new))
        return [(each.before, each.after) for each in diff.compare(*plans)]

    assert changes('["n[1-2]"]', '["N2", "n1"]') == []
    assert changes('["n[1-2]"]', "[]") == [("n1, n2", "[]")]


@pytest.mark.parametrize("value", ['["n[1-2]", "n7"]', """{ where = 'rack == "r1"' }"""])
def test_plan_editor_writes_back_the_owned_hosts_that_it_shows(value):
    text = plan_text({"a": f"owned_hosts = {value}", "b": ""})
    shown = plan_editing.grid(text)["cells"][0][3]["owned_hosts"]
    change = {"action": "set", "path": "b", "key": "owned_hosts", "value": shown}
    hosts = parser.load(plan_editing.edit(text, [change])).owned_hosts("")
    assert str(hosts["b"]) == str(hosts["a"])


@pytest.fixture
def simulate(tmp_path, capsys):
    def invoke(consumers, *options):
        (path := tmp_path / "plan.toml").write_text(plan_text(consumers))
        code = run(["plan", "simulate", str(path), "--capacity", "12", "--json", *options])
        out, err = capsys.readouterr()
        return err if code else json.loads(out)["targets"]

    return invoke


@pytest.mark.parametrize(
    ("web", "batch", "want", "expected"),
    [
        ("lend = true", "borrow = true", "web=1,batch=max", (1, 11)),
        ("lend = false", "borrow = true", "web=1,batch=max", (1, 8)),
        ("lend = true", "borrow = true", "web=max,batch=max", (8, 4)),
        ("lend = true, limit = 5", "borrow = true", "web=max,batch=max", (5, 7)),
        ("lend = true", "borrow = true, limit = 9", "batch=max", (0, 9)),
    ],
)
def test_plan_simulate_includes_owned_hosts(simulate, web, batch, want, expected):
    consumers = {"web": f"{ONE}, {web}", "batch": batch}
    found = simulate(consumers, "--owned-hosts", "web=4", "--want", want)
    assert (found["web"], found["batch"]) == expected


@pytest.mark.parametrize(
    ("options", "words"),
    [
        ([], "as web=AMOUNT"),
        (["--owned-hosts", "batch=1"], "is not a consumer with owned_hosts"),
        (["--owned-hosts", "web=13"], "more than --capacity"),
        (["--owned-hosts", "web=1,web=2"], "is given twice"),
    ],
)
def test_plan_simulate_rejects_missing_and_invalid_sizes_of_owned_hosts(simulate, options, words):
    assert words in simulate({"web": ONE, "batch": ""}, "--want", "web=1", *options)
