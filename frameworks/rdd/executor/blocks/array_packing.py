"""Packing of many small numpy arrays, bare or in tuples, into one large array.

Unpickling small arrays one by one often takes longer than processing them. Readers still get
private, writable data.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, Any, Final

if TYPE_CHECKING:
    import numpy

# Arrays of this size or more get their own out-of-band buffer.
MAX_BYTES: Final = 4 << 10
_MIN_ROWS: Final = 4
_MAX_COLUMNS: Final = 8
_KINDS: Final = "biufc"


class Rows:
    """A stacked array that unpickles as a list of its rows."""

    def __init__(self, array: numpy.ndarray[Any, Any]) -> None:
        self._array = array

    def __reduce__(self) -> tuple[Any, ...]:
        return rows, (self._array,)


class Columns:
    """A list of columns that unpickles as a list of tuples."""

    def __init__(self, columns: list[Any]) -> None:
        self._columns = columns

    def __reduce__(self) -> tuple[Any, ...]:
        return tuples, tuple(self._columns)


def rows(array: numpy.ndarray[Any, Any]) -> list[Any]:
    # Copied, so that a small row does not keep the whole block mapped.
    return list(array.copy())


def tuples(*columns: list[Any]) -> list[tuple[Any, ...]]:
    return list(zip(*columns, strict=True))


def pack(values: list[Any]) -> Any:
    """Return a compact object that unpickles as `values`, or `values` if it cannot be packed."""
    numpy = sys.modules.get("numpy")
    if numpy is None or len(values) < _MIN_ROWS:
        return values
    array = numpy.ndarray
    first = values[0]
    if type(first) is array:
        return _stack_arrays(values, array, numpy)
    if (
        type(first) is tuple
        and 0 < len(first) <= _MAX_COLUMNS
        and any(type(each) is array for each in first)
        and set(map(type, values)) == {tuple}
        and set(map(len, values)) == {len(first)}
    ):
        columns = [list(column) for column in zip(*values, strict=True)]
        result = [
            _stack_arrays(column, array, numpy) if type(column[0]) is array else column
            for column in columns
        ]
        if any(type(each) is Rows for each in result):
            return Columns(result)
    return values


def _stack_arrays(values: list[Any], array: type, numpy: Any) -> Any:
    first = values[0]
    if (
        not 0 < first.nbytes < MAX_BYTES
        or first.ndim == 0
        or first.dtype.kind not in _KINDS
        or not first.dtype.isnative
        or not first.flags.c_contiguous
        or set(map(type, values)) != {array}
    ):
        return values
    shape, kind = first.shape, first.dtype
    if any(each.shape != shape or each.dtype != kind for each in values):
        return values
    if not all(each.flags.c_contiguous for each in values):
        return values
    return Rows(numpy.stack(values))
