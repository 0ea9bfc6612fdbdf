"""Counting and reformatting of line blocks between the stages of a task."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data import formats
from frameworks.mapreduce.data.blocks import Lines, count_lines
from frameworks.mapreduce.data.sort.keys import Keys, separator


def counted(blocks: Iterator[bytes], count: Callable[[int, int], None]) -> Iterator[bytes]:
    """Yield blocks unchanged, calling `count(lines, bytes)` for each."""
    for block in blocks:
        count(count_lines(block), len(block))
        yield block


def rejoined(
    blocks: Iterator[bytes], keys: Keys, separator: bytes, *, pad: bool = False
) -> Iterator[bytes]:
    """Put `separator` between key and value. A key-only line gets it only with `pad`."""
    alone = separator + b"\n" if pad else b"\n"
    for block in blocks:
        if separator == keys.separator and not (pad and _has_bare_keys(block, keys)):
            yield block
            continue
        yield b"".join(
            key + alone if value is None else b"%b%b%b\n" % (key, separator, value)
            for key, value in formats.pairs(block, keys)
        )


def _has_bare_keys(block: bytes, keys: Keys) -> bool:
    lines = Lines.of(block)
    return bool((keys.ends(lines) == lines.ends).any())


def for_reducer(blocks: Iterator[bytes], conf: Mapping[str, str]) -> Iterator[bytes]:
    """Format map output as a reducer reads it."""
    between = separator(properties.REDUCE_INPUT_SEPARATOR, conf)
    return rejoined(blocks, Keys.of(conf), between, pad=formats.pads_keys(conf))


def from_combiner(blocks: Iterator[bytes], conf: Mapping[str, str]) -> Iterator[bytes]:
    """Convert what a combiner wrote, in the format of a reducer, back to map output."""
    keys, between = formats.reducer_keys(conf), separator(properties.MAP_SEPARATOR, conf)
    for block in blocks:
        yield b"".join(
            b"%b%b%b\n" % (key, between, value) if value else key + b"\n"
            for key, value in formats.pairs(block, keys)
        )


def for_output(
    blocks: Iterator[bytes], conf: Mapping[str, str], *, reduced: bool
) -> Iterator[bytes]:
    """Format the lines of a reducer (`reduced`) or a mapper for a part file."""
    if formats.is_raw(conf):
        return blocks
    keys = formats.reducer_keys(conf) if reduced else Keys.of(conf)
    between = formats.output_separator(conf)
    return rejoined(blocks, keys, between, pad=formats.pads_keys(conf))
