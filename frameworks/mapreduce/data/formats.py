"""Record formats: how lines end, and how keys and values are joined at each stage of a job."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data.blocks import Lines
from frameworks.mapreduce.data.sort.keys import Keys, separator

TEXT: Final = "text"
KEY_VALUE: Final = "key-value"


@dataclass(frozen=True, slots=True)
class InputFormat:
    """How a mapper's input is built from a file.

    raw: only LF ends a line, and a byte order mark is data.
    delimiter: ends records instead of line ends, if not empty.
    key_separator: splits a line into key and value; if empty, the key is the byte offset.
    with_key: the mapper reads the key and `joiner` before each value.
    pad: a line that has only a key gets `joiner` too.
    """

    raw: bool = True
    delimiter: bytes = b""
    key_separator: bytes = b""
    with_key: bool = False
    joiner: bytes = b"\t"
    pad: bool = False

    @classmethod
    def of(cls, name: str, conf: Mapping[str, str]) -> InputFormat:
        """Build the format for `JobSpec.input_format`. Raises InvalidValue."""
        with_key = not properties.IGNORE_KEY.of(conf)
        if is_raw(conf):
            return cls(with_key=with_key and name != TEXT)
        delimiter = key_separator = b""
        if name == TEXT:
            with_key = with_key and properties.IGNORE_KEY.name in conf
            delimiter = properties.RECORD_DELIMITER.of(conf).encode("utf-8", "surrogateescape")
        elif name == KEY_VALUE:
            # Hadoop uses the first character only.
            first = separator(properties.KEY_VALUE_SEPARATOR, conf).decode(errors="replace")[0]
            key_separator = first.encode()
        joiner = separator(properties.MAP_INPUT_SEPARATOR, conf)
        return cls(False, delimiter, key_separator, with_key, joiner, pads_keys(conf))

    @property
    def is_plain(self) -> bool:
        """Whether lines reach the mapper without per-record work."""
        return not (self.delimiter or self.key_separator or self.with_key)

    def line(self, offset: int, record: bytes) -> bytes:
        """Format the record that starts at byte `offset` of its file."""
        if self.key_separator:
            key, found, value = record.partition(self.key_separator)
            joiner = self.joiner if found or self.pad else b""
        else:
            key, joiner, value = b"%d" % offset, self.joiner, record
        return b"%b%b%b\n" % (key, joiner, value) if self.with_key else value + b"\n"


def is_raw(conf: Mapping[str, str]) -> bool:
    """Return whether lines pass byte for byte, as in job files that lack the property."""
    return properties.RECORDS.name not in conf or properties.RECORDS.of(conf) == properties.RAW


def pads_keys(conf: Mapping[str, str]) -> bool:
    """Return whether a line that has only a key gets a separator, as in Hadoop."""
    return properties.RECORDS.of(conf) == properties.HADOOP


def reducer_keys(conf: Mapping[str, str]) -> Keys:
    """Return how a reducer's output splits into key and value. Raises InvalidValue."""
    return Keys(separator(properties.REDUCE_SEPARATOR, conf), properties.REDUCE_KEY_FIELDS.of(conf))


def output_separator(conf: Mapping[str, str]) -> bytes:
    """Return what joins key and value in part files. It may be empty."""
    return properties.OUTPUT_SEPARATOR.of(conf).encode("utf-8", "surrogateescape")


def unix_lines(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Convert CRLF and CR to LF, also when a chunk ends between CR and LF."""
    after_cr = False
    for chunk in chunks:
        data = chunk.removeprefix(b"\n") if after_cr else chunk
        after_cr = chunk.endswith(b"\r")
        if b"\r" in data:
            data = data.replace(b"\r\n", b"\n").replace(b"\r", b"\n")
        if data:
            yield data


def pairs(block: bytes, keys: Keys) -> Iterator[tuple[bytes, bytes | None]]:
    """Split whole lines into key and value; the value is None if a line has only a key."""
    lines, width = Lines.of(block), len(keys.separator)
    bounds = (lines.starts.tolist(), keys.ends(lines).tolist(), lines.ends.tolist())
    for start, cut, end in zip(*bounds, strict=True):
        yield block[start:cut], block[cut + width : end] if cut < end else None
