"""Parse list queries, and select one page of a long list without sorting all of it."""

from __future__ import annotations

import re
from collections.abc import Callable, Hashable, Iterable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from master.api.operator.service import OperatorService
from master.api.operator.visibility import Visibility
from master.console.cache import Cache, Pacer
from master.core.state.cluster import Cluster
from master.jobs.host import JobHost
from mesos_py.errors import InvalidValue

type Json = dict[str, Any]

PAGE_SIZE: Final = 50
MAX_PAGE_SIZE: Final = 200
# Deeper pages would need a sort that stalls the event loop.
MAX_DEPTH: Final = 10_000
MAX_SEARCH_CHARS: Final = 256
# Shorter lists are not cached.
SMALL_LIST: Final = 1000
_CHUNK: Final = 250


@dataclass(frozen=True, slots=True)
class Query:
    """One request to the console API."""

    name: str
    parameters: Mapping[str, str]
    operator: OperatorService
    view: Visibility
    cache: Cache
    jobs: JobHost | None = None

    @property
    def cluster(self) -> Cluster:
        return self.operator.cluster

    def text(self, name: str) -> str:
        return self.parameters.get(name, "")

    def required(self, name: str) -> str:
        if not (value := self.text(name)):
            raise InvalidValue(name, value, "is missing")
        return value

    def search(self) -> str:
        """Return the search text in lower case."""
        if len(value := self.text("q")) > MAX_SEARCH_CHARS:
            raise InvalidValue("q", value, f"must have at most {MAX_SEARCH_CHARS} characters")
        return value.strip().lower()

    def integer(self, name: str, default: int, low: int, high: int) -> int:
        value = self.text(name) or str(default)
        digits = value.removeprefix("-")
        if not (digits.isdecimal() and len(digits) < 20 and low <= int(value) <= high):
            raise InvalidValue(name, value, f"must be an integer from {low} to {high}")
        return int(value)

    def time(self, name: str) -> float:
        """Return a Unix time, or 0 if it is not given."""
        if not re.fullmatch(r"[0-9]{1,12}(\.[0-9]+)?", value := self.text(name) or "0"):
            raise InvalidValue(name, value, "must be a Unix time")
        return float(value)

    def choice(self, name: str, choices: Iterable[str], default: str = "") -> str:
        value, known = self.text(name) or default, list(choices)
        if value != default and value not in known:
            raise InvalidValue(name, value, f"must be one of: {', '.join(known)}")
        return value

    def key(self, *ignored: str) -> Hashable:
        """Return the cache key, which is equal for callers that see the same."""
        given = sorted(each for each in self.parameters.items() if each[0] not in ignored)
        return self.name, tuple(given), self.view.key

    def window(self) -> tuple[int, int]:
        """Return the offset and size of the requested page."""
        size = self.integer("limit", PAGE_SIZE, 1, MAX_PAGE_SIZE)
        return self.integer("offset", 0, 0, MAX_DEPTH - 1), size


@dataclass(frozen=True, slots=True)
class Listing[T]:
    """A list that can be paged.

    Attributes:
        size: An upper bound on the number of records.
        sources: Yields the records in parts. Each part must be a copy.
        matching: Filters some records.
        orders: Sort keys by name. A leading "-" in the query reverses the order.
    """

    size: int
    sources: Callable[[], Iterable[Sequence[T]]]
    matching: Callable[[Sequence[T]], Iterable[T]]
    orders: Mapping[str, Callable[[T], Any]]
    default_order: str

    async def records(self, query: Query) -> tuple[list[T], Json]:
        """Return the records of the requested page, and the fields that describe the page."""
        offset, size = query.window()
        names = [f"{sign}{name}" for name in self.orders for sign in ("", "-")]
        order = query.choice("sort", names, self.default_order)
        # Neighbouring pages share a selection, so that paging through it is consistent.
        depth = -(-(offset + size) // MAX_PAGE_SIZE) * MAX_PAGE_SIZE

        async def select(pacer: Pacer) -> tuple[list[T], int]:
            return await self._select(order, depth, pacer)

        if self.size <= SMALL_LIST:
            best, total = await select(Pacer())
        else:
            best, total = await query.cache.get((query.key("offset", "limit"), depth), select)
        page = {"total": total, "offset": offset, "limit": size, "depth": MAX_DEPTH, "sort": order}
        return best[offset : offset + size], page

    async def page(self, query: Query, row: Callable[[T], Json]) -> Json:
        """Return one page. Rows show the current state, even if the selection is cached."""
        records, page = await self.records(query)
        pacer, rows = Pacer(), []
        for each in records:
            rows.append(row(each))
            await pacer.step()
        return {**page, "rows": rows}

    async def _select(self, order: str, depth: int, pacer: Pacer) -> tuple[list[T], int]:
        key, descending = self.orders[order.removeprefix("-")], order.startswith("-")
        best: list[T] = []
        total = 0
        for source in self.sources():
            for start in range(0, len(source), _CHUNK):
                before = len(best)
                best += self.matching(source[start : start + _CHUNK])
                total += len(best) - before
                if len(best) >= 2 * depth:
                    best.sort(key=key, reverse=descending)
                    del best[depth:]
                await pacer.step()
        best.sort(key=key, reverse=descending)
        return best[:depth], total


def searchable[T](
    query: Query,
    records: Sequence[T],
    text: Callable[[T], str],
    orders: Mapping[str, Callable[[T], Any]],
    default_order: str,
) -> Listing[T]:
    """Build the listing of records whose `text` contains the search text."""
    search = query.search()

    def matching(some: Sequence[T]) -> Iterable[T]:
        return [each for each in some if search in text(each).lower()] if search else some

    return Listing(len(records), lambda: [records], matching, orders, default_order)
