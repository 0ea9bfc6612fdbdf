from __future__ import annotations

from frameworks.mapreduce.data.sort.keys import Keys
from frameworks.mapreduce.worker.streaming import counted, rejoined


def test_stream_counter_passes_blocks_through_and_reports_lines_and_bytes():
    seen = []
    blocks = [b"a\nb\n", b"c\n"]
    assert list(counted(iter(blocks), lambda *counts: seen.append(counts))) == blocks
    assert seen == [(2, 4), (1, 2)]


def test_reducer_input_gets_the_reducer_separator_between_key_and_value():
    keys = Keys.of(
        {"stream.map.output.field.separator": "::", "stream.num.map.output.key.fields": "2"}
    )
    blocks = [b"a::1::x::y\nalone\n", b"a::2\na::3::\n"]
    assert list(rejoined(iter(blocks), keys, b"\t")) == [
        b"a::1\tx::y\nalone\n",
        b"a::2\na::3\t\n",
    ]


def test_reducer_input_is_unchanged_if_map_and_reducer_separators_match():
    blocks = [b"a\t1\n", b"b\n"]
    assert list(rejoined(iter(blocks), Keys.of({}), b"\t")) == blocks
