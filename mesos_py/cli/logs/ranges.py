"""Find the end of a sandbox file, and the start of its last lines."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from mesos_py.model.work_names import TaskKey
    from mesos_py.operator import LogPart, OperatorClient

# --tail searches backwards for line breaks, in windows that grow from the first size to the second.
FIRST_LOOK_BYTES = 64 * 1024
MAX_LOOK_BYTES = 4 * 1024 * 1024


def parts_before(end: int | None, parts: Iterable[LogPart]) -> Iterator[LogPart]:
    """Yield a file's parts up to the offset `end`, which omits what the task has written since."""
    for part in parts:
        if end is not None and part.offset + len(part.data) > end:
            yield part._replace(data=part.data[: max(0, end - part.offset)])
            return
        yield part


def end_of(client: OperatorClient, task: TaskKey, name: str) -> int:
    """Return the current end offset of a sandbox file."""
    parts = list(client.read_log(*task, name, offset=-1, length=1))
    return parts[-1].offset + len(parts[-1].data) if parts else 0


def range_of_last_lines(
    client: OperatorClient, task: TaskKey, name: str, lines: int
) -> tuple[int, int]:
    """Return the offsets at which a file's last `lines` lines now start and end."""
    stop = end = end_of(client, task, name)
    window_bytes = FIRST_LOOK_BYTES
    while stop and lines:
        start = max(0, stop - window_bytes)
        parts = list(client.read_log(*task, name, offset=start, length=stop - start))
        # Rotation may have discarded the bytes at `start`.
        first = parts[0].offset if parts else start
        data = b"".join(part.data for part in parts)[: max(0, stop - first)]
        if stop == end:
            # The file's last newline does not begin a line.
            data = data.removesuffix(b"\n")
        if (begin := last_lines_begin(data + b"\n", lines)) is not None:
            return first + begin, end
        if first > start:
            return 0, end
        lines -= data.count(b"\n")
        stop, window_bytes = start, min(4 * window_bytes, MAX_LOOK_BYTES)
    return stop, end


def last_lines_begin(data: bytes, lines: int) -> int | None:
    """Return the offset of the last `lines` lines, or None if `data` has no earlier line."""
    at = len(data) - data.endswith(b"\n")
    if lines == 0:
        return len(data)
    for _ in range(lines):
        at = data.rfind(b"\n", 0, at)
        if at < 0:
            return None
    return at + 1
