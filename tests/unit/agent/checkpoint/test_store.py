"""The checkpoint file: atomic writes, corrupt records and foreign files."""

import sqlite3

import pytest

from agent.checkpoint import store
from agent.checkpoint.store import Checkpoint, CheckpointUnwritable, delete_checkpoint
from agent.core.recovery import Record
from agent.core.state.journal import Change, Kind
from mesos_py.errors import InvalidValue

TASK, UPDATE = Kind.TASK, Kind.UPDATE


@pytest.fixture
def checkpoint(tmp_path):
    made = Checkpoint(tmp_path)
    yield made
    made.close()


def again(checkpoint: Checkpoint) -> list[Record]:
    """Return the records that the next run would read, without closing this checkpoint."""
    other = Checkpoint(checkpoint.path.parent)
    try:
        return other.read()
    finally:
        other.close()


def damage(checkpoint: Checkpoint, statement: str) -> None:
    with sqlite3.connect(checkpoint.path) as db:
        db.execute(statement)
    db.close()


def test_checkpoint_records_are_read_by_the_next_agent_run(checkpoint):
    checkpoint.write([Change(TASK, ("f", "t", "c"), b"one"), Change(UPDATE, ("f", "t", "0"), b"")])
    assert again(checkpoint) == [
        Record(TASK, ("f", "t", "c"), b"one"),
        Record(UPDATE, ("f", "t", "0"), b""),
    ]


def test_later_changes_replace_and_delete_checkpoint_records(checkpoint):
    checkpoint.write([Change(TASK, ("a",), b"1"), Change(TASK, ("b",), b"1")])
    checkpoint.write([Change(TASK, ("a",), b"2"), Change(TASK, ("b",), None)])
    assert again(checkpoint) == [Record(TASK, ("a",), b"2")]


def test_deleting_a_missing_checkpoint_record_is_a_no_op(checkpoint):
    checkpoint.write([Change(TASK, ("a",), None)])
    assert again(checkpoint) == []


def test_corrupt_checkpoint_record_is_flagged_and_other_records_stay_readable(checkpoint):
    checkpoint.write([Change(TASK, ("a",), b"1"), Change(TASK, ("b",), b"2")])
    damage(checkpoint, "UPDATE records SET data = x'00' WHERE key = 'a'")
    assert again(checkpoint) == [Record(TASK, ("a",), None), Record(TASK, ("b",), b"2")]


def test_checkpoint_record_with_non_blob_data_is_flagged_as_corrupt(checkpoint):
    checkpoint.write([Change(TASK, ("a",), b"1")])
    damage(checkpoint, "UPDATE records SET data = 17")
    assert again(checkpoint) == [Record(TASK, ("a",), None)]


def test_checkpoint_records_of_an_unknown_kind_are_skipped(checkpoint):
    damage(checkpoint, "INSERT INTO records VALUES ('novelty', 'x', 0, x'00')")
    assert again(checkpoint) == []


def test_failed_checkpoint_write_is_rolled_back_completely(checkpoint):
    checkpoint.write([Change(TASK, ("a",), b"1")])
    # A full disk, as SQLite sees it.
    checkpoint._db.execute("PRAGMA max_page_count = 1")
    with pytest.raises(CheckpointUnwritable, match="full"):
        checkpoint.write([Change(TASK, ("a",), None), Change(TASK, ("b",), b"x" * 100_000)])
    assert again(checkpoint) == [Record(TASK, ("a",), b"1")]
    checkpoint._db.execute("PRAGMA max_page_count = 100000")
    checkpoint.write([Change(TASK, ("b",), b"2")])
    assert len(again(checkpoint)) == 2


def test_wal_is_checkpointed_into_the_database_file(checkpoint, monkeypatch):
    monkeypatch.setattr(store, "_WAL_CHECKPOINT_EVERY", 3)
    for number in range(3):
        checkpoint.write([Change(TASK, (str(number),), b"x" * 10_000)])
    checkpoint._wal_thread.join()
    assert checkpoint.path.stat().st_size > 30_000
    assert len(again(checkpoint)) == 3


def test_large_transaction_brings_the_wal_checkpoint_forward(checkpoint, monkeypatch):
    monkeypatch.setattr(store, "_WAL_CHECKPOINT_EVERY", 3)
    checkpoint.write([Change(TASK, (str(number),), b"x" * 500) for number in range(100)])
    checkpoint._wal_thread.join()
    assert checkpoint.path.stat().st_size > 50_000


def test_wal_size_stays_bounded_when_background_checkpoints_are_partial(checkpoint, monkeypatch):
    """Use an open reader to stop each WAL checkpoint early, as concurrent writes would."""
    monkeypatch.setattr(store, "_WAL_CHECKPOINT_EVERY", 5)
    wal = checkpoint.path.with_name(f"{store.NAME}-wal")
    sizes = []
    for _ in range(20):
        reader = sqlite3.connect(checkpoint.path, isolation_level=None)
        reader.execute("BEGIN")
        reader.execute("SELECT count(*) FROM records").fetchone()
        checkpoint.write([Change(TASK, ("a",), b"x" * 1000)])
        while checkpoint._wal_thread is None:
            checkpoint.write([Change(TASK, ("a",), b"x" * 1000)])
        checkpoint._wal_thread.join()
        reader.close()
        checkpoint.write([Change(TASK, ("a",), b"x" * 1000)])
        sizes.append(wal.stat().st_size)
    assert sizes[-1] == sizes[2]


def test_checkpoint_file_is_accessible_only_to_its_owner(checkpoint):
    assert checkpoint.path.stat().st_mode & 0o077 == 0


def test_foreign_sqlite_database_is_rejected_as_a_checkpoint(tmp_path):
    with sqlite3.connect(tmp_path / store.NAME) as db:
        db.execute("CREATE TABLE records (x)")
    db.close()
    with pytest.raises(InvalidValue, match="is not a checkpoint"):
        Checkpoint(tmp_path)


def test_newer_checkpoint_format_is_rejected_naming_the_version(checkpoint):
    damage(checkpoint, "PRAGMA user_version = 99")
    with pytest.raises(InvalidValue, match="format 99, but this release supports up to 4"):
        Checkpoint(checkpoint.path.parent)


@pytest.mark.parametrize("text", [b"rubbish " * 1000, b"SQLite format 3\0" + b"\xff" * 5000])
def test_garbage_checkpoint_file_is_rejected_with_a_recover_hint(tmp_path, text):
    (tmp_path / store.NAME).write_bytes(text)
    with pytest.raises(InvalidValue, match="--recover"):
        Checkpoint(tmp_path).read()


def test_delete_checkpoint_removes_all_files_and_is_idempotent(tmp_path):
    made = Checkpoint(tmp_path)
    made.write([Change(TASK, ("a",), b"1")])
    made.close()
    delete_checkpoint(tmp_path)
    delete_checkpoint(tmp_path)
    assert list(tmp_path.iterdir()) == []


def test_clean_shutdown_keeps_only_reservation_and_volume_records(tmp_path):
    made = Checkpoint(tmp_path)
    kept = Change(Kind.RESERVED, ("reserved",), b"cpus")
    volumes = Change(Kind.VOLUMES, ("volumes",), b"3")
    made.write([Change(Kind.AGENT, ("agent",), b"A1"), kept, volumes, Change(TASK, ("a",), b"1")])
    made.end()
    then = Checkpoint(tmp_path)
    assert then.read() == [Record(*kept), Record(*volumes)]
    then.close()


@pytest.mark.parametrize("kept", [[], [Change(Kind.RESERVED, ("reserved",), b"")]])
def test_clean_shutdown_without_reservations_deletes_the_checkpoint(tmp_path, kept):
    made = Checkpoint(tmp_path)
    made.write([Change(Kind.AGENT, ("agent",), b"A1"), *kept])
    made.end()
    assert list(tmp_path.iterdir()) == []


def test_failed_shutdown_checkpoint_write_raises_and_keeps_all_records(tmp_path):
    made = Checkpoint(tmp_path)
    made.write([Change(Kind.RESERVED, ("reserved",), b"cpus"), Change(TASK, ("a",), b"1")])
    made._db.execute("PRAGMA query_only = ON")
    with pytest.raises(CheckpointUnwritable, match="readonly"):
        made.end()
    then = Checkpoint(tmp_path)
    assert len(then.read()) == 2
    then.close()


@pytest.mark.parametrize("kind", [Kind.RESERVED, Kind.OPERATION, Kind.VOLUMES])
def test_reservation_operation_and_volume_writes_are_fsynced(checkpoint, kind):
    messages: list[str] = []
    checkpoint._db.set_trace_callback(messages.append)
    checkpoint.write([Change(TASK, ("a",), b"1"), Change(kind, ("b",), b"2")])
    assert [messages[0], messages[-2], messages[-1]] == [
        "PRAGMA synchronous = FULL",
        "COMMIT",
        "PRAGMA synchronous = NORMAL",
    ]
    messages.clear()
    checkpoint.write([Change(TASK, ("a",), b"2")])
    assert not any("PRAGMA" in statement for statement in messages)


def test_new_checkpoint_has_the_current_format_whatever_it_stores(checkpoint):
    assert checkpoint._db.execute("PRAGMA user_version").fetchone() == (4,)
    checkpoint.write([Change(Kind.RESERVED, ("b",), b"2"), Change(Kind.VOLUMES, ("c",), b"3")])
    assert checkpoint._db.execute("PRAGMA user_version").fetchone() == (4,)


def test_checkpoint_that_has_not_been_migrated_is_rejected(checkpoint):
    damage(checkpoint, "PRAGMA user_version = 3")
    with pytest.raises(InvalidValue, match="has format 3; start the agent to migrate it"):
        Checkpoint(checkpoint.path.parent)


def test_deleting_an_operation_record_is_not_fsynced(checkpoint):
    messages: list[str] = []
    checkpoint._db.set_trace_callback(messages.append)
    checkpoint.write([Change(Kind.OPERATION, ("b",), None)])
    assert not any("PRAGMA" in statement for statement in messages)


def test_sqlite_synchronous_mode_is_reset_after_a_failed_durable_write(checkpoint):
    checkpoint._db.execute("PRAGMA max_page_count = 1")
    with pytest.raises(CheckpointUnwritable, match="full"):
        checkpoint.write([Change(Kind.RESERVED, ("b",), b"x" * 100_000)])
    assert checkpoint._db.execute("PRAGMA synchronous").fetchone() == (1,)
