"""The agent's durable task history."""

import errno
import shutil
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from agent.checkpoint import copies
from agent.checkpoint.history import migrate
from agent.checkpoint.history import store as history
from mesos_py.base import history_file
from mesos_py.errors import Unavailable
from mesos_py.v1.history_pb2 import AgentQuery, Launch, OutsideUse, Record, TaskDetails
from mesos_py.v1.types_pb2 import Task

pytestmark = pytest.mark.long

DETAILS = TaskDetails(command={"words": ["true"]})
DETAILED = Record(task=Task(task_id={"value": "t"}, launched_time=7, ended_time=8), details=DETAILS)
LAUNCH = Launch(task_id="t", launched_time=7)
FORMAT_1 = Path(__file__).parents[3] / "fixtures/agent-history-format-1.sqlite"


@asynccontextmanager
async def opened(directory, count=0, max_bytes=1 << 20, recovered=False):
    made = history.AgentHistory(directory, max_bytes)
    made.start(recovered=recovered)
    for number in range(1, count + 1):
        made.add(Record(task=Task(name="x" * 200, ended_time=number)))
    try:
        yield made
    finally:
        await made.close()


def ends(page):
    return [each.task.ended_time for each in page.records]


async def test_cursor_continues_after_a_restart(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "PAGE_RECORDS", 2)
    async with opened(tmp_path, 3) as log:
        first = await log.read(AgentQuery())
    async with opened(tmp_path, recovered=True) as log:
        second = await log.read(AgentQuery(after=first.next))
    assert (ends(first), first.more, ends(second), second.more) == ([1, 2], True, [3], False)
    assert first.lost_until == second.lost_until == 0


async def test_pruning_is_reported_only_to_cursors_before_it(tmp_path):
    async with opened(tmp_path, 500, max_bytes=64 * 1024) as log:
        page = await log.read(AgentQuery())
        assert page.lost_until == ends(page)[0] - 1 > 0
        assert not (await log.read(AgentQuery(after=page.next))).lost_until


async def test_corrupt_file_restarts_cursors_and_reports_the_loss(tmp_path):
    async with opened(tmp_path, 1) as log:
        cursor = (await log.read(AgentQuery())).next
    (tmp_path / "history.sqlite").write_bytes(b"garbage" * 1000)
    async with opened(tmp_path, 2) as log:
        page = await log.read(AgentQuery(after=cursor))
    assert (ends(page), page.lost_until > 0) == ([1, 2], True)


async def test_full_disk_fails_reads_and_later_reports_dropped_records(tmp_path, monkeypatch):
    monkeypatch.setattr(history, "MAX_PENDING", 1)
    monkeypatch.setattr(history_file, "RESERVED_BYTES", 1 << 70)
    async with opened(tmp_path, 2) as log:
        with pytest.raises(Unavailable):
            await log.read(AgentQuery())
        monkeypatch.undo()
        page = await log.read(AgentQuery())
    assert (ends(page), page.lost_until) == ([1], 2)


async def test_details_are_found_by_launch_and_not_copied_to_masters(tmp_path):
    async with opened(tmp_path) as log:
        log.add(DETAILED)
        assert await log.details(LAUNCH) == DETAILS
        assert (await log.read(AgentQuery())).records == [Record(task=DETAILED.task)]
        assert await log.details(LAUNCH) == DETAILS
        assert await log.details(Launch(task_id="t", launched_time=6)) is None
        assert await log.details(Launch(task_id="t", framework_id="f", launched_time=7)) is None


async def test_history_of_format_1_is_backed_up_and_migrated(tmp_path):
    shutil.copy(FORMAT_1, tmp_path / "history.sqlite")
    async with opened(tmp_path) as log:
        log.add(DETAILED)
        assert ends(await log.read(AgentQuery())) == [1, 2, 3, 8]
        assert await log.details(LAUNCH) == DETAILS
    assert dump(tmp_path / migrate.BACKUP) == dump(shutil.copy(FORMAT_1, tmp_path / "original"))


async def test_outside_use_replaces_its_earlier_version_and_is_copied_again(tmp_path):
    def use(user, ended_s):
        return OutsideUse(user=user, began_time=7, ended_time=ended_s)

    async with opened(tmp_path) as log:
        for record in (DETAILED, Record(outside=use("ann", 8)), Record(outside=use("bob", 8))):
            log.add(record)
        cursor = (await log.read(AgentQuery())).next
        log.add(Record(outside=use("ann", 9)))
        page = await log.read(AgentQuery(after=cursor))
        assert [each.outside for each in page.records] == [use("ann", 9)]
    async with opened(tmp_path) as log:
        assert len((await log.read(AgentQuery())).records) == 3
        assert await log.latest_outside_use() == {"ann": use("ann", 9), "bob": use("bob", 8)}


def dump(path):
    with copies.opened(Path(path)) as db:
        return db.execute("PRAGMA user_version").fetchone(), list(db.iterdump())


async def test_history_is_not_converted_until_its_backup_can_be_written(tmp_path, monkeypatch):
    def fail(fd):
        raise OSError(errno.ENOSPC, "No space left on device")

    before = dump(shutil.copy(FORMAT_1, tmp_path / "history.sqlite"))
    monkeypatch.setattr(copies.os, "fsync", fail)
    async with opened(tmp_path) as log:
        log.add(DETAILED)
        assert ends(await log.read(AgentQuery())) == [1, 2, 3]
        assert dump(tmp_path / "history.sqlite") == before
        monkeypatch.undo()
        assert ends(await log.read(AgentQuery())) == [1, 2, 3, 8]
