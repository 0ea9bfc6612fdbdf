"""NLineInputFormat: splits with a fixed number of lines, for expensive records."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

import numpy as np

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data import formats
from frameworks.mapreduce.data.input import sources
from frameworks.mapreduce.data.input.listing import FIELD, InputFile
from frameworks.mapreduce.model.job import Piece, Split
from mesos_py.errors import InvalidValue

NLINE: Final = "nline"


def divide(found: Sequence[InputFile], conf: Mapping[str, str], maximum: int) -> Iterator[Split]:
    """Scan each file and yield splits of the configured number of lines.

    Raises Unreadable, or InvalidValue for a compressed file or more than `maximum` splits.
    """
    lines = properties.LINES_PER_MAP.of(conf)
    made = 0
    for file in found:
        if not file.parted:
            raise InvalidValue(FIELD, file.url, "is compressed: NLineInputFormat cannot split it")
        begin = 0
        for end in _ends(file.url, conf, lines):
            made += 1
            if made > maximum:
                name = properties.LINES_PER_MAP.name
                raise InvalidValue(name, str(lines), f"would create more than {maximum} splits")
            yield Split((Piece(file.url, begin, end - begin),), end - begin)
            begin = end


def _ends(url: str, conf: Mapping[str, str], lines: int) -> Iterator[int]:
    """Yield the end offset of each group of `lines` lines."""
    last = at = seen = 0
    with sources.open_source(url, conf) as source:
        for chunk in source.range(0, 1 << 62):
            ends = np.frombuffer(chunk, np.uint8) == ord("\n")
            if b"\r" in chunk and not formats.is_raw(conf):
                before_lf = np.append(ends[1:], source.at(at + len(chunk), 1) == b"\n")
                ends |= (np.frombuffer(chunk, np.uint8) == ord("\r")) & ~before_lf
            found = np.flatnonzero(ends)
            for index in range(lines - 1 - seen % lines, len(found), lines):
                last = at + int(found[index]) + 1
                yield last
            seen += len(found)
            at += len(chunk)
    if at > last:
        yield at
