"""The numbers of submissions, the records of their indices, and queries."""

import pytest

from frameworks.jobs.client.submissions import _whole_rows
from frameworks.jobs.core.api.submissions import queries
from frameworks.jobs.core.state.records import Attempt
from mesos_py.errors import Conflict, InvalidValue, Unavailable


def test_numbers_increase_across_failovers_and_each_index_has_one(world):
    assert world.submit(instances=3) == 1
    world.fail_over()
    assert world.submit() == 4
    assert world.listed(number="3") == [1]
    assert world.listed(number="4,2,5") == [1, 4]


def test_repeated_request_returns_its_number_after_the_job_is_deleted(world):
    first = world.submit(body={"request_id": "once"}, delete_after="1s")
    world.run_for(30)
    world.fail_over()
    assert world.submit(body={"request_id": "once"}, delete_after="1s") == first
    with pytest.raises(Conflict, match="another definition"):
        world.submit("other", body={"request_id": "once"})
    world.principal = "ann"
    assert world.submit(body={"request_id": "once"}) != first


def test_restore_does_not_reuse_the_numbers_that_it_forgot(world):
    world.finish(world.submit())
    snapshot = world.snapshot()
    world.finish(lost := world.submit())
    world.restore(snapshot)
    assert world.submit() > lost


def test_lost_registry_gives_an_error_instead_of_an_empty_list(world):
    world.submit("forever")
    world.replace_registry()
    with pytest.raises(Unavailable):
        world.shell.peek("/submissions")


@pytest.mark.parametrize("gang", [{}, {"gang": True, "instances": 2}])
@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        ({"command": "run_s=1"}, ("succeeded", "exit", 0, None, None)),
        ({"command": "run_s=1 code=3", "retries": 2}, ("failed", "exit", 3, None, 2)),
        ({"command": "forever", "timeout": "5s"}, ("failed", "timeout", None, 15, None)),
        ({"uris": ["/missing"]}, ("failed", "error", None, None, None)),
    ],
)
def test_record_says_how_an_index_ended_after_its_job_is_deleted(world, gang, fields, expected):
    world.missing_uris.add("/missing")
    number = world.submit(**fields, **gang, delete_after="1s")
    assert world.finish(number) == expected[0]
    world.run_for(5)
    world.fail_over()
    assert world.column(number, "state", "cause", "exit_code", "signal", "restarts") == [expected]
    [record] = world.get(number)["records"]
    assert world.processes[record["task_id"]].host.name in record["hosts"]
    assert len(record["hosts"]) == gang.get("instances", 1)
    assert world.get(number)["submit_time"] <= record["start_time"] < record["end_time"]
    assert not world.shell.core.state.jobs


@pytest.mark.long
@pytest.mark.parametrize("gang", [False, True])
@pytest.mark.parametrize("rerun", [True, False])
@pytest.mark.parametrize("fault", ["preempted", "partition", "reboot"])
def test_interrupted_index_runs_again_or_ends_with_the_cause(world, fault, rerun, gang):
    number = world.submit("run_s=200", cpus=2, rerun=rerun, gang=gang, replace_after="0s")
    world.run_for(3)
    if fault == "preempted":
        world.submit("run_s=100", cpus=2, instances=2, priority=5)
    else:
        getattr(world.alive()[0].host, fault)()
    world.finish(number)
    ended = "failed", "preempted" if fault == "preempted" else "lost", None
    expected = ("succeeded", "exit", 1) if rerun else ended
    assert world.column(number, "state", "cause", "restarts") == [expected]
    assert [p.env["MESOS_PY_RESTARTS"] for p in world.tasks_of(number)] == ["0", "1"][: 1 + rerun]


def test_note_becomes_the_message_of_a_failure(world):
    number = world.submit("run_s=5 code=1")
    world.run_for(1)
    world.act(number, "note", message="cannot open /out")
    world.fail_over()
    world.finish(number)
    assert world.column(number, "message")[0].startswith("cannot open /out")


def test_filters_select_by_name_owner_activity_and_time(world):
    world.finish(early := world.submit(name="a b"))
    world.run_for(10)
    middle = str(world.now().wall_s - 5)
    world.principal = "ann"
    late = world.submit(name="a b")
    assert world.listed(name="a b") == [early, late]
    assert world.listed(name="a") == []
    assert world.listed(owner="ann") == world.listed(active="true") == [late]
    assert (world.listed(until=middle), world.listed(since=middle)) == ([early], [late])


def test_pages_hold_each_record_once(world, monkeypatch):
    monkeypatch.setattr(queries, "PAGE_RECORDS", 4)
    for count in (1, 9, 2, 4, 1):
        world.submit(instances=count)
    seen, start = [], 0
    while start is not None:
        page = world.request("GET", "/submissions", **{"from": str(start)})
        numbers = [e["number"] + r["index"] for e in page["submissions"] for r in e["records"]]
        assert len(numbers) <= 4
        seen, start = seen + numbers, page["next"]
    assert seen == list(range(1, 18))


def test_delta_listing_of_a_queue_expands_to_the_whole_listing(world):
    for n in range(60):
        world.submit(name=f"n{n // 3}", body={"details": {"a": "b"} if n % 5 < 2 else {}})
    world.act(40, "cancel")
    deltas = world.request("GET", "/submissions", delta="true")["submissions"]
    assert list(_whole_rows(deltas)) == world.request("GET", "/submissions")["submissions"]
    assert deltas[-1].keys() == {"number", "job", "submit_time"}


def test_revision_changes_only_with_the_selected_submissions(world):
    def revision():
        return world.request("GET", "/submissions", number="1")["revision"]

    world.submit("run_s=50")
    world.run_for(2)
    before = revision()
    world.finish(world.submit())
    assert revision() == before
    world.finish(1)
    assert revision() != before


@pytest.mark.parametrize(
    ("given", "field"),
    [
        ({"type": "service"}, "type"),
        ({"schedule": {"every": "1m"}}, "schedule"),
        ({"name": "x" * 1025}, "name"),
        ({"after": [7]}, "after[0].number"),
        ({"after": [{"number": 1, "index": 1}]}, "after[0].index"),
        ({"after": [{"number": 1, "outcome": "ok"}]}, "after[0].outcome"),
        ({"body": {"details": {"a": "x" * 40_000}}}, "details"),
        ({"body": {"job_name": "a b"}}, "job_name"),
    ],
)
def test_invalid_submission_is_refused_by_field_and_uses_no_number(world, given, field):
    world.submit()
    with pytest.raises(InvalidValue) as raised:
        world.submit(**given)
    assert (raised.value.field, world.submit()) == (field, 2)


@pytest.mark.parametrize(
    ("command", "fields"),
    [
        pytest.param("run_s=20", {}, id="success"),
        pytest.param("run_s=20 code=1", {}, id="failure"),
        pytest.param("run_s=20", {"instances": 2, "gang": {}}, id="gang"),
    ],
)
def test_master_outage_does_not_count_as_run_time(world, command, fields):
    number = world.submit(command, **fields)
    world.run_for(5)

    world.fail_over(down_s=300)
    world.finish(number)

    [(start_s, end_s)] = world.column(number, "start_time", "end_time")
    assert end_s - start_s == pytest.approx(20, abs=1)


@pytest.mark.parametrize(("reported_s", "expected_s"), [(50, 200), (150, 150), (250, 200)])
def test_reported_end_time_counts_only_between_the_launch_and_now(reported_s, expected_s):
    attempt = Attempt("t", "F", "A", "host", version=1, revision=1, start_s=100)
    attempt.reported_end_s = reported_s

    assert attempt.end_time_s(now_s=200) == expected_s
