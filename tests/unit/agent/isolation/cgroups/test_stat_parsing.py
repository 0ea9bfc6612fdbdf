"""Parsing of the kernel's cgroup statistics."""

from __future__ import annotations

import pytest

from agent.isolation.cgroups.stat_parsing import (
    blkio,
    cpu_list,
    cpu_text,
    io_stat,
    number,
    parse_keyed,
)


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ("123\n", 123),
        ("max\n", None),
        ("9223372036854771712\n", None),
        ("18446744073709551615", None),
        ("-1\n", None),
        ("", None),
        (None, None),
        ("1_000", None),
        ("٣", None),
        ("9" * 30, None),
    ],
)
def test_cgroup_value_parser_reads_plain_integers_and_maps_unlimited_or_junk_to_none(text, value):
    assert number(text) == value


def test_malformed_cgroup_stat_lines_are_skipped():
    assert parse_keyed("a 1\nb\n\nc x\n d  2 \n") == {"a": 1, "d": 2}
    assert parse_keyed(None) == {}
    assert io_stat("8:0 rbytes=1 odd wbytes=x\n8:1 rbytes=2\nalone\n") == {"rbytes": 3}
    assert blkio("8:0 Read 1\n8:1 Read 2\nTotal 3\nx y z\n") == {"Read": 3}


@pytest.mark.parametrize(
    ("text", "cpus"),
    [
        ("0-3,7\n", {0, 1, 2, 3, 7}),
        ("\n", set()),
        ("5", {5}),
        ("3-1,x,2-", set()),
        ("0-99999", set()),
    ],
)
def test_cpu_list_parses_ranges_and_ignores_invalid_ones(text, cpus):
    assert cpu_list(text) == cpus


def test_cpu_text_collapses_consecutive_cpus_into_ranges():
    assert cpu_text([7, 0, 1, 2, 4]) == "0-2,4,7"
    assert cpu_text([]) == ""
