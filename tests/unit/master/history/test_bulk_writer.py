"""Large batches of the history, stored by a real child process."""

import signal
import sys

import psutil
import pytest

from master.history import bulk_writer, rows, store
from master.history.bulk_writer import MIN_ROWS, Batch, BulkWriter
from mesos_py.base.history_file import HistoryFile, scalar
from mesos_py.v1 import history_pb2
from mesos_py.v1 import types_pb2 as pb

pytestmark = pytest.mark.long


def row(number):
    task = pb.Task(state=pb.TASK_FINISHED, launched_time=1, ended_time=2 + number)
    task.task_id.value = f"t{number}"
    return rows.of_record(history_pb2.Record(task=task), "a")


def children():
    found = psutil.Process().children()
    return [
        each for each in found if bulk_writer.__name__ in each.as_dict(["cmdline"], ())["cmdline"]
    ]


@pytest.fixture
async def save(tmp_path, monkeypatch):
    """Return a function that stores new rows, and counts all rows and this process's changes."""
    monkeypatch.setattr(bulk_writer, "TIMEOUT_S", None)
    monkeypatch.setattr(bulk_writer, "RETRY_BATCHES", 1)
    file, writer, numbers = HistoryFile(tmp_path, store.SCHEMA), BulkWriter(), iter(range(10**6))

    def write(db, count):
        before = db.total_changes
        added = [row(next(numbers)) for _ in range(count)]
        writer.save(db, file.path, Batch(added, store.Limits(1 << 40, 1e9), 1e6, 0))
        return "master" if db.total_changes > before else "child"

    async def save(count=MIN_ROWS):
        by = await file.write(lambda db: write(db, count))
        return by, await file.read(lambda db: scalar(db, "SELECT count(*) FROM launches"))

    yield save
    writer.close()
    await file.close()
    assert not children()


async def test_small_batch_starts_no_process(save):
    assert await save(MIN_ROWS - 1) == ("master", MIN_ROWS - 1)
    assert not children()


async def test_killed_child_loses_no_row_and_is_replaced_later(save):
    assert await save() == ("child", MIN_ROWS)
    (child,) = children()
    child.send_signal(signal.SIGKILL)
    found = [await save() for _ in range(3)]
    assert found == [("master", 2 * MIN_ROWS), ("master", 3 * MIN_ROWS), ("child", 4 * MIN_ROWS)]


@pytest.mark.parametrize(
    ("owner", "name", "value"),
    [
        pytest.param(sys, "executable", "/nonexistent", id="cannot-start"),
        pytest.param(bulk_writer, "VERSION", "0.0", id="upgraded"),
        pytest.param(bulk_writer, "TIMEOUT_S", 1e-6, id="too-slow"),
        pytest.param(bulk_writer, "_STORED", b"?", id="committed-but-unconfirmed"),
    ],
)
async def test_failing_child_leaves_each_row_stored_once(save, monkeypatch, owner, name, value):
    monkeypatch.setattr(owner, name, value)
    _, count = await save()
    assert count == MIN_ROWS
