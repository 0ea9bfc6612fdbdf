"""A non-durable registry, for masters without ZooKeeper or a work directory."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field

from master.registry.base import FORMAT, Claimed, Operation, Storage, check, coalesce, next_epoch
from mesos_py.errors import InternalError, Superseded


@dataclass
class MemoryState:
    """The stored epoch, records and format, which several MemoryStorage instances may share."""

    epoch: int = 0
    records: dict[str, bytes] = field(default_factory=dict)
    format: int = FORMAT


class MemoryStorage(Storage):
    def __init__(self, state: MemoryState | None = None) -> None:
        self._state = MemoryState() if state is None else state
        self._epoch = 0

    async def claim(self, at_least: int = 0) -> Claimed:
        self._epoch = self._state.epoch = next_epoch(self._state.epoch, at_least)
        return Claimed(self._epoch, dict(self._state.records), self._state.format)

    async def write(self, operations: Sequence[Operation]) -> None:
        self._fence()
        check(operations)
        for key, value in coalesce(operations).items():
            if value is None:
                self._state.records.pop(key, None)
            else:
                self._state.records[key] = value

    async def raise_epoch(self, at_least: int) -> int:
        self._fence()
        self._epoch = self._state.epoch = next_epoch(self._state.epoch, at_least)
        return self._epoch

    async def stamp(self, version: int) -> None:
        self._fence()
        self._state.format = version

    async def close(self) -> None:
        pass

    def _fence(self) -> None:
        if not self._epoch:
            raise InternalError("the registry was not claimed")
        if self._epoch != self._state.epoch:
            raise Superseded(self._epoch, self._state.epoch)
