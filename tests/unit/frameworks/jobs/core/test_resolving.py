"""The job scheduler's answers to GET /jobs:resolve."""

import json

import pytest

from frameworks.jobs.core.api import resolving
from mesos_py.errors import Conflict
from mesos_py.model.work_names import Resolution, latest_group
from mesos_py.security.authorization.acl_file import parse_acls
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import service


class Lab(SubmissionWorld):
    """A cluster in which each person's principal, if any, is also their Unix user."""

    has_logins = True

    def act_as(self, person):
        self.principal = person if self.has_logins else None

    def start(self, name="grid", run_s=9999, owner="ann", then_s=10):
        self.act_as(owner)
        number = self.submit(f"run_s={run_s}", name=name, user=owner, cpus=0.1)
        self.run_for(then_s)
        return number

    def serve(self, name, owner):
        self.act_as(owner)
        self.deploy(service(name, user=owner))

    def resolve(self, text, person="ann", **query):
        self.act_as(person)
        reply = self.request("GET", "/jobs:resolve", name=text, user=person, **query)
        return Resolution.from_json(reply)

    def means(self, text, person="ann", **query):
        return [each.number or each.job for each in self.resolve(text, person, **query).works]


@pytest.fixture(params=["logins", "no logins"])
def lab(request):
    made = Lab()
    made.has_logins = request.param == "logins"
    return made


@pytest.mark.parametrize(
    ("runs", "size"),
    [
        ([], 0),
        ([(1, 2), (3, 4)], 1),
        ([(1, 2), (3, 6), (4, 5), (6, 9)], 3),
        ([(1, 9), (2, 3), (4, 5)], 3),
        ([(1, 3), (2, 5), (4, 7), (6, 8)], 4),
    ],
)
def test_latest_group_has_the_runs_that_overlap_the_last_through_any_chain(runs, size):
    group = latest_group(runs, lambda each: each[0], lambda each: each[1])
    assert group == runs[len(runs) - size :]


def test_name_means_the_overlapping_runs_and_counts_the_earlier_ones(lab):
    lab.start(run_s=1)
    group = [lab.start(), lab.start(run_s=1), lab.start()]
    assert (lab.means("grid"), lab.resolve("grid").left_out) == (group, 1)


def test_name_for_live_work_means_only_the_active_runs(lab):
    first, _, third = lab.start(), lab.start(run_s=1), lab.start()
    assert lab.means("grid", prefer="active") == [first, third]


def test_repeated_name_means_the_latest_run(lab):
    lab.start(run_s=1)
    latest = lab.start(run_s=1)
    assert lab.means("grid") == lab.means("grid", prefer="active") == [latest]


def test_another_users_run_neither_joins_nor_links_the_group(lab):
    bobs = lab.start(owner="bob")
    lab.start(run_s=1)
    latest = lab.start(run_s=1)
    assert (lab.means("grid"), lab.means("grid", "bob")) == ([latest], [bobs])


def test_another_users_run_needs_its_number_task_id_job_name_or_owner(lab):
    number = lab.start(owner="bob")
    assert lab.resolve("grid").to_json() == {"work": None, "namesakes": ["grid@bob"]}
    for text in (str(number), lab.alive()[0].task_id, "grid-1", "grid@bob"):
        assert lab.means(text) == [number]
    assert lab.means("grid@ann") == []


def test_own_name_goes_before_the_stored_name_of_another_users_job(lab):
    lab.serve("web", "bob")
    assert lab.means("web") == lab.means("web@bob") == ["web"]
    number = lab.start("web", run_s=1)
    assert (lab.means("web"), lab.means("web@bob")) == ([number], ["web"])


def test_own_job_goes_before_own_submissions_which_are_counted(lab):
    lab.serve("web", "ann")
    number = lab.start("web")
    assert (lab.means("web"), lab.resolve("web").left_out) == (["web"], 1)
    assert lab.means("web", kind="submission") == [number]


def test_number_goes_before_a_name(lab):
    lab.serve("1", "ann")
    assert lab.means("1") == ["1"]
    lab.start()
    assert (lab.means("1"), lab.means("1@ann")) == ([1], ["1"])


def test_hidden_work_is_unknown_in_every_form_and_never_suggested(lab):
    lab.start(owner="bob")
    lab.serve("web", "bob")
    rule = {"principals": {"type": "NONE"}, "users": {"values": ["bob"]}}
    lab.policy.authorizer = parse_acls(json.dumps({"view_tasks": [rule]}), "acls")
    texts = ["1", "1_9", "grid", "grid@bob", "grid-1", "grid-1@bob", "web", "web@bob"]
    for text in texts + [each.task_id for each in lab.alive()]:
        assert lab.resolve(text).to_json() == {"work": None}


def test_name_of_too_many_runs_is_refused(lab, monkeypatch):
    monkeypatch.setattr(resolving, "MAX_GROUP", 2)
    for _ in range(3):
        lab.start()
    with pytest.raises(Conflict, match="names 3 submissions"):
        lab.resolve("grid")
