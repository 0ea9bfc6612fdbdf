"""The messages and exit codes of `--wait`."""

from unittest import mock

import pytest

from frameworks.jobs.cli import waiting
from frameworks.jobs.client import JobClient
from frameworks.jobs.core.api import waits
from mesos_py.errors import MasterUnreachable, NotFound
from mesos_py.model.findings import Decision
from mesos_py.model.messages import Message
from tests.kit.job_world.world import World, system

OUTAGE = MasterUnreachable("down")


def wait(job, *replies):
    client = mock.Mock(**{"request.side_effect": [job, *replies]})
    return waiting.wait(client, "a", waiting.current_goal(job), None)[0]


@pytest.fixture
def job(apply, cli):
    apply()
    return cli("job", "status", "a", "--json").json


@pytest.mark.parametrize(
    ("update", "code", "message"),
    [
        ({"state": "complete"}, 0, "version 1 is running"),
        ({"state": "complete", "version": 2}, 0, "is running"),
        ({"state": "complete", "first_version": 2, "version": 2}, 1, "superseded by version 2"),
        ({"state": "rolled_back", "message": "why"}, 1, "version 1 rolled back: why"),
        ({"state": "failed"}, 1, "version 1 failed"),
        ({"state": "halted"}, 1, "version 1 halted"),
    ],
)
def test_wait_reports_an_updates_result_after_an_outage(job, capfdbinary, update, code, message):
    assert wait(job, OUTAGE, job | {"state": "running", "update": job["update"] | update}) == code
    assert message in capfdbinary.readouterr().err.decode()


def test_wait_fails_if_the_job_is_stopped_deleted_or_replaced(job):
    for reply in (job | {"state": "stopped"}, NotFound("job", "a"), job | {"task_prefix": "new"}):
        assert wait(job, reply) == 1


def test_wait_gives_up_after_a_long_outage(job, monkeypatch):
    monkeypatch.setattr(waiting, "MASTER_TIMEOUT_S", -1)
    with pytest.raises(MasterUnreachable):
        wait(job, OUTAGE)


def test_wait_timeout_exits_with_124_and_says_why_instances_wait(apply):
    ended = apply("after = ['db']", "--wait-timeout", "0s")
    assert ended.code == 124
    assert "db" in ended.err.partition("waiting: ")[2]


@pytest.mark.parametrize(("state", "code"), [("succeeded", 0), ("failed", 1), ("stopped", 1)])
def test_wait_returns_the_result_of_its_own_run(apply, cli, state, code):
    apply(kind="batch")
    job = cli("job", "status", "a", "--json").json
    (run,) = job["runs"]
    assert wait(job, job | {"runs": [run | {"run": 2}, run | {"state": state}]}) == code


@pytest.mark.parametrize("options", [(), ("--wait-timeout", "0s")])
def test_blocked_job_shows_the_masters_findings_about_it_only(apply, cli, monkeypatch, options):
    apply()
    findings = [Decision("a limit", "ab"), Decision("starts in 2 h", "a"), "rank 1 of 2 roles"]
    monkeypatch.setattr(waits, "is_blocked", lambda *_: True)
    monkeypatch.setattr(JobClient, "explain", lambda *_: findings)

    ended = cli("job", "status", "a", *options)

    shown = ended.err if options else ended.out
    assert [each in shown for each in findings] == [False, True, False]


def test_status_passes_on_the_advice_to_set_a_time_limit(apply, cli, monkeypatch):
    apply()
    advice = Decision("--time-limit 10m would start it now", "a")
    monkeypatch.setattr(waits, "is_blocked", lambda *_: True)
    monkeypatch.setattr(JobClient, "explain", lambda *_: [advice])

    assert f"{advice} (a job file's time limit is `timeout`)" in cli("job", "status", "a").out


def test_job_far_back_in_its_queue_shows_why_the_first_job_waits(apply, cli, monkeypatch):
    apply()
    monkeypatch.setattr(waits, "is_blocked", lambda *_: True)
    monkeypatch.setattr(
        JobClient, "explain", lambda *_: ["other", Decision(Message("x"), "b"), Decision("y", "c")]
    )

    reason = cli("job", "status", "a", "--json").json["waits"][-1]["reason"]

    assert reason.endswith("the first: x")


def test_wait_continues_and_rarely_asks_again_if_the_master_does_not_explain(job, monkeypatch):
    monkeypatch.setattr(waiting, "_QUIET_S", 0)
    done = job | {"state": "running", "update": job["update"] | {"state": "complete"}}
    replies = [job | {"blocked": True}] * 5 + [done]
    client = mock.Mock(**{"request.side_effect": replies, "explain.side_effect": OUTAGE})

    assert waiting.wait(client, "a", waiting.current_goal(job), None)[0] == 0
    assert client.explain.call_count == 1


def test_wait_is_incomplete_while_a_disconnected_agent_runs_an_earlier_version(capfdbinary):
    world = World(2)
    world.deploy(system())
    world.hosts["h1"].partition()
    assert world.deploy(system(command="v2", update={"stable_for": "1s"})) == "complete"

    assert wait(world.status("logs")) == 5
    assert "except for 1 instance of an earlier version" in capfdbinary.readouterr().err.decode()


def test_job_that_can_never_fit_is_not_given_the_advice_for_another_job(apply, cli, monkeypatch):
    apply()
    findings = ["'a' needs 9 cpus, largest agent has 4", Decision("by borrowing CPUs", "b")]
    monkeypatch.setattr(waits, "is_blocked", lambda *_: True)
    monkeypatch.setattr(JobClient, "explain", lambda *_: findings)

    shown = cli("job", "status", "a").out

    assert [each in shown for each in findings] == [True, False]
