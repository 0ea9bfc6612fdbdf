"""The typed causes with which clients tell the outcomes of submissions apart."""

import pytest

from frameworks.jobs.client import Receipt
from frameworks.jobs.client.submissions import _warnings
from frameworks.jobs.core.api import proposals
from master.api.operator.explain import explain_framework
from mesos_py.errors import InvalidValue
from mesos_py.model.stopping import GraceLimits
from mesos_py.wait_reasons import findings_of, main_reason


@pytest.mark.parametrize(("code", "expected"), [(1, "memory"), (0, "exit")])
def test_noted_cause_survives_a_failover_and_applies_only_to_a_failure(world, code, expected):
    number = world.submit(f"run_s=5 code={code}")
    world.run_for(1)
    world.act(number, "note", message="any words", cause="memory")
    world.fail_over()
    world.finish(number)
    assert world.column(number, "cause") == [expected]


def test_noted_cause_does_not_hide_a_timeout(world):
    number = world.submit("run_s=500", timeout="5s")
    world.run_for(1)
    world.act(number, "note", message="any words", cause="error")
    world.finish(number)
    assert world.column(number, "cause") == ["timeout"]


def test_note_with_an_unknown_cause_is_refused(world):
    with pytest.raises(InvalidValue, match="cause: 'lost': must be one of memory, error"):
        world.act(world.submit(), "note", message="any words", cause="lost")


def test_stopping_record_says_whether_it_was_cancelled(world):
    number = world.submit("run_s=500 stop_s=50", instances=2, kill_grace="1m")
    world.run_for(1)
    world.act(number, "cancel", indices="0")
    world.act(number, "requeue", indices="1")
    assert world.column(number, "state", "cancelling") == [("stopping", True), ("stopping", False)]
    world.act(number, "cancel")
    assert world.column(number, "cancelling") == [True, True]


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"cpus": 64}, True),
        ({"cpus": 30, "instances": 2, "gang": {}}, True),
        ({"cpus": 30, "instances": 3, "gang": {}}, False),
        ({"cpus": 65}, False),
        ({"cpus": 64, "resources": {"licenses": 1}}, False),
        ({"cpus": 64, "require": {"rack": "none"}}, False),
    ],
)
def test_dry_run_says_whether_only_free_cpus_are_lacking(world, fields, expected):
    world.add_host(64, "licenses:1")
    world.submit("run_s=500", cpus=1, resources={"licenses": 1})
    world.submit("run_s=500", cpus=29, priority=-1)
    world.run_for(5)
    body = {"job": {"command": "true", **fields}, "dry_run": True}
    reply = world.request("POST", "/submissions", body)
    assert reply["unplaced"]
    assert reply["lacks_cpus"] is expected


def test_grace_warning_is_recognized_whatever_its_wording(world, monkeypatch):
    world.shell.core.grace_limits = GraceLimits(max_seconds=1, revocation_seconds=1)
    monkeypatch.setattr(proposals, "grace_warning", lambda *_: "too long")
    reply = world.request("POST", "/submissions", {"job": {"command": "true", "kill_grace": "9s"}})
    receipt = Receipt(1, "j", _warnings(reply))
    assert (receipt.warnings, receipt.warnings_except("kill_grace")) == (["too long"], [])


def test_master_marks_its_decision_about_a_waiting_job_whatever_its_wording(world, monkeypatch):
    monkeypatch.setattr("master.allocator.scheduler.reasons.subject", lambda _: "reworded")
    world.add_host(64)
    for _ in range(2):
        number = world.submit("run_s=500", cpus=64)
        world.run_for(5)
    (framework,) = (c := world.core.cluster).frameworks.values()
    findings = findings_of([explain_framework(c, framework, world.now())])
    assert main_reason(findings).startswith("reworded: ")
    assert [e.need for e in findings if e.startswith("reworded")] == [world.get(number)["job"]]


@pytest.mark.parametrize(
    ("running", "expected"),
    [
        ({"user": "bob"}, True),
        ({"user": "bob", "pausable": False}, False),
        ({"user": "bob", "gpus": 1}, False),
        ({}, False),
    ],
)
def test_dry_run_suggests_borrowing_only_if_a_job_could_lend(world, running, expected):
    world.add_host(64, "gpus:1")
    world.submit("run_s=500", cpus=40 if "gpus" in running else 30, **running)
    world.run_for(5)
    body = {"job": {"command": "true", "cpus": 30}, "dry_run": True}
    reply = world.request("POST", "/submissions", body)
    assert (reply["unplaced"], reply["lacks_cpus"]) == (1, expected)
