"""How commands resolve names, against a simulated cluster."""

import re
from unittest.mock import Mock

import pytest

from frameworks.jobs.cli.submissions import targets
from frameworks.jobs.client import JobClient
from mesos_py.cli import instances, work
from mesos_py.cli.copying import endings, sweeps
from mesos_py.errors import Conflict, InvalidValue, NotFound
from mesos_py.model.task_states import TASK_FINISHED, TASK_RUNNING
from mesos_py.operator import OperatorClient
from mesos_py.v1.types_pb2 import Task
from tests.kit.job_world.submissions import SubmissionWorld
from tests.kit.job_world.world import service
from tests.unit.mesos_py.cli.conftest import make_master, master  # noqa: F401

pytestmark = pytest.mark.long


class Lab(SubmissionWorld):
    """A cluster whose commands run as Ann."""

    def __init__(self, client):
        super().__init__()
        self.client, self.principal = client, "ann"

    def start(self, name="sweep", command="run_s=9999", owner="ann", **fields):
        self.principal = owner
        self.submit(command, name=name, user=owner, cpus=0.1, **fields)
        self.principal = "ann"
        self.run_for(10)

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
        return [e for e in launched if task_id in (None, e.task_id.value)]

    def live(self, text, index=None):
        return title(instances.task_or_instance(self.client, text, None, index))

    def read(self, text):
        found = sweeps.find(self.client, text, None)
        return len(found.tasks) if isinstance(found, sweeps.Sweep) else title(found)

    def states(self, *numbers):
        self.run_for(20)
        return [self.get(each)["state"] for each in numbers]


def title(task):
    """Return JOB/INDEX for the task of a job."""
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
        monkeypatch.setattr(OperatorClient, "tasks", made.list_tasks)
        for call in ("kill_task", "signal_task"):
            monkeypatch.setattr(OperatorClient, call, Mock())
        yield made


def test_every_printed_name_selects_the_same_work(lab, cli):
    lab.start()
    names = ["1", "1_0", "sweep", "sweep-1", "sweep@ann"]
    for text in names:
        assert {lab.live(text), lab.read(text)} == {"sweep-1/0"}
    for text in (*names, lab.alive()[0].task_id):
        for command in ("status", "submissions", "history", "export", "endpoints"):
            assert cli("job", command, text).code == 0


def test_files_of_an_ended_task_are_final_only_if_no_attempt_follows(lab):
    def reason(text):
        found = instances.lookup(lab.client, text, live=False)
        return endings.why_not_ended(lab.client, found.works[0], lab.list_tasks()[0])

    lab.start(command="run_s=1 code=1", retries=1000)
    for text in ("1", "1_0", "sweep", "sweep-1"):
        assert reason(text) == "the run has not ended"
    lab.request("POST", "/submissions/1:cancel", {})
    lab.run_for(60)
    assert [reason(text) for text in ("1", "1_0", "sweep", "sweep-1")] == [""] * 4


def test_sweep_is_read_whole_but_needs_an_index_for_one_live_task(lab):
    lab.start(instances=3)
    for select in (lab.live, lab.read):
        assert (select("1_2"), select("2")) == ("sweep-1/2", "sweep-1/1")
        with pytest.raises(InvalidValue, match="1_0 to 1_2"):
            select("1_3")
    for text in ("1", "sweep", "sweep-1"):
        assert lab.read(text) == 3
        with pytest.raises(Conflict, match="1_0"):
            lab.live(text)


def test_kill_refuses_a_sweep_even_if_only_one_index_runs(lab, cli):
    lab.start(instances=3, parallel=1)
    assert "end all with `mesos-py job cancel 1`" in cli("kill", "sweep").err
    OperatorClient.kill_task.assert_not_called()
    assert cli("kill", "1_0").out == f"killing task {lab.alive()[0].task_id}\n"


def test_gang_member_is_chosen_by_task_id_or_index_option(lab):
    lab.start(instances=2, gang=True)
    with pytest.raises(Conflict, match="task ID"):
        lab.live("1")
    assert lab.live("1", 1) == "sweep-1/1"


def test_live_task_of_a_name_is_that_of_the_only_own_active_run(lab):
    lab.start()
    lab.start(command="run_s=1")
    lab.start(owner="bob")
    assert lab.live("sweep") == "sweep-1/0"


@pytest.mark.parametrize(
    "line",
    [
        *("kill grid", "exec grid true", "cp grid out", "logs grid", "forward grid 0:80"),
        *("job stop grid", "job delete grid", "job extend grid 1h", "job history grid"),
    ],
)
def test_command_for_one_run_refuses_a_shared_name_and_lists_the_numbers(lab, cli, line):
    lab.start("grid")
    lab.start("grid")
    ended = cli(*line.split())
    assert ended.code == 1
    assert "2 overlapping submissions: 1, 2; choose one" in ended.err
    assert lab.states(1, 2) == ["running", "running"]


def test_queue_controls_cover_every_run_of_a_shared_name(lab, cli):
    for _ in range(2):
        lab.start("grid", body={"hold": True})
    assert cli("job", "front", "grid").table[0][:2] == ["submission", "2"]
    assert cli("job", "release", "grid").code == 0
    assert lab.states(1, 2) == ["running", "running"]
    for command in ("status", "submissions"):
        rows = cli("job", command, "grid", "--json").json["submissions"]
        assert [each["number"] for each in rows] == [1, 2]
    assert cli("job", "cancel", "grid", "2").out.count("cancelled") == 2
    assert lab.states(1, 2) == ["cancelled", "cancelled"]


def test_wait_fails_if_any_overlapping_run_has_failed(lab, cli):
    lab.start("grid", "run_s=15 code=1")
    lab.start("grid", "run_s=1")
    assert lab.states(1, 2) == ["failed", "succeeded"]
    assert cli("job", "wait", "grid").code == 1


def test_wait_for_a_repeated_name_says_that_it_leaves_earlier_runs_out(lab, cli):
    lab.start("grid", "run_s=1 code=1")
    lab.start("grid", "run_s=1")
    ended = cli("job", "wait", "grid")
    assert ended.code == 0
    assert "'grid' means submission 2, and leaves out 1 earlier submission" in ended.err


def test_after_waits_for_every_run_of_a_name_but_not_for_all_to_fail(lab):
    lab.start("grid")
    lab.start("grid")
    assert [each.number for each in targets.dependencies(JobClient(), ["any:grid"])] == [1, 2]
    with pytest.raises(InvalidValue, match="submissions 1, 2; choose one"):
        targets.dependencies(JobClient(), ["failure:grid"])


@pytest.mark.parametrize("line", ["signal USR1 grid", "job signal grid USR1"])
def test_signal_reaches_all_running_tasks_and_reports_a_queued_run(lab, cli, line):
    lab.start("grid", instances=2)
    lab.start("grid", instances=2, gang=True)
    lab.start("grid", body={"hold": True})
    ended = cli(*line.split())
    signalled = {each.args[1] for each in OperatorClient.signal_task.call_args_list}
    assert (len(signalled), signalled) == (4, {each.task_id for each in lab.alive()})
    assert (ended.code, "is still queued" in ended.err) == (5, True)


def test_explain_covers_every_waiting_run_of_a_name(lab, cli, master):  # noqa: F811
    for number in (1, 2):
        lab.start("grid", body={"hold": True})
        entry = {"number": number, "name": "grid", "job": f"grid-{number}", "user": "ann"}
        master.queue.setdefault("entries", []).append(entry | {"state": "held"})
    assert re.findall(r"^(\d) \(grid\)", cli("explain", "grid").out, re.M) == ["1", "2"]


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
            lab.live(text)
    with pytest.raises(NotFound):
        lab.live("absent")


def test_ended_task_is_found_after_its_job_is_deleted(lab, cli):
    lab.start(command="run_s=1", instances=2)
    assert "name the whole job" in cli("job", "delete", "1_1").err
    assert cli("job", "delete", "sweep").code == 0
    lab.run_for(5)
    assert (lab.names(), lab.read("1_1")) == ([], "sweep-1/1")


def test_bare_name_of_another_users_run_is_refused_with_the_forms_that_work(lab, cli):
    lab.start(owner="bob")
    commands = [f"job {each}" for each in ("cancel", "delete", "stop", "hold", "requeue", "status")]
    for command in (*commands, "kill", "logs", "explain"):
        ended = cli(*command.split(), "sweep")
        assert (ended.code, "its number, a task ID or sweep@bob" in ended.err) == (1, True)
    assert lab.read("sweep@bob") == lab.live("sweep@bob") == lab.live("1") == "sweep-1/0"


def test_own_name_is_not_disturbed_by_another_users_job_of_that_name(lab, cli):
    lab.principal = "bob"
    lab.deploy(service("sweep"))
    lab.start()
    assert cli("kill", "sweep").out.startswith("killing task sweep-1.")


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
