from __future__ import annotations

import pytest

from frameworks.mapreduce.worker import reports
from frameworks.mapreduce.worker.reports import Reports, TaskCounters


@pytest.fixture
def tally():
    return TaskCounters()


@pytest.fixture
def log():
    return []


@pytest.fixture
def received(tally, log):
    return Reports(tally, log.append)


@pytest.fixture
def taken(received):
    return received.program()


def test_reporter_counter_increments_are_summed(taken, tally, log):
    taken.feed(b"reporter:counter:g,n,2\nreporter:counter:g,n,3\nreporter:counter:g,m,-1\n")
    assert tally.all() == {"g": {"n": 5, "m": -1}}
    assert log == []


def test_counter_name_may_contain_commas_and_spaces(taken, tally):
    taken.feed("reporter:counter:my group,words, of é,7\n".encode())
    assert tally.all() == {"my group": {"words, of é": 7}}


def test_stderr_lines_split_across_reads_are_reassembled(taken, tally, log, received):
    text = b"one\nreporter:counter:g,n,2\ntwo\nreporter:status:so far\nthree"
    for byte in text:
        taken.feed(bytes([byte]))
    taken.end()
    assert tally.all() == {"g": {"n": 2}}
    assert received.status == "so far"
    assert b"".join(log) == b"one\ntwo\nthree\n"


@pytest.mark.parametrize(
    "line",
    [
        b"reporter:counter:g,n,x\n",
        b"reporter:counter:g,n\n",
        b"reporter:counter:g,n,99999999999999999999\n",
        b"reporter:other:g\n",
        b" reporter:counter:g,n,1\n",
        b"\xff\xfe\n",
    ],
)
def test_malformed_reporter_lines_go_to_the_log(taken, tally, log, line):
    taken.feed(line)
    assert b"".join(log) == line
    assert tally.all() == {}


def test_long_reporter_status_is_truncated(taken, received):
    taken.feed(b"reporter:status:" + b"x" * 10_000 + b"\n")
    assert received.status == "x" * reports.MAX_STATUS


def test_stderr_tail_holds_the_last_complete_lines(taken, received):
    for number in range(10_000):
        taken.feed(b"line %d\n" % number)
    assert received.tail.startswith("line ")
    assert received.tail.endswith("line 9999\n")
    assert reports.TAIL - 20 < len(received.tail) <= reports.TAIL


def test_stderr_tail_of_a_very_long_line_keeps_its_last_bytes(taken, received):
    for _ in range(100):
        taken.feed(b"y" * 10_000)
    taken.end()
    assert received.tail == "y" * (reports.TAIL - 1) + "\n"


def test_task_log_is_truncated_with_one_notice_while_the_stderr_tail_keeps_updating(
    taken, log, monkeypatch, received
):
    monkeypatch.setattr(reports, "MAX_LOG", 25)
    for number in range(10):
        taken.feed(b"line %d\n" % number)
    assert b"".join(log) == (b"line 0\nline 1\nline 2\n[mapreduce] log truncated after 25 bytes\n")
    assert received.tail.endswith("line 9\n")


def test_number_of_counters_is_capped(taken, tally, log):
    for number in range(reports.MAX_COUNTERS + 10):
        taken.feed(b"reporter:counter:g,n%d,1\n" % number)
    assert len(tally.all()["g"]) == reports.MAX_COUNTERS
    assert len(log) == 1
    taken.feed(b"reporter:counter:g,n0,1\n")
    assert tally.all()["g"]["n0"] == 2


def test_long_counter_and_group_names_are_truncated(tally):
    tally.add("g" * 1000, "n" * 1000)
    assert tally.all() == {"g" * reports.MAX_NAME: {"n" * reports.MAX_NAME: 1}}


def test_setting_a_task_counter_overwrites_its_value(tally):
    tally.put_task("MAP_INPUT_RECORDS", 5)
    tally.put_task("MAP_INPUT_RECORDS", 3)
    assert tally.all() == {reports.TASKS: {"MAP_INPUT_RECORDS": 3}}


def test_interleaved_partial_lines_of_two_programs_are_not_mixed(received, tally, log):
    mapper, combiner = received.program(), received.program()
    mapper.feed(b"reporter:counter:g,")
    combiner.feed(b"said\nreporter:counter:g,m,1")
    mapper.feed(b"n,5\n")
    combiner.end()
    mapper.end()
    assert tally.all() == {"g": {"n": 5, "m": 1}}
    assert b"".join(log) == b"said\n"
