"""Demultiplexing of rank output and wrapper reports, at any chunk boundary."""

import pytest

from frameworks.mpi.core.streams import Chunk, Marks, Report, ReportParser, parse_report

STREAM = b"own\n\x01K:0\x02hello\n\x01K:1\x02par\x01K:0\x02x\n\x01K:1\x02tial\nown2\n"


@pytest.mark.parametrize("size", [1, 2, 3, 7, len(STREAM)])
def test_output_is_demultiplexed_by_rank_at_any_chunk_size(size):
    marks = Marks(b"\x01K:", b"\x02")
    found: dict[int | None, bytes] = {}
    cuts = [STREAM[at : at + size] for at in range(0, len(STREAM), size)]
    texts = [text for cut in cuts for text in marks.feed(cut)]
    for text in [*texts, *marks.feed(b"", last=True)]:
        found[text.rank] = found.get(text.rank, b"") + text.data
    assert found == {None: b"own\nown2\n", 0: b"hello\nx\n", 1: b"partial\n"}


def test_rank_wrapper_status_lines_are_stripped_from_rank_output():
    reports = ReportParser(b"W")
    assert reports.feed(Chunk(1, b"abcW1 end 3\nxyzW1 le")) == (b"abcxyz", [Report(1, 3)])
    assert reports.feed(Chunk(1, b"ft no\n")) == (b"", [Report(1, finished=False)])


@pytest.mark.parametrize("line", [b"", b"1", b"x start", b"1 end x", b"1 left maybe", b"1 end"])
def test_rank_status_parser_returns_none_for_malformed_lines(line):
    assert parse_report(line) is None
