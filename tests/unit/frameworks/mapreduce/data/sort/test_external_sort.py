"""Sorting within a given memory."""

import random
from pathlib import Path
from typing import Any

import pytest

from frameworks.mapreduce.data.sort.external_sort import Sorter
from frameworks.mapreduce.data.sort.keys import Keys
from mesos_py.errors import InvalidValue


def result(sorter: Sorter, blocks) -> bytes:
    try:
        for block in blocks:
            sorter.add(block)
        return b"".join(sorter.result())
    finally:
        sorter.close()


def in_order(line: Any) -> tuple[bytes, bytes]:
    return Keys().key(line), line


def lines(count: int) -> list[bytes]:
    rng = random.Random(7)
    return [b"%d\t%d\n" % (rng.randrange(100), rng.randrange(100)) for _ in range(count)]


@pytest.mark.parametrize("memory", [1, 3000, 10**9])
def test_external_sort_output_is_sorted_at_any_memory_limit(tmp_path: Path, memory):
    given = lines(500)
    blocks = [b"".join(given[at : at + 50]) for at in range(0, 500, 50)]
    found = result(Sorter(Keys(), memory, tmp_path), blocks)
    assert found == b"".join(sorted(given, key=in_order))
    assert not list(tmp_path.iterdir())


def test_spilled_records_and_bytes_are_counted(tmp_path: Path):
    sorter = Sorter(Keys(), 1, tmp_path)
    result(sorter, [b"b\t1\na\n", b"c\n"])
    assert (sorter.spilled_records, sorter.spilled_bytes) == (3, 8)


def test_external_sort_of_empty_input_gives_empty_output(tmp_path: Path):
    assert result(Sorter(Keys(), 1, tmp_path), []) == b""
    assert result(Sorter(Keys(), 1, tmp_path), [b""]) == b""


def test_closing_the_sort_result_early_removes_spills(tmp_path: Path):
    sorter = Sorter(Keys(), 1, tmp_path)
    for block in lines(200):
        sorter.add(block)
    blocks = sorter.result()
    assert next(blocks)
    blocks.close()
    sorter.close()
    assert not list(tmp_path.iterdir())


def test_missing_sorted_run_file_raises_an_error_naming_it(tmp_path: Path):
    sorter = Sorter(Keys(), 1, tmp_path)
    sorter.add_run(tmp_path / "gone")
    with pytest.raises(OSError, match="gone"):
        list(sorter.result())
    sorter.close()


def test_sorter_rejects_a_block_without_a_final_newline(tmp_path: Path):
    with pytest.raises(InvalidValue, match="no newline"):
        Sorter(Keys(), 1, tmp_path).add(b"a")
