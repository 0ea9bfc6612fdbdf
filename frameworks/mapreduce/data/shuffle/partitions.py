"""Assignment of map output lines to reduces.

The partition is the hash of the key, or of selected key fields, modulo the number of reduces.
"""

from __future__ import annotations

import itertools
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final

import numpy as np

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data.blocks import Lines, Positions, positions
from frameworks.mapreduce.data.shuffle import hashing
from frameworks.mapreduce.data.sort import key_fields
from frameworks.mapreduce.data.sort.key_fields import KeyPart
from frameworks.mapreduce.data.sort.keys import Keys, separator
from frameworks.mapreduce.data.sort.ordering import Groups, gather
from frameworks.mapreduce.model.job import JobSpec
from mesos_py.errors import InvalidValue

HASH: Final = "hash"
KEY_FIELD: Final = "key-field"


@dataclass(frozen=True, slots=True)
class Partitioner:
    """A hash partitioner over `count` partitions. Empty `parts` means the whole key."""

    keys: Keys
    count: int
    parts: tuple[KeyPart, ...] = ()

    @classmethod
    def of(cls, spec: JobSpec) -> Partitioner:
        """Build a job's partitioner. Raises InvalidValue."""
        parts: tuple[KeyPart, ...] = ()
        if spec.partitioner not in (HASH, KEY_FIELD):
            raise InvalidValue("partitioner", spec.partitioner, f"is not {HASH} or {KEY_FIELD}")
        if spec.partitioner == KEY_FIELD:
            parts = _chosen_parts(spec.conf)
            separator(properties.KEY_SEPARATOR, spec.conf)
        return cls(Keys.of(spec.conf), max(spec.reduces, 1), parts)

    def numbers(self, lines: Lines, ends: Positions) -> Groups:
        """Return the partition of each line, given the end offsets of the keys."""
        if self.count == 1:
            return np.zeros(len(lines), np.uint32)
        hashes = hashing.of_spans(lines.padded, self._spans(lines, ends))
        return (hashes % np.uint64(self.count)).astype(np.uint32)

    def _spans(self, lines: Lines, ends: Positions) -> list[tuple[Positions, Positions]]:
        if not self.parts:
            return [(lines.starts, ends)]
        between = self.keys.part_separator
        found = positions(lines.data, between)
        return [part.spans(found, len(between), lines.starts, ends) for part in self.parts]

    def divide(self, block: bytes) -> list[bytes]:
        """Split a block into one block per partition, preserving line order."""
        lines = Lines.of(block)
        numbers = self.numbers(lines, self.keys.ends(lines))
        order = np.argsort(numbers, kind="stable")
        edges = np.searchsorted(numbers[order], np.arange(self.count + 1))
        return [
            b"".join(gather(lines, order[first:last]))
            for first, last in itertools.pairwise(edges.tolist())
        ]


def _chosen_parts(conf: Mapping[str, str]) -> tuple[KeyPart, ...]:
    """Parse the key fields to partition by, from either property. Raises InvalidValue."""
    options, older = properties.PARTITION_FIELDS, properties.PARTITION_KEY_FIELDS
    parts = key_fields.parse(options.name, options.of(conf))
    count = older.of(conf)
    if not count:
        return parts
    counted = key_fields.parse(older.name, f"-k1,{count}")
    if parts not in ((), counted):
        raise InvalidValue(older.name, str(count), f"contradicts {options.name}={options.of(conf)}")
    return counted
