"""Shuffles on an RDD engine; tasks generate the records and return only checksums."""

from __future__ import annotations

import operator
from collections.abc import Iterable, Iterator
from functools import partial
from typing import Any

from bench.rdd.programs import harness, records


def main() -> None:
    args = harness.engine_parser(what=str, records=int, keys=int, parts=int).parse_args()
    context: Any
    with harness.context(args) as context:
        parts = context.parallelize(range(args.parts), args.parts)
        # Start the workers before timing.
        parts.count()
        watch = harness.Stopwatch()
        rdd = parts.flatMap(_source(args))
        checksum = records.checksum_of_sums if args.what == "reduceByKey" else records.checksum
        results = (
            _shuffled(args, rdd).mapPartitions(partial(_checksum_partition, checksum)).collect()
        )
        watch.lap()
    harness.write(args.out, laps_s=watch.laps_s, summary=records.summary(results))


def _source(args: Any) -> Any:
    if args.what == "reduceByKey":
        return partial(
            records.generate_pairs, parts=args.parts, records=args.records, keys=args.keys
        )
    return partial(records.generate, parts=args.parts, records=args.records)


def _shuffled(args: Any, rdd: Any) -> Any:
    if args.what == "partitionBy":
        return rdd.partitionBy(args.parts)
    if args.what == "sortByKey":
        return rdd.sortByKey(numPartitions=args.parts)
    return rdd.reduceByKey(operator.add, args.parts)


def _checksum_partition(checksum: Any, elements: Iterable[Any]) -> Iterator[records.Checksum]:
    yield checksum(elements)


if __name__ == "__main__":
    main()
