"""The one list of runs, and the details and actions of one run."""

import pytest

from mesos_py.errors import NotFound
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.grants import user_grants
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import batch, service


@pytest.fixture(scope="module")
def lab():
    world = SubmissionWorld(1)
    world.finish(world.submit("run_s=1 code=1", name="broken"))
    world.finish(world.submit("run_s=1 lr={lr}", name="grid", grid={"lr": ["0.1", "0.15", "1"]}))
    world.apply(batch("nightly", schedule={"cron": "@yearly"}))
    world.deploy(service())
    world.submit(name="later", body={"hold": True})
    return world


def names(world, **query):
    return [each["name"] for each in world.request("GET", "/jobs:runs", **query)["rows"]]


def details(world, number, **query):
    return world.request("GET", "/submissions/details", number=str(number), **query)


@pytest.mark.parametrize(
    ("query", "expected"),
    [
        ({}, ["later", "web", "nightly", "grid", "broken"]),
        ({"offset": "1", "limit": "2"}, ["web", "nightly"]),
        ({"filter": "active"}, ["later", "web"]),
        ({"filter": "ended"}, ["grid", "broken"]),
        ({"filter": "attention"}, ["broken"]),
        ({"filter": "named"}, ["web", "nightly"]),
        ({"q": "HELD lat"}, ["later"]),
        ({"q": "#5"}, ["later"]),
        ({"q": "2_3"}, []),
        ({"owner": "nobody at all"}, []),
    ],
)
def test_list_has_unfinished_work_first_and_can_be_filtered(lab, query, expected):
    assert names(lab, **query) == expected


@pytest.mark.parametrize("text", ["2_1", "3"])
def test_search_for_an_index_finds_that_index(lab, text):
    [row] = lab.request("GET", "/jobs:runs", q=text)["rows"]
    assert (row["number"], row["index"], row["state"]) == (2, 1, "succeeded")


@pytest.mark.parametrize(
    ("query", "expected"),
    [({"q": "lr=0.1"}, [0]), ({"q": "2_2"}, [2]), ({"state": "failed"}, []), ({"index": "1"}, [1])],
)
def test_indices_are_selected_by_parameter_number_or_state(lab, query, expected):
    assert [each["index"] for each in details(lab, 2, **query)["records"]["rows"]] == expected


def test_actions_follow_the_state_of_the_run_and_of_each_index():
    world = SubmissionWorld(1)
    number = world.submit("run_s=60", instances=3, parallel=1, timeout="1h", body={"hold": True})
    assert details(world, number)["actions"] == ["release", "cancel"]
    world.act(number, "release")
    world.act(number, "cancel", indices="2")
    world.until(lambda: world.get(number)["run_state"] == "running")
    assert details(world, number)["actions"] == [
        "extend",
        "front",
        "hold",
        "requeue-failed",
        "cancel",
    ]
    by_index = [details(world, number, index=each)["actions"] for each in "012"]
    assert by_index == [["extend", "cancel"], ["cancel"], ["requeue", "rerun"]]
    world.finish(number)
    assert details(world, number)["actions"] == ["requeue-failed", "requeue", "rerun"]
    world.delete(world.get(number)["job"])
    assert details(world, number)["actions"] == ["rerun"]


def test_tenant_sees_no_other_users_run_and_cannot_release_an_operators_hold():
    world = SubmissionWorld(1)
    admin = user_grants("admin", ["*"], ["ann", "root"]) | {Action.TEARDOWN_FRAMEWORKS: ["ann"]}
    world.set_acls(admin=admin, ann=user_grants("ann", ["*"], ["ann"]))
    world.principal = "ann"
    own = world.submit(name="own", user="ann", body={"hold": True})
    world.principal = "admin"
    other = world.submit(name="other", user="root")
    world.act(own, "hold")
    world.principal = "ann"

    assert names(world) == ["own"]
    assert names(world, q=str(other)) == []
    assert details(world, own)["actions"] == ["cancel"]
    with pytest.raises(NotFound):
        details(world, other)
