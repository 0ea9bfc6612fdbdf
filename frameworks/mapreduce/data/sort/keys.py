"""Key extraction and the sort order of lines.

A line's key is its first n fields, or the whole line if it has fewer. Lines are ordered by any
KeyFieldBasedComparator fields, then by key, then by the rest, comparing unsigned bytes.

`sortable` encodes lines so that plain byte order gives this order, and `plain` decodes them.
Sorting, spilling and the shuffle see only the encoding:

- In the key, bytes 0 and 1 are escaped as 1 1 and 1 2. The first byte of the following separator
  becomes 0, so that a key sorts before any key that it is a prefix of.
- Encoded comparator fields (see `key_encoding`) are prepended to the line.
"""

from __future__ import annotations

import itertools
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np

from frameworks.common.properties import Property
from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data.blocks import Lines, Positions, check_terminated, nth, positions
from frameworks.mapreduce.data.sort import key_encoding, key_fields
from frameworks.mapreduce.data.sort.key_fields import KeyPart
from mesos_py.errors import InvalidValue

_COMPARATOR: Final = "KeyFieldBasedComparator"
_NEEDS_ESCAPE: Final = re.compile(rb"[\x00\x01]")
_ESCAPES: Final = {b"\x00": b"\x01\x01", b"\x01": b"\x01\x02"}
_ESCAPED: Final = re.compile(rb"\x01[\x01\x02]")
_UNESCAPES: Final = {b"\x01\x01": b"\x00", b"\x01\x02": b"\x01"}


@dataclass(frozen=True, slots=True)
class Keys:
    """A job's key definition: the first `fields` fields of a line, split by `separator`.

    `parts` lists the comparator's fields within the key, split by `part_separator`.
    """

    separator: bytes = b"\t"
    fields: int = 1
    parts: tuple[KeyPart, ...] = ()
    part_separator: bytes = b"\t"

    @classmethod
    def of(cls, conf: Mapping[str, str]) -> Keys:
        """Build the key definition from job properties. Raises InvalidValue."""
        parts: tuple[KeyPart, ...] = ()
        if comparator := properties.COMPARATOR.of(conf):
            if comparator.rpartition(".")[2] != _COMPARATOR:
                name = properties.COMPARATOR.name
                raise InvalidValue(name, comparator, f"only {_COMPARATOR} is supported")
            parts = key_fields.parse(properties.ORDER_FIELDS.name, properties.ORDER_FIELDS.of(conf))
        return cls(
            separator=separator(properties.MAP_SEPARATOR, conf),
            fields=properties.MAP_KEY_FIELDS.of(conf),
            parts=parts,
            part_separator=separator(properties.KEY_SEPARATOR, conf),
        )

    def key(self, line: bytes) -> bytes:
        """Return the key of a line, which may end with a newline."""
        line = line.removesuffix(b"\n")
        at = -len(self.separator)
        for _ in range(self.fields):
            at = line.find(self.separator, at + len(self.separator))
            if at < 0:
                return line
        return line[:at]

    def ends(self, lines: Lines) -> Positions:
        """Return the end offset of each line's key."""
        found = positions(lines.data, self.separator)
        return nth(found, len(self.separator), lines.starts, lines.ends, self.fields)

    def sortable(self, block: bytes) -> bytes:
        """Convert a block to the sortable encoding, without reordering it."""
        lines = Lines.of(block)
        return bytes(self.form(lines, self.ends(lines)).data)

    def form(self, lines: Lines, ends: Positions) -> Lines:
        """Convert indexed lines to the sortable encoding, given their key end offsets."""
        size = len(lines.data)
        needs_escape = any(lines.padded.find(one, 0, size) >= 0 for one in _ESCAPES)
        if self.parts or needs_escape:
            return Lines.of(b"".join(self._sortable(lines, ends, needs_escape)))
        form = bytearray(lines.padded)
        np.frombuffer(form, np.uint8)[ends[ends < lines.ends]] = 0
        return Lines(form, lines.starts, lines.ends)

    def _sortable(self, lines: Lines, ends: Positions, needs_escape: bool) -> Iterator[bytes]:
        data = bytes(lines.padded)
        bounds = (lines.starts.tolist(), ends.tolist(), lines.ends.tolist())
        for front, start, end, limit in zip(
            self._prefixes(data, lines, ends), *bounds, strict=True
        ):
            key = data[start:end]
            if needs_escape:
                key = _NEEDS_ESCAPE.sub(lambda found: _ESCAPES[found[0]], key)
            mark = b"\0" if end < limit else b""
            yield b"%b%b%b%b\n" % (front, key, mark, data[end + 1 : limit])

    def _prefixes(self, data: bytes, lines: Lines, ends: Positions) -> Iterable[bytes]:
        """Return the encoded comparator fields to prepend to each line."""
        if not self.parts:
            return itertools.repeat(b"", len(lines))
        found = positions(lines.data, self.part_separator)
        coded = [self._codes(part, data, lines, ends, found) for part in self.parts]
        return coded[0] if len(coded) == 1 else map(b"".join, zip(*coded, strict=True))

    def _codes(
        self, part: KeyPart, data: bytes, lines: Lines, ends: Positions, found: Positions
    ) -> list[bytes]:
        spans = part.spans(found, len(self.part_separator), lines.starts, ends)
        texts = [
            data[start:end] for start, end in zip(spans[0].tolist(), spans[1].tolist(), strict=True)
        ]
        # Encoding dominates the cost and values often repeat, so encode each only once.
        known = {text: key_encoding.encode(text, part) for text in set(texts)}
        return [known[text] for text in texts]

    def plain(self, form: bytes) -> bytes:
        """Convert a block from the sortable encoding back to plain lines."""
        if self.parts:
            form = re.sub(rb"^(?:[^\x01]*\x01){%d}" % len(self.parts), b"", form, flags=re.M)
        first = self.separator[:1]
        if b"\x01" in form:
            return b"".join(
                [_plain(line, first) for line in check_terminated(form).split(b"\n")[:-1]]
            )
        if b"\0" not in form:
            return form
        lines = Lines.of(form)
        marks = nth(positions(form, b"\0"), 1, lines.starts, lines.ends, 1)
        block = np.frombuffer(bytearray(form), np.uint8)
        block[marks[marks < lines.ends]] = first[0]
        return block.tobytes()


def _plain(form: bytes, first: bytes) -> bytes:
    key, mark, rest = form.partition(b"\0")
    if b"\x01" in key:
        key = _ESCAPED.sub(lambda found: _UNESCAPES[found[0]], key)
    return b"%b%b%b\n" % (key, first if mark else b"", rest)


def separator(which: Property[str], conf: Mapping[str, str]) -> bytes:
    """Return a separator property as bytes. Raises InvalidValue."""
    text = which.of(conf)
    if not text or "\n" in text:
        raise InvalidValue(which.name, text, "must be non-empty and contain no newline")
    return text.encode("utf-8", "surrogateescape")
