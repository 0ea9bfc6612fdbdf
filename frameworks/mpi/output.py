"""Forwarding of rank output to the local stdout and stderr."""

from __future__ import annotations

from frameworks.mpi.core.streams import Chunk
from mesos_py.output.lines import Prefixed
from mesos_py.output.sink import Sink


class Output:
    """A writer for rank output that can prefix each line with its rank.

    The first write to a closed pipe raises BrokenPipeError and sets `broken`.
    """

    def __init__(self, *, prefix: bool) -> None:
        self._sink = Sink()
        self._prefix = prefix
        self._lines: dict[tuple[str, int], Prefixed] = {}
        self.broken = False

    async def write(self, stream: str, text: Chunk) -> None:
        """Write a chunk to "stdout" or "stderr". Launcher output is never prefixed."""
        data = text.data
        if self._prefix and text.rank is not None:
            key = stream, text.rank
            if key not in self._lines:
                self._lines[key] = Prefixed(f"[{text.rank}] ".encode())
            data = self._lines[key].lines(data) + self._lines[key].progress()
        await self._put(stream, data)

    async def end(self) -> None:
        """Flush unterminated lines, adding a newline to each."""
        lines, self._lines = self._lines, {}
        for (stream, _), each in lines.items():
            await self._put(stream, each.end())

    async def _put(self, stream: str, data: bytes) -> None:
        if data and not self.broken:
            try:
                await self._sink.write(stream, data)
            except BrokenPipeError:
                self.broken = True
                raise
