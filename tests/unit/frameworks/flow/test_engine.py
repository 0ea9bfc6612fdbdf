"""The queue's database: restarts, limits and failures."""

import json
import sqlite3
from contextlib import ExitStack, closing
from pathlib import Path

import pytest

from frameworks.flow.core.jobs import parse_job
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.service import engine as engine_module
from frameworks.flow.service.engine import Engine
from frameworks.flow.service.store import FILE, Store, StoreFailed
from frameworks.flow.solvers.race import SolverFailed
from mesos_py import TASK_FAILED, TASK_LOST, TaskStatus
from mesos_py.errors import NotFound, Unavailable
from mesos_py.formats import UnsupportedFormat
from mesos_py.v1.scheduler_pb2 import Event
from tests.kit.flow.cell import Cell


class Service:
    """An engine on a simulated cell. `restart` discards its memory, as SIGKILL does."""

    def __init__(self, directory, stack):
        self.directory, self._stack = directory, stack
        self.cell = Cell(Quincy(), a="cpus:2")
        self.failure = None
        self.restart()

    def restart(self):
        self.store = self._stack.enter_context(closing(Store(self.directory)))
        self.engine = Engine(Cell(Quincy()).queue.planner, self.store, self)
        self.cell.queue = self.engine.queue

    def __call__(self, network, key):
        if self.failure is not None:
            raise self.failure
        return self.cell.solve(network, key)

    def submit(self, name, **fields):
        document = {"name": name, "command": "true", **fields}
        return self.engine.submit(parse_job(document), json.dumps(document))["job"]

    def run(self, rounds=4):
        for _ in range(rounds):
            self.cell.deliver(self.engine._now())
            kills = self.engine.apply([])
            transactions, more = self.engine.schedule(self.cell.view())
            self.engine.queue._kills += kills + more
            self.cell.apply(transactions)

    def tasks(self, job_id):
        return self.engine.describe(job_id, True)["tasks"]


@pytest.fixture
def service(tmp_path):
    with ExitStack() as stack:
        yield Service(tmp_path, stack)


def test_flow_queue_restart_preserves_task_states_and_explanations(service):
    job = service.submit("my job!", instances=4, priority=2)
    service.run()
    service.cell.end(f"{job}.0", TASK_FAILED).exit_status.exit_code = 3
    service.run()
    before, framework_id = service.tasks(job), service.store.framework_id()
    reason = service.engine.explain(f"{job}.1")["reasons"][0]
    assert [each["state"] for each in before] == ["failed", "running", "running", "waiting"]
    service.restart()
    service.run()
    assert (job, service.tasks(job), service.store.framework_id()) == (
        "my_job_-1",
        before,
        framework_id,
    )
    assert service.engine.explain(f"{job}.1")["reasons"][0] == reason
    assert service.engine.explain(job)["task"] == f"{job}.3"
    assert [(each.name, each.count) for each in service.engine.needs()] == [
        ("running", 2),
        ("my job!", 1),
    ]


def test_launch_stored_but_not_sent_before_a_restart_is_retried(service):
    job = service.submit("j")
    assert service.engine.schedule(service.cell.view())[0]
    service.restart()
    assert service.engine.launched() == [("j-1.0", "a")]
    lost = TaskStatus(state=TASK_LOST, reason=TaskStatus.REASON_RECONCILIATION, not_on_agent=True)
    lost.task_id.value = "j-1.0"
    service.engine.apply([Event(type=Event.UPDATE, update=Event.Update(status=lost))])
    service.run()
    assert [(each["task_id"], each["state"]) for each in service.tasks(job)] == [
        ("j-1.0-r1", "running")
    ]


def test_flow_queue_sends_unsent_kills_and_preemptions_after_a_restart(service):
    low, doomed = service.submit("low", restartable=True), service.submit("doomed", instances=2)
    service.cell.add("b", "cpus:1")
    service.run()
    service.submit("urgent", priority=1)
    assert [task_id for task_id, _ in service.engine.schedule(service.cell.view())[1]] == [
        "low-1.0"
    ]
    service.engine.kill(doomed)
    service.restart()
    service.run()
    assert set(service.cell.running) == {"low-1.0-r1", "urgent-3.0"}
    assert [service.engine.describe(each, False)["state"] for each in (low, doomed)] == [
        "running",
        "killed",
    ]


@pytest.mark.parametrize("failure", [SolverFailed("late"), ZeroDivisionError("late")])
def test_failed_solver_round_loses_no_job(service, failure):
    service.kernel, service.wins = "off", {}
    service.submit("j", instances=2)
    service.failure = failure
    service.run()
    assert "late" in service.engine.status()["error"]
    service.failure = None
    service.run()
    assert (len(service.cell.running), service.engine.status()["error"]) == (2, "")


def test_solver_round_after_a_failure_excludes_running_tasks_from_the_flow_network(service):
    service.submit("low", restartable=True)
    service.run()
    service.submit("j")
    service.failure = SolverFailed("late")
    service.run(1)
    service.failure = None
    service.run(1)
    assert service.cell.networks[-1].home.tolist() == [0]


def test_old_jobs_are_forgotten_and_their_ids_are_not_reused(service, monkeypatch):
    monkeypatch.setattr(engine_module, "MAX_FINISHED_JOBS", 2)
    for _ in range(5):
        service.engine.kill(service.submit("j"))
        service.run(1)
    service.restart()
    assert list(service.engine.queue.jobs) == ["j-4", "j-5"]
    assert service.submit("j") == "j-6"
    for name in ("j-1", "j-1.0", "j-6.1"):
        with pytest.raises(NotFound):
            service.engine.explain(name)


def test_a_job_that_cannot_be_stored_or_queued_is_not_accepted(service, monkeypatch):
    monkeypatch.setattr(engine_module, "MAX_TASKS", 3)
    with pytest.raises(Unavailable, match="the limit is 3"):
        service.submit("j", instances=4)
    service.store._db.execute("PRAGMA query_only = ON")
    with pytest.raises(StoreFailed, match="readonly"):
        service.submit("j")
    assert not service.engine.queue.jobs


def test_flow_queue_database_of_format_1_restores_its_jobs_and_tasks(tmp_path):
    with closing(sqlite3.connect(tmp_path / FILE)) as db:
        db.executescript(Path(__file__).with_name("queue_format_1.sql").read_text())
    with ExitStack() as stack:
        service = Service(tmp_path, stack)
        assert service.store.framework_id() == "flow-0123456789abcdef"
        found = [(t["task_id"], t["state"], t["exit_code"]) for t in service.tasks("scan-1")]
        assert found == [
            ("scan-1.0", "finished", 0),
            ("scan-1.1-r1", "running", None),
            ("scan-1.2", "waiting", None),
        ]
        assert service.engine.describe("gone-2", False)["state"] == "killed"


def test_newer_and_corrupt_flow_queue_databases_are_left_unchanged(tmp_path):
    with closing(sqlite3.connect(tmp_path / FILE)) as db:
        db.execute("PRAGMA user_version = 2")
    for error in (UnsupportedFormat, StoreFailed):
        content = (tmp_path / FILE).read_bytes()
        with pytest.raises(error, match=FILE):
            Store(tmp_path)
        assert (tmp_path / FILE).read_bytes() == content
        (tmp_path / FILE).write_text("not a database" * 100)


def test_restored_task_keeps_its_priority_if_its_agent_reregisters_late(service):
    service.cell.add("b", "cpus:1")
    service.submit("high", priority=5, restartable=True, instances=3)
    service.run()
    late = service.cell.agents.pop("b")
    service.restart()
    service.submit("low")
    service.run()
    service.cell.agents["b"] = late
    service.run()
    assert set(service.cell.running) == {"high-1.0", "high-1.1", "high-1.2"}
