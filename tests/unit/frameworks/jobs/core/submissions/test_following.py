"""GET /submissions/tasks, from which the client of an attached run learns of its tasks."""

import pytest

from frameworks.jobs.core import api
from frameworks.jobs.core.api.submissions import following
from frameworks.jobs.core.state import ledger
from frameworks.jobs.core.state.submission import Result
from frameworks.jobs.core.submissions import exit_codes
from mesos_py.errors import Forbidden, InvalidValue, NotFound
from mesos_py.security.authorization.grants import user_grants
from mesos_py.security.caller import UNRESTRICTED
from tests.kit.job_world.following import Follower
from tests.kit.job_world.submissions import SubmissionWorld

ATTACHED = {"attach": {}}


def follow(world, command, body=ATTACHED, **fields):
    number = world.submit(command, body, **fields)
    return Follower(world, number, instances=fields.get("instances", 1))


def ended_ids(*replies):
    return [each["task_prefix"] + row["task"] for each in replies for row in each["ended"]]


def in_order_of_ending(world):
    return [each.task_id for each in sorted(world.launches(), key=lambda each: each.ended_s)]


def test_pages_have_each_ended_task_once_and_in_order_across_failovers(world, monkeypatch):
    monkeypatch.setattr(following, "_PAGE_ENDINGS", 2)
    work = follow(world, "run_s=1 code=1", instances=3, parallel=1, retries=1)
    world.finish(work.number)
    replies = []
    for _ in range(3):
        world.fail_over()
        lost_reply = work.read()
        replies.append(work.poll())
        assert lost_reply["ended"] == replies[-1]["ended"]

    assert ended_ids(*replies) == in_order_of_ending(world)
    assert [("live" in e, "result" in e) for e in replies] == [(False, False)] * 2 + [(True, True)]
    assert len({each["revision"] for each in replies}) == 3


@pytest.mark.long
@pytest.mark.parametrize("gang", [False, True, {"independent": True}])
def test_crash_at_any_effect_neither_drops_nor_repeats_an_ending(gang):
    for effect in range(100):
        world = SubmissionWorld(2, 2)
        world.shell.crash_at = world.shell.effects + effect
        work = follow(world, "run_s=1 code=1", instances=2, retries=1, gang=gang)
        assert work.finish() == 1
        reply = work.read(**{"from": "0"})
        ran = [row for row in reply["ended"] if row["ran"]]
        started = [each.task_id for each in world.launches() if each.started_s]
        assert sorted(ended_ids(reply | {"ended": ran})) == sorted(started), effect
        if world.shell.crash_at == effect:
            return
    pytest.fail("the run has more effects than the test covers")


def test_oldest_endings_are_forgotten_and_the_client_is_told(world, monkeypatch):
    monkeypatch.setattr(ledger, "MAX_ENDINGS", 2)
    work = follow(world, "run_s=1", instances=5, parallel=1)
    world.finish(work.number)
    world.fail_over()
    reply = work.poll()

    assert (reply["forgotten"], reply["next"], work.tracker.has_gaps) == (3, 5, True)
    assert ended_ids(reply) == in_order_of_ending(world)[3:]
    assert sum("/ending/" in key for key in world.stored("record")) == 2


def test_endings_outlive_the_job_and_are_deleted_with_the_submission(world, monkeypatch):
    work = follow(world, "run_s=1", instances=2, delete_after="1s")
    world.run_for(10)
    assert (world.names(), len(work.read()["ended"])) == ([], 2)

    monkeypatch.setattr(ledger, "MAX_HISTORY_BYTES", 1)
    world.finish(world.submit("run_s=100"))
    world.run_for(10)
    with pytest.raises(NotFound):
        work.read()
    assert not any(f"/{work.number:012}" in key for key in world.stored("record"))


def test_detached_submission_stores_no_endings(world):
    work = follow(world, "run_s=1", {})
    assert (work.finish(), work.tracker.position) == (0, 0)


def test_revision_changes_only_when_there_is_news(world):
    work = follow(world, "forever")
    revisions = [work.read()["revision"]]
    [process] = work.running()
    for event in (lambda: None, process.host.partition, process.host.heal, lambda: process.exit(0)):
        revisions.append(work.read()["revision"])
        event()
        world.run_for(5)
    revisions.append(work.read()["revision"])
    assert [revisions.index(each) for each in revisions] == [0, 1, 1, 3, 4, 5]


def test_tasks_are_named_after_their_submission(world):
    single = follow(world, "forever", name="train").running()
    several = follow(world, "forever", {}, name="sweep", instances=2).running()
    assert [each.info.name for each in single + several] == ["train", "sweep.0", "sweep.1"]


def test_other_tenant_can_neither_follow_nor_renew_a_run(world):
    world.set_acls(**{name: user_grants(name, ["*"], [name]) for name in ("ann", "bob")})
    world.principal = "ann"
    work = follow(world, "forever", user="ann")
    assert len(work.running()) == 1

    world.principal = "bob"
    with pytest.raises(NotFound):
        work.read()
    with pytest.raises(NotFound):
        world.act(work.number, "renew")


def test_job_token_can_neither_follow_nor_renew_its_own_run(world):
    number = follow(world, "forever").number

    def request(method, path, query, body):
        return api.handle(world.shell.core, UNRESTRICTED, method, path, query, body, number)

    assert request("GET", "/submissions", {"number": str(number)}, None)["submissions"]
    with pytest.raises(Forbidden):
        request("GET", "/submissions/tasks", {"number": str(number)}, None)
    with pytest.raises(Forbidden):
        request("POST", f"/submissions/{number}:renew", {}, {})


@pytest.mark.parametrize("query", [{"number": "x"}, {"number": "0"}, {"from": "-1"}, {"to": "1"}])
def test_invalid_query_is_refused(world, query):
    with pytest.raises(InvalidValue, match=next(iter(query))):
        follow(world, "forever").read(**query)


@pytest.mark.parametrize(
    ("fields", "code"),
    [
        ({"cause": "timeout", "signal": 15}, 124),
        ({"cause": "memory", "signal": 9}, 137),
        ({"cause": "memory"}, 1),
        ({"cause": "lost"}, 4),
        ({"cause": "exit", "exit_code": 0}, 1),
    ],
)
def test_failed_index_sets_the_exit_code_before_a_lower_cancelled_one(world, fields, code):
    number = world.submit("run_s=1 code=9", instances=2)
    world.finish(number)
    submission = world.shell.load().state.ledger.all[number]
    submission.results[0].state = "cancelled"
    submission.results[1] = Result("t", "h", 0, 1, "failed", **{"exit_code": None} | fields)
    assert exit_codes.of_submission(submission) == code
