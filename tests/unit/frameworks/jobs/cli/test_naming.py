"""How commands resolve names, against a simulated cluster."""

import json
import re

import pytest

from frameworks.jobs.client import JobClient
from mesos_py.cli import instances, work
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.operator import OperatorClient
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.v1.types_pb2 import Task
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import service
from tests.unit.mesos_py.cli.conftest import make_master, master  # noqa: F401

pytestmark = pytest.mark.long


class Lab(SubmissionWorld):
    """A cluster whose commands run as Ann."""

    def __init__(self, client):
        super().__init__()
        self.client, self.attached, self.principal = client, [], "ann"

    def start(self, name="sweep", command="run_s=9999", owner="ann", **fields):
        self.principal = owner
        self.submit(command, name=name, user=owner, cpus=0.1, **fields)
        self.principal = "ann"
        self.run_for(10)

    def attach(self, task_id, name="", user="ann", state=TASK_RUNNING):
        ids = {"task_id": {"value": task_id}, "framework_id": {"value": f"run-{user}"}}
        self.attached.append(Task(name=name, user=user, state=state, **ids))

    def list_tasks(self, framework_id=None, task_id=None, **_):
        launched = [
            Task(
                name=each.job,
                task_id={"value": each.task_id},
                framework_id={"value": "jobs-" + "0" * 16},
                state=TASK_RUNNING if each.alive else TASK_FINISHED,
                launched_time=position,
            )
            for position, each in enumerate(self.launches())
        ]
        return [e for e in launched + self.attached if task_id in (None, e.task_id.value)]

    def live(self, text, index=None):
        return title(instances.task_or_instance(self.client, text, None, index))

    def read(self, text):
        return title(instances.task_to_read(self.client, text, None))

    def victim(self, text):
        return title(instances.task_to_change(self.client, text, None))


def title(task):
    """Return JOB/INDEX for the task of a job, and the ID of any other task."""
    return "/".join(task.task_id.value.split(".")[::3])


@pytest.fixture
def lab(master, monkeypatch):  # noqa: F811
    def request(_, method, path, query=None, body=None):
        return made.request(method, path, body, **query or {})

    with OperatorClient() as client:
        made = Lab(client)
        monkeypatch.setattr(JobClient, "request", request)
        monkeypatch.setattr(work, "request", request)
        monkeypatch.setattr(work, "own_user", lambda: "ann")
        monkeypatch.setattr(client, "tasks", made.list_tasks)
        yield made


def test_every_printed_name_selects_the_same_work(lab, cli):
    lab.start()
    for text in ("1", "1_0", "sweep", "sweep-1", lab.alive()[0].task_id):
        assert {lab.live(text), lab.read(text), lab.victim(text)} == {"sweep-1/0"}
        for command in ("status", "submissions", "history", "export", "endpoints"):
            assert cli("job", command, text).code == 0


@pytest.mark.parametrize("select", [Lab.live, Lab.read, Lab.victim])
def test_array_needs_an_index(lab, select):
    lab.start(instances=3)
    assert (select(lab, "1_2"), select(lab, "2")) == ("sweep-1/2", "sweep-1/1")
    for text in ("1", "sweep", "sweep-1"):
        with pytest.raises(Conflict, match="1_0"):
            select(lab, text)
    with pytest.raises(InvalidValue, match="1_0 to 1_2"):
        select(lab, "1_3")


def test_gang_member_is_chosen_by_task_id_or_index_option(lab):
    lab.start(instances=2, gang=True)
    with pytest.raises(Conflict, match="task ID"):
        lab.live("1")
    assert lab.live("1", 1) == "sweep-1/1"


def test_name_means_the_latest_own_submission_or_the_one_that_runs(lab):
    lab.start()
    lab.start(command="run_s=1")
    lab.start(owner="bob")
    assert (lab.read("sweep"), lab.live("sweep")) == ("sweep-2/0", "sweep-1/0")


def test_missing_live_task_is_reported_as_queued_ended_or_unknown(lab):
    lab.start(instances=3, parallel=1, command="run_s=7")
    lab.start("held", body={"hold": True})
    lab.act(1, "cancel")
    lab.start("held2", instances=2, parallel=1)
    for text in ("1", "1_0", "sweep-1"):
        with pytest.raises(Conflict, match="has ended"):
            lab.live(text)
    for text in ("held", "5_1"):
        with pytest.raises(Conflict, match=r"is still queued.*`mesos-py job cancel \d"):
            lab.victim(text)
    with pytest.raises(NotFound):
        lab.live("absent")


def test_ended_task_is_found_after_its_job_is_deleted(lab, cli):
    lab.start(command="run_s=1", instances=2)
    assert "name the whole job" in cli("job", "delete", "1_1").err
    assert cli("job", "delete", "sweep").code == 0
    lab.run_for(5)
    assert (lab.names(), lab.read("1_1")) == ([], "sweep-1/1")


def test_job_commands_change_another_users_submission_only_by_number(lab, cli):
    lab.start(owner="bob")
    for command in ("cancel", "delete", "stop", "hold", "requeue"):
        assert "use its number, 1" in cli("job", command, "sweep").err
    # `kill` accepts the start of a task's ID.
    assert lab.read("sweep") == lab.victim("sweep") == lab.victim("1") == "sweep-1/0"


def test_hidden_work_is_unknown_in_every_form(lab):
    lab.start(owner="bob")
    rule = {"principals": {"values": ["ann"]}, "users": {"type": "NONE"}}
    lab.policy.authorizer = parse_acls(json.dumps({"view_tasks": [rule]}), "acls")
    for text in ("1", "1_9", "sweep", "sweep-1", "sweep-1@bob", lab.alive()[0].task_id):
        assert lab.request("GET", "/jobs:resolve", name=text) == {"work": None}


@pytest.mark.parametrize("task_id", ["train-1", "1f3a"])
def test_number_is_part_of_a_task_id_only_if_no_submission_has_it(lab, task_id):
    lab.attach(task_id)
    assert lab.victim("1") == task_id
    lab.start()
    assert lab.victim("1") == "sweep-1/0"


def test_exact_id_or_name_of_an_own_task_goes_before_a_submission(lab):
    lab.start()
    lab.attach("other", "sweep", "bob")
    lab.attach("1", "sweep")
    assert [lab.victim(each) for each in ("1", "sweep", "1_0")] == ["1", "1", "sweep-1/0"]


def test_submission_goes_before_an_earlier_attached_run(lab):
    lab.attach("old", "sweep", state=TASK_FINISHED)
    lab.start()
    assert lab.read("sweep") == "sweep-1/0"


@pytest.mark.parametrize("rival", ["--framework run-bob", "sweep@bob"])
def test_name_shared_with_another_user_is_read_but_not_killed(lab, cli, rival):
    if "@" in rival:
        lab.principal = "bob"
        lab.deploy(service("sweep"))
    else:
        lab.attach("other", "sweep", "bob")
    lab.start()
    assert lab.live("sweep") == "sweep-1/0"
    with pytest.raises(Conflict, match=f"use 1 or {rival}"):
        lab.victim("sweep")
    assert cli("job", "cancel", "sweep").code == 0


def test_status_says_that_an_index_was_preempted_while_it_waits_and_runs_again(lab, cli):
    lab.submit("run_s=9999", cpus=4, instances=3)
    lab.run_for(10)
    urgent = lab.submit("run_s=9999", cpus=4, priority=1)
    lab.until(lambda: lab.column(urgent, "state") == ["running"])
    assert re.search(r"1_\d +waiting .* previous attempt: Preempted", cli("job", "status", "1").out)

    assert cli("job", "cancel", str(urgent)).out == f"cancelled submission {urgent}\n"
    lab.until(lambda: lab.column(1, "state") == ["running"] * 3)
    assert re.search(r"1_\d +running .*previous attempt: Preempted", cli("job", "status", "1").out)


def test_job_list_shows_the_number_of_a_submission(lab, cli):
    lab.start()
    assert [row[:2] for row in cli("job", "status").table] == [["NAME", "NUMBER"], ["sweep-1", "1"]]


def test_refused_requeue_names_the_index_that_is_stopping(lab, cli):
    lab.start(command="run_s=500 stop_s=50", instances=3, kill_grace="1m")
    lab.act(1, "cancel", indices="2")
    assert "submission 1_2 is being stopped" in cli("job", "requeue", "1_2").err
