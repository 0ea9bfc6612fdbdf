"""The built-in `aggregate` reducer, which reduces `FUNCTION:key<TAB>value` records."""

from __future__ import annotations

import itertools
import math
import re
from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping
from decimal import Decimal
from typing import Final

from frameworks.mapreduce.worker.failures import AttemptFailed
from mesos_py.errors import shown

_INTEGER: Final = re.compile(rb"[-+]?[0-9]{1,100}")
_LIMIT: Final = 2**63
_BLOCK_BYTES: Final = 1 << 18


def aggregate(records: Iterable[tuple[bytes, bytes | None]], separator: bytes) -> Iterator[bytes]:
    """Reduce sorted records to blocks of output lines. Raises AttemptFailed."""
    block = bytearray()
    for key, group in itertools.groupby(records, key=lambda record: record[0]):
        prefix, colon, name = key.partition(b":")
        function = _FUNCTIONS.get(prefix.decode("latin-1").lower())
        try:
            if function is None or not colon:
                raise ValueError(f"must start with one of {':, '.join(FUNCTIONS)}:")
            result = function(value or b"" for _, value in group)
        except ValueError as error:
            raise AttemptFailed("program", f"aggregate: key {shown(key)}: {error}") from None
        block += b"%b%b%b\n" % (name, separator, result)
        if len(block) >= _BLOCK_BYTES:
            yield bytes(block)
            block.clear()
    yield bytes(block)


def _long(text: bytes) -> int:
    if not _INTEGER.fullmatch(text) or not -_LIMIT <= (number := int(text)) < _LIMIT:
        raise ValueError(f"{shown(text)} is not a 64-bit integer")
    return number


def _long_sum(values: Iterable[bytes]) -> bytes:
    # Java's long wraps around.
    return b"%d" % ((sum(map(_long, values)) + _LIMIT) % (2 * _LIMIT) - _LIMIT)


def _total(numbers: Iterable[float]) -> float:
    # sum() rounds differently from Java.
    total = 0.0
    for number in numbers:
        total += number
    return total


def _double(number: float) -> bytes:
    """Format a number like Java's Double.toString."""
    if number == 0 or 1e-3 <= abs(number) < 1e7:
        return repr(number).encode()
    mantissa, _, exponent = f"{Decimal(repr(number)).normalize():E}".partition("E")
    if not math.isfinite(number):
        return mantissa.encode()
    return f"{mantissa}{'' if '.' in mantissa else '.0'}E{int(exponent)}".encode()


def _histogram(values: Iterable[bytes]) -> bytes:
    """Return the number, minimum, median, maximum, mean and deviation of the value counts."""
    seen: Counter[bytes] = Counter()
    for value in values:
        name, tab, count = value.rpartition(b"\t")
        seen[name if tab else value] += _long(count) if tab else 1
    counts = sorted(seen.values())
    size = len(counts)
    mean = sum(counts) / size
    deviation = math.sqrt(_total((each - mean) * (each - mean) for each in counts) / size)
    whole = (size, counts[0], counts[size // 2], counts[-1])
    return b"\t".join([*(b"%d" % each for each in whole), _double(mean), _double(deviation)])


def _java_order(value: bytes) -> bytes:
    return value.decode(errors="replace").encode("utf-16-be")


FUNCTIONS: Final[Mapping[str, Callable[[Iterable[bytes]], bytes]]] = {
    "LongValueSum": _long_sum,
    "LongValueMax": lambda values: b"%d" % max(map(_long, values)),
    "LongValueMin": lambda values: b"%d" % min(map(_long, values)),
    "DoubleValueSum": lambda values: _double(_total(map(float, values))),
    "StringValueMax": lambda values: max(values, key=_java_order),
    "StringValueMin": lambda values: min(values, key=_java_order),
    # The shuffle sorts values, so equal ones are adjacent.
    "UniqValueCount": lambda values: b"%d" % sum(1 for _ in itertools.groupby(values)),
    "ValueHistogram": _histogram,
}
_FUNCTIONS: Final = {name.lower(): function for name, function in FUNCTIONS.items()}
