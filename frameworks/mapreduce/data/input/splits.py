"""Computation of a job's input splits."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import pairwise
from typing import Final, NamedTuple

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data import locations
from frameworks.mapreduce.data.formats import InputFormat
from frameworks.mapreduce.data.input import listing, nline_splits
from frameworks.mapreduce.data.input.listing import InputFile
from frameworks.mapreduce.data.locations import Block
from frameworks.mapreduce.model.job import JobSpec, Piece, Split
from mesos_py.errors import InvalidValue

# mesos.input.combine=auto combines files when there are more than this.
MANY_FILES: Final = 1000
# Cost of opening a file, in bytes read. About 1,000 empty files fill a 64 MB split.
OPEN_COST: Final = 64 * 1024
# A split must fit in one message.
MAX_PIECES: Final = 5000
MAX_SPLITS: Final = 1_000_000


def plan(spec: JobSpec) -> list[Split]:
    """List the job's input and return splits that cover each line exactly once.

    Blocks on the file system and the locator. An empty directory gives no splits, but an empty file
    still gets a piece. Raises NotFound or InvalidValue.
    """
    found = listing.find(spec.inputs, spec.conf)
    if spec.input_format == nline_splits.NLINE:
        return list(nline_splits.divide(found, spec.conf, MAX_SPLITS))
    if InputFormat.of(spec.input_format, spec.conf).delimiter:
        # A delimiter can overlap itself, so records are only found from the start of a file.
        found = [file._replace(parted=False) for file in found]
    where = locations.locator(spec.conf).hosts(found)
    return divide(found, where, spec.conf)


def divide(
    found: Sequence[InputFile], where: Sequence[Sequence[Block]], conf: Mapping[str, str]
) -> list[Split]:
    """Compute splits for the files in `found` and their blocks in `where`, without I/O."""
    sizes = _Sizes.of(found, conf)
    maximum = sizes.largest or 1
    if sum(max(0, file.size) for file in found) // maximum > MAX_SPLITS:
        raise InvalidValue(
            properties.SPLIT_MAX.name, str(maximum), f"would create more than {MAX_SPLITS} splits"
        )
    parts = [
        part
        for file, blocks in zip(found, where, strict=True)
        for part in _parts(file, blocks, sizes)
    ]
    combine = properties.COMBINE_FILES.of(conf)
    if combine == "false" or (combine == "auto" and len(found) <= MANY_FILES):
        return [_split((part,)) for part in parts]
    return [_split(group) for group in _groups(parts, _max_cost(parts, conf))]


class _Sizes(NamedTuple):
    """The minimum and maximum split size in bytes."""

    smallest: int
    largest: int

    @classmethod
    def of(cls, found: Sequence[InputFile], conf: Mapping[str, str]) -> _Sizes:
        smallest = max(1, properties.SPLIT_MIN.of(conf))
        total = sum(max(0, file.size) for file in found)
        share = -(-total // properties.MAPS_HINT.of(conf))
        return cls(smallest, max(smallest, min(properties.SPLIT_MAX.of(conf), share)))


class _Part(NamedTuple):
    """A piece of a file. `weights` gives the number of its bytes stored on each host."""

    piece: Piece
    size: int
    weights: dict[str, int]


def _split(group: Sequence[_Part]) -> Split:
    weights: defaultdict[str, int] = defaultdict(int)
    for part in group:
        for host, size in part.weights.items():
            weights[host] += size
    return Split(
        tuple(part.piece for part in group), sum(part.size for part in group), _best_hosts(weights)
    )


def _best_hosts(weights: Mapping[str, int]) -> tuple[str, ...]:
    """Rank hosts by bytes stored, dropping those with less than half as many as the best."""
    if not weights:
        return ()
    maximum = max(weights.values())
    near = [host for host, size in weights.items() if size * 2 >= maximum]
    return tuple(sorted(near, key=lambda host: -weights[host]))


# --- Splitting a file ----------------------------------------------------------------------------


def _parts(file: InputFile, blocks: Sequence[Block], sizes: _Sizes) -> Iterator[_Part]:
    size = max(0, file.size)
    whole = Piece(file.url, 0, size if file.parted else -1)
    if not blocks:
        if not file.parted or size <= sizes.largest:
            yield _Part(whole, size, {})
            return
        for cut in _split_evenly(Block(0, size, ()), sizes):
            yield _Part(Piece(file.url, cut.start, cut.length), cut.length, {})
        return
    ranges = list(_ranges(size, blocks))
    if not file.parted or size <= sizes.smallest:
        yield _Part(whole, size, _weights(ranges))
        return
    # Cut at block boundaries, so that each part is stored on one set of hosts.
    pieces = [cut for one in ranges for cut in _split_evenly(one, sizes)]
    for one in _merge_adjacent(pieces, sizes):
        start, length = one[0].start, sum(cut.length for cut in one)
        yield _Part(Piece(file.url, start, length), length, _weights(one))


def _ranges(size: int, blocks: Sequence[Block]) -> Iterator[Block]:
    """Yield blocks that cover the file exactly, trimming overlaps and filling gaps."""
    at = 0
    for block in sorted(blocks):
        start, end = max(at, block.start), min(size, block.start + block.length)
        if start >= end:
            continue
        if at < start:
            yield Block(at, start - at, ())
        yield Block(start, end - start, block.hosts)
        at = end
    if at < size:
        yield Block(at, size - at, ())


def _split_evenly(one: Block, sizes: _Sizes) -> Iterator[Block]:
    count = max(1, min(-(-one.length // sizes.largest), one.length // sizes.smallest))
    edges = [one.start + one.length * i // count for i in range(count + 1)]
    for start, end in pairwise(edges):
        yield Block(start, end - start, one.hosts)


def _merge_adjacent(pieces: Iterable[Block], sizes: _Sizes) -> list[list[Block]]:
    """Merge adjacent blocks that are too small, or that share a host and fit in one split."""
    groups: list[list[Block]] = []
    length = 0
    for one in pieces:
        if groups and (
            length < sizes.smallest
            or (length + one.length <= sizes.largest and set(groups[-1][-1].hosts) & set(one.hosts))
        ):
            groups[-1].append(one)
            length += one.length
        else:
            groups.append([one])
            length = one.length
    if len(groups) > 1 and length < sizes.smallest:
        last = groups.pop()
        groups[-1] += last
    return groups


def _weights(blocks: Iterable[Block]) -> dict[str, int]:
    weights: defaultdict[str, int] = defaultdict(int)
    for block in blocks:
        for host in block.hosts:
            weights[host] += block.length
    return dict(weights)


# --- Combining files -----------------------------------------------------------------------------


def _cost(part: _Part) -> int:
    return part.size + OPEN_COST


def _max_cost(parts: Sequence[_Part], conf: Mapping[str, str]) -> int:
    """Return the maximum cost of a combined split."""
    share = -(-sum(map(_cost, parts)) // properties.MAPS_HINT.of(conf))
    return max(properties.SPLIT_MIN.of(conf), min(properties.SPLIT_MAX.of(conf), share))


def _groups(parts: Sequence[_Part], max_cost: int) -> list[list[_Part]]:
    """Pack parts into combined splits by host, preserving input order within each."""
    groups: list[list[_Part]] = []
    # Host ("" if unknown) -> the group being filled and its cost.
    open_groups: dict[str, tuple[list[_Part], int]] = {}
    loads: defaultdict[str, int] = defaultdict(int)
    for part in parts:
        cost = _cost(part)
        # Pick the least loaded replica, or the first listed host would get everything.
        host = min(_best_hosts(part.weights), key=lambda one: loads[one], default="")
        loads[host] += cost
        group, spent = open_groups.get(host, ([], 0))
        if not group or spent + cost > max_cost or len(group) == MAX_PIECES:
            group, spent = [], 0
            groups.append(group)
        group.append(part)
        open_groups[host] = group, spent + cost
    return groups
