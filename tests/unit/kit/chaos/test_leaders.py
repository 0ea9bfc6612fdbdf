"""Detection of two masters leading at the same time, however their terms ended."""

from __future__ import annotations

import math

import pytest

from tests.kit.chaos.leaders import Term, Write, epochs_obeyed, findings, terms

LOG = """\
2026-01-01T00:00:00.000Z INFO master.leadership leading id=a epoch=1 monotonic_s=10.5
2026-01-01T00:00:01.000Z INFO master.api agent registered agent=A1 epoch=9
2026-01-01T00:00:02.000Z INFO master.leadership not leading any more id=a epoch=1 monotonic_s=12.0
2026-01-01T00:00:03.000Z INFO master.leadership leading id=b epoch=3 monotonic_s=15.0
2026-01-01T00:00:09.000Z INFO master.leadership leading id=c epoch=5 monotonic_s=20.0
"""
ONE, TWO = Term("m1", 1, 10.0, 20.0), Term("m2", 2, 19.0, 30.0)


def write(number: int, master: str, sent_s: float, accepted: bool | None = True) -> Write:
    return Write(number, master, sent_s, sent_s + 0.1, accepted)


def test_leader_terms_are_parsed_from_the_log_even_if_the_master_was_killed():
    assert terms("m", LOG) == [
        Term("m", 1, 10.5, 12.0),
        Term("m", 3, 15.0, 20.0),
        Term("m", 5, 20.0, math.inf),
    ]


def test_chaos_checker_accepts_consecutive_leader_terms():
    writes = [write(1, "m1", 11.0), write(2, "m2", 15.0, False), write(3, "m2", 21.0)]
    assert findings([ONE, TWO], writes, 3, {"a": [1, 1, 2]}) == []


def test_chaos_checker_reports_a_write_accepted_by_an_old_leader_after_a_newer_one():
    writes = [write(1, "m2", 19.1), write(2, "m1", 19.5), write(3, "m2", 21.0)]
    [found] = findings([ONE, TWO], writes, 3, {})
    assert found.startswith("two masters led: epoch 1 took Write(number=2")


def test_chaos_checker_reports_an_unpersisted_decision_of_an_old_leader():
    writes = [write(1, "m2", 19.1), Write(None, "m1", 19.5, 19.6, True)]
    [found] = findings([ONE, TWO], writes, 1, {})
    assert found.startswith("two masters led: epoch 1 took Write(number=None")


def test_chaos_checker_accepts_concurrent_writes_to_two_leaders_in_either_order():
    writes = [write(1, "m2", 19.1), write(2, "m1", 19.15), write(3, "m2", 21.0)]
    assert findings([ONE, TWO], writes, 3, {}) == []


def test_chaos_checker_reports_a_write_accepted_by_a_non_leader():
    [found] = findings([ONE], [write(1, "m1", 5.0)], None, {})
    assert found.startswith("m1 did not lead, and took a write")


@pytest.mark.parametrize("stored", [None, 1])
def test_chaos_checker_reports_an_accepted_write_missing_from_the_store(stored):
    writes = [write(1, "m1", 11.0), write(2, "m1", 12.0)]
    [found] = findings([ONE], writes, stored, {})
    assert found.startswith(f"{stored} is stored, and 2 was taken last")


def test_chaos_checker_accepts_an_unanswered_write_whether_stored_or_not():
    writes = [write(1, "m1", 11.0), write(2, "m1", 12.0, None)]
    assert findings([ONE], writes, 1, {}) == findings([ONE], writes, 2, {}) == []


def test_chaos_checker_reports_duplicate_or_decreasing_leader_epochs():
    [found] = findings([ONE, Term("m2", 1, 25.0)], [], None, {})
    assert found.startswith("two leaderships with one number")
    [found] = findings([ONE, Term("m2", 2, 5.0)], [], None, {})
    assert found.startswith("a leadership began after a later one")


def test_chaos_checker_reports_an_agent_obeying_an_older_epoch():
    log = "T INFO agent.link registered master=h:1 agent=A epoch=3\nT INFO agent up epoch=9\n"
    assert epochs_obeyed(log) == [3]
    [found] = findings([ONE], [], None, {"a": [1, 2, 1]})
    assert found.startswith("a obeyed an earlier leadership")
