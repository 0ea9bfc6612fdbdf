"""Job results, and the interface through which API helpers run jobs."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import Any, Protocol, TypeVar

from frameworks.rdd.compute.lineage import Node
from frameworks.rdd.core.runner import Results, Runner

U = TypeVar("U")


class JobContext(Protocol):
    """The methods of `SparkContext` that run jobs."""

    @property
    def runner(self) -> Runner: ...
    def next_id(self) -> int: ...
    def in_group(self, group: str, description: str) -> contextlib.AbstractContextManager[None]: ...
    def inherited(self, function: Callable[[], U], *, named: bool = True) -> Callable[[], U]: ...
    def run(
        self,
        node: Node,
        function: Callable[[int, Iterator[Any]], U],
        splits: Sequence[int] | None = None,
    ) -> list[U]: ...
    def results(
        self,
        node: Node,
        function: Callable[[int, Iterator[Any]], U],
        splits: Sequence[int] | None = None,
    ) -> JobResults[U]: ...


class JobResults(Iterator[tuple[int, U]]):
    """An iterator of (index in `splits`, result) for a running job, in completion order.

    `results` is None for a job without partitions. `ended` is called after the last result.
    """

    def __init__(
        self, results: Results | None, splits: Sequence[int], ended: Callable[[], None]
    ) -> None:
        self._results = results
        self._ended = ended
        self._indices: dict[int, list[int]] = {}
        for index, split in enumerate(splits):
            self._indices.setdefault(split, []).append(index)
        self._pairs = self._all()

    def __next__(self) -> tuple[int, U]:
        return next(self._pairs)

    def close(self) -> None:
        """Cancel the job if it is unfinished, even if iteration has not started."""
        self._pairs.close()
        if self._results is not None:
            self._results.close()

    def _all(self) -> Generator[tuple[int, U]]:
        if self._results is not None:
            try:
                for result in self._results:
                    for index in self._indices[result.split]:
                        yield index, result.value
            finally:
                self._results.close()
        self._ended()
