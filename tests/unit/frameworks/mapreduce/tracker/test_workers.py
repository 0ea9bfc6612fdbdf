"""Worker launches: the executor definition stays the same for a worker's lifetime."""

from __future__ import annotations

import msgspec
import pytest

from frameworks.mapreduce.core.state.effects import Launch, Start
from frameworks.mapreduce.model.work import Work
from frameworks.mapreduce.tracker.options import TrackerOptions
from frameworks.mapreduce.tracker.state.store import Store, TrackerRecord, WorkerConfig
from frameworks.mapreduce.tracker.workers import Workers, epoch_of, prefix, worker_config
from mesos_py import Resources
from mesos_py.errors import InvalidValue

OWN = WorkerConfig(("python3", "-m", "w"), {"A": "new"}, 0.1, 64.0)
OLD = WorkerConfig(("python2", "-m", "w"), {"A": "old"}, 0.2, 32.0, "somebody")


WORK = Work(attempt="attempt_1_0001_m_000000_0", job_url="file:///j/job.json", mem_mb=100)
START = Start(WORK.attempt, WORK, Resources.of(cpus=1, mem=100))


@pytest.fixture
def store(tmp_path) -> Store:
    made = Store(str(tmp_path))
    made.add_tracker(TrackerRecord(3, "writer", "host", 0.0, OLD))
    return made


@pytest.fixture
def workers(store) -> Workers:
    return Workers(OWN, 7, store)


def launch(workers, worker_id, offered="cpus:4;mem:1000", starts_worker=True):
    made = Launch(
        ("o1",), "a1", worker_id, (START,), 5.0, Resources.parse_reserved(offered), starts_worker
    )
    [task] = workers.tasks(made)
    return task


def test_worker_on_reserved_resources_keeps_its_executor_info_after_tracker_failover(
    workers, store
):
    first = launch(workers, "worker-7-1", "cpus(edge):0.5;cpus:0.6;mem(edge):164")
    own = Resources.from_proto("executor", first.executor.resources)
    assert own == Resources.parse_reserved("cpus(edge):0.1;mem(edge):64")
    taken = Resources.from_proto("task", first.resources)
    assert taken == Resources.parse_reserved("cpus(edge):0.4;cpus:0.6;mem(edge):100")
    successor = Workers(OWN, 8, store)
    assert launch(successor, "worker-7-1").executor == first.executor
    successor.keep_only({"worker-7-1"})
    assert store.worker_resources() == {"worker-7-1": own}
    successor.keep_only(())
    assert store.worker_resources() == {}


def test_attempt_launch_becomes_a_task_with_the_workers_executor_info(workers):
    work, start = WORK, START
    task = launch(workers, "worker-7-1")
    assert task.task_id.value == work.attempt
    assert task.agent_id.value == "a1"
    assert msgspec.json.decode(task.data, type=Work) == work
    assert Resources.from_proto("task", task.resources) == start.resources
    executor = task.executor
    assert executor.executor_id.value == "worker-7-1"
    assert list(executor.command.arguments) == ["python3", "-m", "w"]
    assert executor.command.environment.variables[0].value == "new"
    assert Resources.from_proto("executor", executor.resources) == Resources.of(cpus=0.1, mem=64)


def test_previous_trackers_worker_keeps_its_original_command(workers):
    executor = launch(workers, "worker-3-12").executor
    assert executor.command.value == "python2"
    assert executor.command.user == "somebody"
    # There is no record of this tracker any more.
    assert launch(workers, "worker-2-1").executor.command.value == "python3"
    assert launch(workers, "strange").executor.command.value == "python3"


def test_worker_id_encodes_the_tracker_epoch():
    assert epoch_of(f"{prefix(12)}-3") == 12
    assert epoch_of("worker-1") is None


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("master", ""),
        ("state", ""),
        ("idle_s", -1.0),
        ("cleanup_s", float("nan")),
        ("failover_s", float("inf")),
        ("worker_python", "bin/python"),
    ],
)
def test_invalid_tracker_option_is_named_in_the_error(field, value):
    with pytest.raises(InvalidValue, match=field):
        TrackerOptions(**{"master": "m:1", "state": "/s", field: value})


def test_worker_config_runs_the_worker_module_with_pythonpath_set():
    start = worker_config(TrackerOptions(master="m:1", state="/s", worker_python="python3"))
    assert start.command == ("python3", "-P", "-m", "frameworks.mapreduce.worker")
    assert "PYTHONPATH" in start.env


def test_attempt_is_preemptible(workers):
    task = launch(workers, "worker-7-1")
    assert (task.HasField("revocation_cost"), task.revocation_cost) == (True, 0)
