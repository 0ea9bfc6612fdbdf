"""The audit log: one JSON object per line for each change and each denial."""

from __future__ import annotations

import asyncio
import functools
import json
import os
import time
from collections import Counter
from pathlib import Path
from typing import Final

from mesos_py.errors import InvalidValue, shortened
from mesos_py.telemetry import logs
from mesos_py.telemetry.background_writer import BackgroundWriter, may_block

log = logs.get("security")

# Records are written in batches, at most this long after the event.
FLUSH_S: Final = 0.1
# Per principal, so that one client can neither fill the disk nor hide the denials of another.
MAX_DENIALS_PER_FLUSH: Final = 20
MAX_VALUE_CHARS: Final = 1000

_encode: Final = json.JSONEncoder(separators=(",", ":"), default=str).encode


class AuditLog:
    """An append-only file that is reopened after rotation. Use from the event loop thread."""

    def __init__(self, path: Path) -> None:
        """Open the file, creating it for its owner only. Raises InvalidValue."""
        self._path = path
        try:
            path.parent.mkdir(parents=True, exist_ok=True)
            self._fd = self._open()
        except OSError as error:
            raise InvalidValue(
                "audit-log", str(path), f"cannot be opened: {error.strerror}"
            ) from None
        self._pending: list[tuple[float, dict[str, object]]] = []
        self._denials: Counter[object] = Counter()
        self._timer: asyncio.TimerHandle | None = None
        self._writer = BackgroundWriter(self._fd) if may_block(self._fd) else None
        self._lost = 0
        self._failing = False

    @property
    def lost(self) -> int:
        """The number of records that could not be written."""
        return self._lost + (self._writer.failed_lines if self._writer is not None else 0)

    def write(self, record: dict[str, object]) -> None:
        """Queue a record."""
        if record["outcome"] != "allowed":
            self._denials[record["principal"]] += 1
            if self._denials[record["principal"]] > MAX_DENIALS_PER_FLUSH:
                return
        self._pending.append((time.time(), record))
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(FLUSH_S, self.flush)

    def flush(self) -> None:
        """Write the queued records. A failure is logged and counted, and the daemon continues."""
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        records, self._pending = self._pending, []
        for principal, count in self._denials.items():
            if (omitted := count - MAX_DENIALS_PER_FLUSH) > 0:
                summary = {"outcome": "denied", "principal": principal, "omitted": omitted}
                records.append((time.time(), summary))
        self._denials.clear()
        if not records or self._fd < 0:
            return
        data = "".join(_line(wall_s, record) for wall_s, record in records).encode()
        try:
            if self._writer is None:
                self._reopen_if_rotated()
                while data:
                    data = data[os.write(self._fd, data) :]
            elif not self._writer.write(data):
                raise BlockingIOError("its reader is too slow")
        except OSError as error:
            self._lost += data.count(b"\n")
            if not self._failing:
                log.error("cannot write the audit log", path=str(self._path), error=error)
            self._failing = True
        else:
            self._failing = False

    def close(self) -> None:
        """Flush and close the file. Idempotent."""
        self.flush()
        if self._fd >= 0:
            if self._writer is not None:
                self._writer.close()
            os.close(self._fd)
            self._fd = -1

    def _open(self) -> int:
        return os.open(self._path, os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def _reopen_if_rotated(self) -> None:
        if not self._path.exists() or not os.path.samestat(self._path.stat(), os.fstat(self._fd)):
            old, self._fd = self._fd, self._open()
            os.close(old)


@functools.lru_cache(maxsize=1)
def _second(wall_s: int) -> str:
    return time.strftime("%Y-%m-%dT%H:%M:%S", time.gmtime(wall_s))


def _line(wall_s: float, record: dict[str, object]) -> str:
    stamp = _second(int(wall_s))
    content: dict[str, object] = {"time": f"{stamp}.{int(wall_s % 1 * 1000):03}Z"}
    for key, value in record.items():
        is_long = isinstance(value, str) and len(value) > MAX_VALUE_CHARS
        content[key] = shortened(value, MAX_VALUE_CHARS) if is_long else value
    return _encode(content) + "\n"
