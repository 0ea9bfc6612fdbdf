"""The tracker's write-ahead journal, stored as write-once files.

    journal/000003/00000000   begin: a tracker claimed epoch 3
    journal/000003/00000001   snapshot of all earlier entries
    journal/000003/00000002   entries of one round, and so on
    journal/000003/00000009   seal: another tracker ended epoch 3

Files are numbered consecutively and created exclusively. A successor fences the previous tracker by
creating its next file as a seal, so a stalled tracker fails on its next write, before it can act.
Once a later snapshot exists, a sealed epoch's files are deleted, except for the seal.

A file has a header line, one `OWNER JSON` line per entry, and a trailer with a count and checksum.
A file without a valid trailer is torn. It was never acted on and is ignored.
"""

from __future__ import annotations

import time
import zlib
from collections.abc import Callable, Iterable, Sequence
from typing import Final, Literal, NamedTuple

import msgspec

from frameworks.mapreduce.model.codec import FORMAT, check_version
from frameworks.mapreduce.tracker.state.directory import StateDirectory
from mesos_py.errors import (
    AlreadyExists,
    InvalidValue,
    MesosPyError,
    NotFound,
    Superseded,
    Unavailable,
)
from mesos_py.telemetry import logs

log = logs.get("mapreduce.journal")

# Write retry delays in seconds. After the last one the tracker exits.
PAUSES: Final = (0.1, 0.5, 2.0, 5.0, 10.0)
# Compact after this many files or bytes, but only once the log is as large as the last snapshot, to
# amortize the cost.
FILES: Final = 1000
BYTES: Final = 64 * 1024 * 1024
# Always compact at this count, because larger directories are slow to list.
MAX_FILES: Final = 20_000


class Entry(NamedTuple):
    """One JSON record. `owner` is its job id, or another token without spaces."""

    owner: str
    data: bytes


class _Header(msgspec.Struct, frozen=True):
    kind: Literal["begin", "snapshot", "log", "seal"]
    writer: str
    format: int = FORMAT


class _File(NamedTuple):
    kind: str
    writer: str
    entries: list[Entry]


class Journal:
    """The journal writer for one epoch, valid until another tracker takes over."""

    def __init__(
        self, directory: StateDirectory, writer: str, epoch: int, pause: Callable[[float], None]
    ) -> None:
        self.epoch = epoch
        self._directory = directory
        self._writer = writer
        self._pause = pause
        self._next = 1
        self._oldest = 0
        self._files = 0
        self._bytes = 0
        self._snapshot_bytes = 0

    @classmethod
    def take_over(
        cls, directory: StateDirectory, writer: str, pause: Callable[[float], None] = time.sleep
    ) -> tuple[Journal, list[Entry]]:
        """Claim a new epoch, fence the previous writer, and return the journal and its entries.

        `writer` must be unique. Call `begin` before appending. Raises InvalidValue for a corrupt
        journal, or Superseded if a concurrent takeover wins.
        """
        _check_format(directory)
        epoch = _claim(directory, writer)
        return cls(directory, writer, epoch, pause), _recover_entries(directory, writer, epoch)

    def begin(self, entries: Iterable[Entry]) -> None:
        """Write the epoch's initial snapshot and delete earlier epochs.

        Raises Superseded, or the file system's error once retries are exhausted.
        """
        self._write("snapshot", list(entries))
        for epoch in _epochs(self._directory):
            if epoch < self.epoch:
                # Keep the last file: it is the seal that fences the old writer.
                for number in _numbers(self._directory, epoch)[:-1]:
                    self._directory.remove(_name(epoch, number))

    def append(self, entries: Sequence[Entry]) -> None:
        """Append entries durably. Raises like `begin`, in which case they may still be stored."""
        if entries:
            self._write("log", entries)

    @property
    def needs_compaction(self) -> bool:
        """Whether the log has grown enough to need `compact`."""
        enough = self._files >= FILES or self._bytes >= BYTES
        return (enough and self._bytes >= self._snapshot_bytes) or self._files >= MAX_FILES

    def compact(self, keep: Callable[[str], bool]) -> None:
        """Replace the log with a snapshot of the entries whose owner passes `keep`."""
        found = _entries(self._directory, self.epoch) or []
        number = self._write("snapshot", [one for one in found if keep(one.owner)])
        for old in range(self._oldest, number):
            self._directory.remove(_name(self.epoch, old))
        self._oldest = number

    def is_superseded(self) -> bool:
        """Return whether another tracker has claimed a later epoch."""
        return _epochs(self._directory)[-1] != self.epoch

    # --- Writing ---------------------------------------------------------------------------------

    def _write(self, kind: Literal["snapshot", "log"], entries: Sequence[Entry]) -> int:
        data = _encode_file(_Header(kind, self._writer), entries)
        number = self._create(data)
        self._next = number + 1
        if kind == "snapshot":
            self._files, self._bytes, self._snapshot_bytes = 0, 0, len(data)
        else:
            self._files += 1
            self._bytes += len(data)
        return number

    def _create(self, data: bytes) -> int:
        """Create the next journal file, with retries, and return its number."""
        number = self._next
        for pause in (*PAUSES, None):
            name = _name(self.epoch, number)
            try:
                self._directory.create(name, data)
                return number
            except AlreadyExists:
                found = self._directory.read(name)
                if found == data:
                    # An earlier try succeeded, but its response was lost.
                    return number
                if not self._is_torn_of_ours(found):
                    raise Superseded(self.epoch, _epochs(self._directory)[-1]) from None
                number += 1
            except MesosPyError:
                raise
            except Exception as error:
                # Each fsspec backend has its own exception types.
                if pause is None:
                    raise
                log.warning(
                    "failed to write journal", url=self._directory.url_of(name), error=repr(error)
                )
                self._pause(pause)
        raise Unavailable(f"{self._directory.url_of(name)} could not be written", epoch=self.epoch)

    def _is_torn_of_ours(self, data: bytes) -> bool:
        if _is_complete(data):
            return False
        first = data.partition(b"\n")[0]
        return not first or self._writer.encode() in first


def has_entries(directory: StateDirectory, owner: str) -> bool:
    """Return whether the journal has any entry for `owner`, without modifying it."""
    return any(
        entry.owner == owner
        for epoch in _epochs(directory)
        for number in _numbers(directory, epoch)
        if (found := _read(directory, epoch, number)) is not None
        for entry in found.entries
    )


# --- Taking over ---------------------------------------------------------------------------------


def _check_format(directory: StateDirectory) -> None:
    """Refuse a journal in a newer format before a claim or seal fences off its tracker."""
    for epoch in reversed(_epochs(directory)):
        for number in reversed(_numbers(directory, epoch)):
            if _read(directory, epoch, number) is not None:
                return


def _claim(directory: StateDirectory, writer: str) -> int:
    begin = _encode_file(_Header("begin", writer), ())
    while True:
        epoch = max(_epochs(directory), default=0) + 1
        try:
            directory.create(_name(epoch, 0), begin)
        except AlreadyExists:
            continue
        return epoch


def _recover_entries(directory: StateDirectory, writer: str, epoch: int) -> list[Entry]:
    """Seal earlier epochs back to the latest snapshot, and return the entries from there."""
    for earlier in reversed([each for each in _epochs(directory) if each < epoch]):
        _seal(directory, writer, earlier)
        found = _entries(directory, earlier)
        if found is not None:
            return found
        # This epoch has no snapshot, so the one before it is still current.
    return []


def _seal(directory: StateDirectory, writer: str, epoch: int) -> None:
    while True:
        # The directory can be empty if its creator crashed or has not written yet.
        last = max(_numbers(directory, epoch), default=-1)
        found = _read(directory, epoch, last) if last >= 0 else None
        if found is not None and found.kind == "seal":
            return
        try:
            directory.create(_name(epoch, last + 1), _encode_file(_Header("seal", writer), ()))
        except AlreadyExists:
            continue


def _entries(directory: StateDirectory, epoch: int) -> list[Entry] | None:
    """Return an epoch's entries from its latest snapshot on, or None if it has no snapshot."""
    parts: list[list[Entry]] = []
    for number in reversed(_numbers(directory, epoch)):
        found = _read(directory, epoch, number)
        if found is None:
            continue
        parts.append(found.entries)
        if found.kind == "snapshot":
            return [entry for part in reversed(parts) for entry in part]
    return None


# --- Files ---------------------------------------------------------------------------------------


def _name(epoch: int, number: int) -> str:
    return f"journal/{epoch:06}/{number:08}"


def _epochs(directory: StateDirectory) -> list[int]:
    return sorted(int(name) for name in directory.names("journal") if name.isdecimal())


def _numbers(directory: StateDirectory, epoch: int) -> list[int]:
    names = directory.names(f"journal/{epoch:06}")
    return sorted(int(name) for name in names if name.isdecimal())


def _encode_file(header: _Header, entries: Iterable[Entry]) -> bytes:
    lines = [msgspec.json.encode(header)]
    lines += [entry.owner.encode() + b" " + entry.data for entry in entries]
    body = b"\n".join(lines) + b"\n"
    return body + b"end %d %08x\n" % (len(lines) - 1, zlib.crc32(body))


def _is_complete(data: bytes) -> bool:
    body, last = _split_trailer(data)
    return last == b"end %d %08x\n" % (body.count(b"\n") - 1, zlib.crc32(body))


def _split_trailer(data: bytes) -> tuple[bytes, bytes]:
    at = data.rfind(b"\n", 0, -1) + 1
    return data[:at], data[at:]


def _read(directory: StateDirectory, epoch: int, number: int) -> _File | None:
    """Read a journal file, returning None if it is torn or was deleted."""
    name = _name(epoch, number)
    try:
        data = directory.read(name)
    except NotFound:
        return None
    # Check the version first: a newer format may have another trailer and look torn.
    check_version(data.partition(b"\n")[0], directory.url_of(name))
    if not _is_complete(data):
        log.warning("skipping torn journal file", url=directory.url_of(name), size=len(data))
        return None
    header, *lines = _split_trailer(data)[0].removesuffix(b"\n").split(b"\n")
    try:
        found = msgspec.json.decode(header, type=_Header)
        entries = [_entry(line) for line in lines]
    except (msgspec.MsgspecError, ValueError) as error:
        raise InvalidValue(directory.url_of(name), header[:100], str(error)) from None
    return _File(found.kind, found.writer, entries)


def _entry(line: bytes) -> Entry:
    owner, space, data = line.partition(b" ")
    if not space:
        raise ValueError(f"not an entry: {line[:100]!r}")
    return Entry(owner.decode(), data)
