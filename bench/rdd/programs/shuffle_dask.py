"""Shuffles with a multi-process Dask bag.

Bags cannot be sorted, and `groupby` is their closest equivalent of `partitionBy`.
"""

from __future__ import annotations

import operator
from collections.abc import Iterable
from functools import partial
from typing import Any

import dask
import dask.bag

from bench.rdd.programs import harness, records


def main() -> None:
    parser = harness.parser(what=str, records=int, keys=int, parts=int, width=int)
    args = parser.parse_args()
    bag: Any = dask.bag
    first = operator.itemgetter(0)
    watch = harness.Stopwatch()
    parts = bag.from_sequence(range(args.parts), npartitions=args.parts)
    with dask.config.set(scheduler="processes", num_workers=args.width):
        if args.what == "reduceByKey":
            pairs = partial(
                records.generate_pairs, parts=args.parts, records=args.records, keys=args.keys
            )
            sums = parts.map(pairs).flatten().foldby(first, _add_pair, 0, operator.add, 0)
            results = [records.checksum_of_sums(sums.compute())]
        else:
            make = partial(records.generate, parts=args.parts, records=args.records)
            groups = parts.map(make).flatten().groupby(first, npartitions=args.parts)
            results = groups.map_partitions(_checksum_groups).compute()
    watch.lap()
    harness.write(args.out, laps_s=watch.laps_s, summary=records.summary(results))


def _add_pair(total: int, pair: records.Pair) -> int:
    return total + pair[1]


def _checksum_groups(groups: Iterable[tuple[int, list[records.Record]]]) -> list[records.Checksum]:
    return [records.checksum(record for _, group in groups for record in group)]


if __name__ == "__main__":
    main()
