"""The plan commands that need no cluster."""

import json
from pathlib import Path

import pytest

from mesos_py.cli.main import run
from tests.kit.master.plans import MEGOS, plan_text

B1, B2 = "Mesos/DeptB/ConsB1", "Mesos/DeptB/ConsB2"
EXAMPLES = sorted((Path(__file__).parents[4] / "examples" / "plans").glob("*.toml"))


@pytest.fixture
def plan(capsys, monkeypatch):
    monkeypatch.delenv("MESOS_PY_MASTER", raising=False)

    def invoke(*args):
        code = run(["plan", *map(str, args)])
        return code, *capsys.readouterr()

    return invoke


@pytest.mark.parametrize(("at", "expected"), [("15:59", [90, 22]), ("16:00", [56, 56])])
def test_plan_simulate_prints_the_allocation_targets_as_json(plan, at, expected):
    wants = f"{B1}=144,{B2}=max"
    code, out, _ = plan("simulate", MEGOS, "--capacity", 144, "--at", at, "--want", wants, "--json")
    found = json.loads(out)
    assert (code, list(found)) == (0, ["targets"])
    assert {k: v for k, v in found["targets"].items() if v} == {B1: expected[0], B2: expected[1]}


@pytest.mark.parametrize(
    ("option", "value", "named"),
    [
        ("--at", "24:00", "24:00"),
        ("--capacity", "-1", "-1"),
        ("--want", "Mesos/DeptC=1", "DeptC"),
        ("--want", f"{B2}=many", "many"),
        ("--group", "gpu", "gpu"),
    ],
)
def test_plan_simulate_rejects_invalid_options(plan, option, value, named):
    code, out, err = plan("simulate", MEGOS, "--capacity", 9, "--want", f"{B1}=1", option, value)
    assert (code > 0, out) == (True, "")
    assert named in err


@pytest.mark.parametrize("path", [MEGOS, *EXAMPLES], ids=lambda path: path.name)
def test_example_plans_pass_plan_check(plan, path):
    code, out, err = plan("check", path)
    assert (code, err) == (0, "")
    assert "is valid" in out


def test_plan_check_reports_every_error_and_exits_with_2(plan, tmp_path):
    (path := tmp_path / "plan.toml").write_text(plan_text({"a": "rank = -1", "b": "onwed = 1"}))
    code, out, err = plan("check", path)
    assert (code, out) == (2, "")
    assert 'consumer "a".rank: -1' in err
    assert "did you mean owned?" in err
    code, out, _ = plan("check", path, "--json")
    assert (code, json.loads(out)["valid"]) == (2, False)


def test_plan_check_fails_if_ownership_exceeds_the_given_capacity(plan):
    code, _, err = plan("check", MEGOS, "--capacity", 16)
    assert (code, "E07" in err) == (2, True)


def test_plan_diff_lists_the_changed_settings_between_two_files(plan, tmp_path):
    (path := tmp_path / "plan.toml").write_text(MEGOS.read_text().replace("drain", "rebalance"))
    _, out, _ = plan("diff", MEGOS, path, "--json")
    change = {"where": "plan", "key": "switch", "before": "drain", "after": "rebalance"}
    assert json.loads(out) == [change]


def test_plan_check_reports_owned_and_remaining_slots(plan):
    _, out, _ = plan("check", MEGOS, "--capacity", 144, "--json")
    sums = [(each["total"], each["balance"]) for each in json.loads(out)["balances"]]
    assert sums[0] == ({"slots": 32}, {"slots": 112})
