"""Blocks of lines."""

import pytest

from frameworks.mapreduce.data.blocks import count_lines


@pytest.mark.parametrize("block", [b"", b"a", b"\n", b"a\nb\n\n", b"a" * 1000 + b"\n"])
def test_count_lines_equals_the_number_of_newlines(block):
    assert count_lines(block) == block.count(b"\n")
