"""Partitioning of driver collections, at the same boundaries as in PySpark."""

from __future__ import annotations

from collections.abc import Iterable
from itertools import pairwise
from typing import Any

import cloudpickle

from frameworks.rdd.errors import NotPicklable
from mesos_py.errors import shown

# Maximum batch size. A batch is never split across partitions.
_BATCH = 1024


def slices(elements: Iterable[Any], count: int, batch: int = 0) -> list[bytes]:
    """Split `elements` into `count` pickled partitions.

    A range is split evenly, and each partition holds one subrange. Other collections are grouped
    into batches of `len // count` elements (at least 1, at most `batch` or 1,024), which are
    distributed evenly.

    Raises NotPicklable, naming the offending element.
    """
    if isinstance(elements, range):
        bounds = [len(elements) * i // count for i in range(count + 1)]
        return [_pickle([elements[a:b]]) for a, b in pairwise(bounds)]
    items = list(elements)
    size = max(1, min(len(items) // count, batch or _BATCH))
    batches = -(-len(items) // size)
    bounds = [batches * i // count * size for i in range(count + 1)]
    return [_pickle(items[a:b]) for a, b in pairwise(bounds)]


def _pickle(part: list[Any]) -> bytes:
    try:
        return bytes(cloudpickle.dumps(part, protocol=5))
    except NotPicklable:
        raise
    except Exception as error:
        raise NotPicklable(f"{_describe_unpicklable(part)}: {error}") from error


def _describe_unpicklable(part: list[Any]) -> str:
    for each in part:
        try:
            cloudpickle.dumps(each, protocol=5)
        except Exception:
            return f"element {shown(each)} of type {type(each).__qualname__} cannot be pickled"
    return "elements cannot be pickled"
