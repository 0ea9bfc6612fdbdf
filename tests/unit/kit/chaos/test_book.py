"""The workload's remaining work, according to its ledger."""

from __future__ import annotations

from tests.kit.chaos.book import WorkloadState, works
from tests.kit.chaos.ledger import Entry, LedgerFile, read


def launch(work: str, number: int = 1, at: float = 1.0) -> Entry:
    return {"at": at, "kind": "launch", "work": work, "task": f"{work}.{number}", "agent": "A1"}


def update(task_id: str, state: str, at: float = 2.0) -> Entry:
    return {"at": at, "kind": "update", "task": task_id, "state": state}


def test_chaos_work_item_is_done_when_an_attempt_has_finished():
    book = WorkloadState(works(1, 1))
    assert book.next_work() == ("long0", "long0.1")
    book.enter([launch("long0"), launch("short0"), update("short0.1", "FINISHED")])
    assert (book.done, book.wants_offers, book.finished) == ({"short0"}, False, False)
    book.enter([update("long0.1", "FINISHED")])
    assert book.finished


def test_chaos_workload_retries_a_lost_attempt_with_a_new_id():
    book = WorkloadState(works(1, 0))
    book.enter([launch("short0"), update("short0.1", "LOST")])
    assert book.next_work() == ("short0", "short0.2")
    book.enter([launch("short0", 2)])
    # A late update for the first attempt changes nothing.
    book.enter([update("short0.1", "LOST")])
    assert not book.wants_offers


def test_chaos_workload_waits_for_an_unreachable_attempt_without_relaunching():
    book = WorkloadState(works(1, 0))
    book.enter([launch("short0"), update("short0.1", "UNREACHABLE")])
    assert not book.wants_offers
    assert not book.finished


def test_chaos_workload_lists_attempts_without_a_recent_update():
    book = WorkloadState(works(2, 0))
    book.enter([launch("short0"), launch("short1"), update("short1.1", "RUNNING", at=5.0)])
    assert book.stale_attempts(3.0) == [("short0.1", "A1")]


def test_stopping_chaos_workload_retries_started_work_but_starts_no_more():
    book = WorkloadState(works(3, 0))
    book.enter([launch("short0"), launch("short1"), update("short1.1", "GONE")])
    book.enter([{"at": 3.0, "kind": "enough"}])
    assert book.next_work() == ("short1", "short1.2")
    book.enter([launch("short1", 2)])
    assert not book.wants_offers


def test_torn_last_line_of_the_chaos_ledger_is_ignored(tmp_path):
    path = tmp_path / "ledger"
    first = LedgerFile(path)
    first.write([{"at": 1.0, "kind": "done"}])
    first.close()
    with path.open("a") as torn:
        torn.write('{"at": 2.0, "ki')
    assert read(path) == [{"at": 1.0, "kind": "done"}]
    second = LedgerFile(path)
    second.write([{"at": 3.0, "kind": "enough"}])
    second.close()
    assert [entry["kind"] for entry in read(path)] == ["done", "enough"]
