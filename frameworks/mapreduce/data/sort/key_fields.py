"""Key field specifications in `sort -k` syntax, such as `-k1.2,3nr`.

`-kF[.C][,G[.D]]` selects from byte C of field F to byte D of field G, counting from 1. D defaults
to the end of the field and G to the end of the key. `n` compares the leading decimal number (0 if
none), and `r` reverses the order. Standalone `-n` and `-r` apply to specifications without their
own flags. As in `sort`, a range past the key is empty, and byte offsets may cross field ends.
"""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from typing import Final

import numpy as np

from frameworks.mapreduce.data.blocks import Positions, nth
from mesos_py.errors import InvalidValue

_SPEC: Final = re.compile(r"(\d{1,6})(?:\.(\d{1,9}))?([nr]*)(?:,(\d{1,6})(?:\.(\d{1,9}))?([nr]*))?")


@dataclass(frozen=True, slots=True)
class KeyPart:
    """One `-k` specification, counting from 1.

    `end_field` 0 means the end of the key, and `end_byte` 0 the end of `end_field`.
    """

    field: int = 1
    byte: int = 1
    end_field: int = 0
    end_byte: int = 0
    numeric: bool = False
    reverse: bool = False

    def of(self, key: bytes, separator: bytes) -> bytes:
        """Extract the selected bytes from a key."""
        starts = [0]
        ends = []
        for match in re.finditer(re.escape(separator), key):
            ends.append(match.start())
            starts.append(match.end())
        ends.append(len(key))
        begin = starts[self.field - 1] if self.field <= len(starts) else len(key)
        begin = min(begin + self.byte - 1, len(key))
        if not self.end_field or self.end_field > len(starts):
            return key[begin:]
        if not self.end_byte:
            return key[begin : ends[self.end_field - 1]]
        return key[begin : min(starts[self.end_field - 1] + self.end_byte, len(key))]

    def spans(
        self, found: Positions, width: int, starts: Positions, limits: Positions
    ) -> tuple[Positions, Positions]:
        """Return the start and end offsets of this part in each key.

        Keys run from `starts` to `limits`. `found` holds the offsets of `width`-byte separators.
        """

        def begin(field: int) -> Positions:
            if field == 1:
                return starts
            return np.minimum(nth(found, width, starts, limits, field - 1) + width, limits)

        first = np.minimum(begin(self.field) + (self.byte - 1), limits)
        if not self.end_field:
            return first, limits
        if self.end_byte:
            last = np.minimum(begin(self.end_field) + self.end_byte, limits)
        else:
            last = nth(found, width, starts, limits, self.end_field)
        return first, np.maximum(first, last)


def parse(name: str, text: str) -> tuple[KeyPart, ...]:
    """Parse options such as "-k1,1 -k2,2nr". Raises InvalidValue naming property `name`."""
    parts: list[KeyPart] = []
    common = ""
    rest = text.split()
    while rest:
        arg = rest.pop(0)
        if arg == "-k" and rest:
            arg += rest.pop(0)
        if arg.startswith("-k"):
            parts.append(_part(name, text, arg[2:]))
        elif re.fullmatch("-[nr]+", arg):
            common += arg[1:]
        else:
            raise InvalidValue(name, text, f"{arg!r} is not -kF[.C][,G[.D]], -n or -r")
    if not parts:
        parts = [KeyPart()] if common else []
    return tuple(_with(part, common) for part in parts)


def _part(name: str, text: str, spec: str) -> KeyPart:
    found = _SPEC.fullmatch(spec)
    if found is None:
        raise InvalidValue(name, text, f"-k{spec} is not -kF[.C][nr][,G[.D][nr]]")
    field, byte, first, end_field, end_byte, last = found.groups()
    numbers = (int(field), int(byte or 1), int(end_field or 1), int(end_byte or 0))
    if 0 in numbers[:3]:
        raise InvalidValue(name, text, f"-k{spec}: fields and bytes count from 1")
    flags = first + (last or "")
    return KeyPart(
        field=numbers[0],
        byte=numbers[1],
        end_field=numbers[2] if end_field else 0,
        end_byte=numbers[3],
        numeric="n" in flags,
        reverse="r" in flags,
    )


def _with(part: KeyPart, common: str) -> KeyPart:
    if part.numeric or part.reverse:
        return part
    return replace(part, numeric="n" in common, reverse="r" in common)
