"""Encode and decode `ResourceTable`, which costs a tenth of one message per resource."""

from __future__ import annotations

from collections.abc import Sequence

from mesos_py.resources import Resources
from mesos_py.resources.reservation_keys import is_reserved
from mesos_py.resources.vector import EMPTY
from mesos_py.v1.cell_pb2 import ResourceTable


def fill_table(table: ResourceTable, rows: Sequence[Resources]) -> None:
    """Store `rows` in an empty table."""
    scalars = [row.scalars for row in rows]
    keys = set[str]().union(*scalars)
    plain = sorted(key for key in keys if not is_reserved(key))
    for name in plain:
        table.columns.add(name=name, milli=[amounts.get(name, 0) for amounts in scalars])
    any_reserved = len(plain) < len(keys)
    numbers: dict[object, int] = {((), (), ()): 0}
    bundle_of_row = [0] * len(rows)
    for position, row in enumerate(rows):
        if not (any_reserved or row.ranges or row.sets):
            continue
        reserved = (
            [each for each in row.scalars.items() if is_reserved(each[0])] if any_reserved else ()
        )
        rest = tuple(reserved), tuple(row.ranges.items()), tuple(row.sets.items())
        number = numbers.get(rest)
        if number is None:
            number = numbers[rest] = len(numbers)
            table.bundles.add(resources=Resources(dict(reserved), row.ranges, row.sets).to_proto())
        bundle_of_row[position] = number
    table.bundle_of_row.extend(bundle_of_row)


def read_table(table: ResourceTable) -> list[Resources]:
    """Return the rows of a table. Equal rows share one object."""
    bundles = [EMPTY, *(Resources.from_proto("bundles", each.resources) for each in table.bundles)]
    names = [column.name for column in table.columns]
    distinct: dict[tuple[int, ...], Resources] = {}
    rows = []
    for key in zip(table.bundle_of_row, *(column.milli for column in table.columns), strict=True):
        row = distinct.get(key)
        if row is None:
            scalars = {name: milli for name, milli in zip(names, key[1:], strict=True) if milli}
            row = distinct[key] = Resources(scalars) + bundles[key[0]]
        rows.append(row)
    return rows
