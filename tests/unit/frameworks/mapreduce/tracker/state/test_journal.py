"""The tracker's journal: handover to successors and fencing of predecessors."""

from __future__ import annotations

from pathlib import Path

import pytest

from frameworks.mapreduce.tracker.state import journal as module
from frameworks.mapreduce.tracker.state.directory import StateDirectory
from frameworks.mapreduce.tracker.state.journal import Entry, Journal
from mesos_py.errors import AlreadyExists, Superseded


def entry(owner: str, number: int) -> Entry:
    return Entry(owner, b'{"n":%d}' % number)


def begun(place: StateDirectory, writer: str) -> tuple[Journal, list[Entry]]:
    journal, found = Journal.take_over(place, writer, pause=lambda _: None)
    journal.begin(found)
    return journal, found


def is_long(journal: Journal) -> bool:
    return journal.needs_compaction


@pytest.fixture
def place(tmp_path: Path) -> StateDirectory:
    return StateDirectory(str(tmp_path / "state"))


class Failing(StateDirectory):
    """A state directory whose `create` fails a set number of times, before or after writing the
    file.
    """

    def __init__(self, url: str) -> None:
        super().__init__(url)
        self.before = 0
        self.after = 0

    def create(self, name: str, data: bytes) -> None:
        if self.before:
            self.before -= 1
            raise OSError(28, "No space left on device")
        super().create(name, data)
        if self.after:
            self.after -= 1
            raise OSError(110, "Connection timed out")


def test_successor_tracker_reads_all_journal_entries_in_order(place):
    first, found = begun(place, "one")
    assert found == []
    first.append([entry("a", 1), entry("b", 2)])
    first.append([])
    first.append([entry("a", 3)])
    second, found = begun(place, "two")
    assert found == [entry("a", 1), entry("b", 2), entry("a", 3)]
    second.append([entry("c", 4)])
    assert begun(place, "three")[1] == [*found, entry("c", 4)]


def test_replaced_tracker_cannot_write_to_the_journal(place):
    first, _ = begun(place, "one")
    first.append([entry("a", 1)])
    assert not first.is_superseded()
    second, _ = begun(place, "two")
    assert first.is_superseded()
    with pytest.raises(Superseded) as refused:
        first.append([entry("a", 2)])
    assert (refused.value.epoch, refused.value.newer) == (1, 2)
    # It stays fenced after compaction removes its files.
    second.compact(lambda _: True)
    with pytest.raises(Superseded):
        first.append([entry("a", 2)])
    assert begun(place, "three")[1] == [entry("a", 1)]


def test_journal_append_by_a_fenced_tracker_is_rejected_and_not_recovered(place):
    first, _ = begun(place, "one")
    second, found = Journal.take_over(place, "two")
    with pytest.raises(Superseded):
        first.append([entry("a", 1)])
    second.begin(found)
    assert begun(place, "three")[1] == []


def test_later_of_two_concurrent_journal_takeovers_wins(place):
    first, _ = begun(place, "one")
    first.append([entry("a", 1)])
    second, found_by_second = Journal.take_over(place, "two")
    third, found_by_third = Journal.take_over(place, "three")
    assert found_by_second == found_by_third == [entry("a", 1)]
    with pytest.raises(Superseded):
        second.begin(found_by_second)
    third.begin(found_by_third)
    third.append([entry("a", 2)])
    assert begun(place, "four")[1] == [entry("a", 1), entry("a", 2)]


def test_crash_before_the_takeover_snapshot_loses_no_journal_entries(place):
    first, _ = begun(place, "one")
    first.append([entry("a", 1)])
    for dead in ("two", "three"):
        Journal.take_over(place, dead)
    assert begun(place, "four")[1] == [entry("a", 1)]


def test_empty_epoch_directory_from_a_crash_does_not_block_takeover(place, tmp_path):
    first, _ = begun(place, "one")
    first.append([entry("a", 1)])
    (tmp_path / "state" / "journal" / "000002").mkdir()
    third, found = begun(place, "three")
    assert (third.epoch, found) == (3, [entry("a", 1)])
    # If that tracker is still alive, it must claim a new epoch, which supersedes the lower one.
    with pytest.raises(AlreadyExists):
        place.create("journal/000002/00000000", b"")
    third.append([entry("a", 2)])


def test_torn_trailing_journal_files_are_ignored(place, tmp_path):
    first, _ = begun(place, "one")
    first.append([entry("a", 1)])
    first.append([entry("a", 2)])
    last = sorted((tmp_path / "state/journal/000001").iterdir())[-1]
    for size in (0, 1, 30, last.stat().st_size - 1):
        torn = last.read_bytes()[:size]
        (last.parent / f"{int(last.name) + 1:08}").write_bytes(torn)
    last.write_bytes(last.read_bytes()[:-3])
    assert begun(place, "two")[1] == [entry("a", 1)]


def test_failed_journal_write_is_retried_up_to_a_limit(tmp_path):
    place = Failing(str(tmp_path))
    journal, _ = begun(place, "one")
    place.before = len(module.PAUSES)
    journal.append([entry("a", 1)])
    place.before = len(module.PAUSES) + 1
    with pytest.raises(OSError, match="No space"):
        journal.append([entry("a", 2)])


def test_journal_write_that_succeeds_but_reports_an_error_is_not_duplicated(tmp_path):
    place = Failing(str(tmp_path))
    journal, _ = begun(place, "one")
    place.after = 1
    journal.append([entry("a", 1)])
    journal.append([entry("a", 2)])
    assert begun(place, "two")[1] == [entry("a", 1), entry("a", 2)]


def test_journal_compaction_keeps_the_selected_entries_in_one_file(place, tmp_path, monkeypatch):
    monkeypatch.setattr(module, "FILES", 5)
    journal, _ = begun(place, "one")
    for number in range(5):
        assert not is_long(journal)
        journal.append([entry("a" if number % 2 else "b", number)])
    assert is_long(journal)
    journal.compact(lambda owner: owner == "a")
    assert not is_long(journal)
    assert len(list((tmp_path / "state/journal/000001").iterdir())) == 1
    journal.append([entry("a", 9)])
    assert begun(place, "two")[1] == [entry("a", 1), entry("a", 3), entry("a", 9)]


def test_crash_during_journal_compaction_loses_no_entries(place, tmp_path):
    journal, _ = begun(place, "one")
    journal.append([entry("a", 1)])
    before = {one.name: one.read_bytes() for one in (tmp_path / "state/journal/000001").iterdir()}
    journal.compact(lambda _: True)
    journal.append([entry("a", 2)])
    # Both the snapshot and the files that it replaces exist.
    for name, data in before.items():
        (tmp_path / "state/journal/000001" / name).write_bytes(data)
    assert begun(place, "two")[1] == [entry("a", 1), entry("a", 2)]


def test_journal_takeover_leaves_only_one_file_of_the_previous_epoch(place, tmp_path):
    first, _ = begun(place, "one")
    for number in range(10):
        first.append([entry("a", number)])
    begun(place, "two")
    assert len(list((tmp_path / "state/journal/000001").iterdir())) == 1


def test_journal_takeover_and_fencing_work_on_an_fsspec_store():
    place = StateDirectory("memory://journal-test")
    first, _ = begun(place, "one")
    first.append([entry("a", 1)])
    assert begun(place, "two")[1] == [entry("a", 1)]
    with pytest.raises(Superseded):
        first.append([entry("a", 2)])
    with pytest.raises(AlreadyExists):
        place.create("journal/000002/00000001", b"")
    place.remove_tree("journal")
