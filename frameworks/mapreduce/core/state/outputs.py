"""Locations of a job's map outputs.

Reduces see an append-only list, like Hadoop's task completion events. A rerun map adds a new entry,
so a reduce only requests entries after the last one it saw.
"""

from __future__ import annotations

from array import array
from dataclasses import dataclass
from typing import Final

from frameworks.mapreduce.model.messages import MapOutput
from frameworks.mapreduce.model.work import MapDone, Segment

# Entries per message, well below the message size limit.
MAX_PER_MESSAGE: Final = 2000
_FIELDS: Final = 4


@dataclass(frozen=True, slots=True)
class Output:
    """A map's output file. `segments` packs four integers per partition to save memory."""

    map: int
    attempt: str
    agent_id: str
    url: str
    path: str
    segments: array[int]

    def part(self, partition: int) -> MapOutput:
        at = partition * _FIELDS
        segment = Segment(*self.segments[at : at + _FIELDS])
        return MapOutput(self.map, self.attempt, self.agent_id, self.url, self.path, segment)


class Outputs:
    """The registry of a job's map outputs.

    `reports` counts fetch failures as {map attempt: {reporting agent: count}}.
    """

    def __init__(self, partitions: int) -> None:
        self._partitions = partitions
        self._list: list[Output] = []
        self._current: dict[int, Output] = {}
        self.reports: dict[str, dict[str, int]] = {}

    def add(self, map: int, attempt: str, agent_id: str, done: MapDone) -> None:
        numbers = array("q")
        for segment in done.segments:
            numbers.extend((segment.offset, segment.length, segment.raw, segment.crc))
        self._append(Output(map, attempt, agent_id, done.url, done.path, numbers))

    def add_empty(self, map: int) -> None:
        """Register empty output for a tolerated map failure, so that reduces do not wait."""
        self._append(Output(map, "", "", "", "", array("q", bytes(8 * _FIELDS * self._partitions))))

    def lose(self, map: int) -> None:
        lost = self._current.pop(map, None)
        if lost is not None:
            self.reports.pop(lost.attempt, None)

    def attempt_of(self, map: int) -> str | None:
        found = self._current.get(map)
        return None if found is None else found.attempt

    def on_agent(self, agent_id: str) -> list[Output]:
        return [output for output in self._current.values() if output.agent_id == agent_id]

    def agents(self) -> set[str]:
        return {output.agent_id for output in self._current.values()}

    def since(self, entry: int, partition: int) -> tuple[MapOutput, ...]:
        """Return up to one message's worth of a partition's outputs, starting at `entry`."""
        return tuple(
            output.part(partition) for output in self._list[entry : entry + MAX_PER_MESSAGE]
        )

    def report(self, attempt: str, agent_id: str) -> dict[str, int]:
        """Count a fetch failure and return the attempt's failure counts by reporting agent."""
        reports = self.reports.setdefault(attempt, {})
        reports[agent_id] = reports.get(agent_id, 0) + 1
        return reports

    def clear(self) -> None:
        self._list.clear()
        self._current.clear()
        self.reports.clear()

    def _append(self, output: Output) -> None:
        self._list.append(output)
        self._current[output.map] = output
