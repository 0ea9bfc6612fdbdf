"""The backup file, format 1. All functions block.

```
mesos-py backup 1\\n
length, Header        lengths have 8 bytes, big-endian; the messages are in backup.proto
length, Snapshot      compressed with Zstandard
upload contents       in the order and with the sizes of Header.uploads
SHA-256               of everything before it
```
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import tempfile
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Final

from google.protobuf.message import DecodeError

from master.registry.snapshot import Snapshot, uploads_of
from mesos_py.errors import InvalidValue
from mesos_py.formats import check_format
from mesos_py.v1.backup_pb2 import Header
from mesos_py.v1.transfer_pb2 import PutUploadRequest
from mesos_py.version import VERSION

FORMAT: Final = 1
PARTIAL: Final = ".part"
CHUNK_BYTES: Final = 512 * 1024
_FIRST_LINE: Final = re.compile(rb"mesos-py backup (\d+)\n")
_LENGTH_BYTES: Final = 8
_CHECKSUM_BYTES: Final = 32


class Encoder:
    """The encoder of one backup file. It keeps the uploaded files open until `close`."""

    def __init__(self, snapshot: Snapshot, files: dict[tuple[str, str], IO[bytes]]) -> None:
        """Take ownership of the open uploads in `files`, by (user, digest). Call `prepare` next."""
        self._snapshot = snapshot
        self._files = files
        self._start = b""
        self.header = Header(release=VERSION)
        self.header.time.nanoseconds = time.time_ns()

    def prepare(self) -> None:
        """Compress the records, and list the uploads as intact or missing. Raises OSError."""
        header = self.header
        header.cluster_id, header.jobs = self._snapshot.cluster_id, self._snapshot.jobs
        for user, digest in uploads_of(self._snapshot.records):
            file = self._files.get((user, digest))
            if file is not None and _checksum(file, _size(file)).hex() == digest:
                header.uploads.add(user=user, digest=digest, size=_size(file))
            else:
                header.missing_uploads.add(user=user, digest=digest)
        self._start = b"mesos-py backup %d\n" % FORMAT
        for section in (header.SerializeToString(), self._snapshot.pack()):
            self._start += len(section).to_bytes(_LENGTH_BYTES) + section

    @property
    def size(self) -> int:
        return len(self._start) + sum(each.size for each in self.header.uploads) + _CHECKSUM_BYTES

    def chunks(self) -> Iterator[bytes]:
        """Yield the content of the file. Raises OSError."""
        checksum = hashlib.sha256(self._start)
        for offset in range(0, len(self._start), CHUNK_BYTES):
            yield self._start[offset : offset + CHUNK_BYTES]
        for upload in self.header.uploads:
            for chunk in _chunks(self._files[upload.user, upload.digest], upload.size):
                checksum.update(chunk)
                yield chunk
        yield checksum.digest()

    def close(self) -> None:
        for file in self._files.values():
            file.close()


@dataclass(frozen=True, slots=True)
class Backup:
    """A verified backup file, which must stay open for `send_uploads`."""

    header: Header
    snapshot: Snapshot
    size: int
    _file: IO[bytes]
    _uploads_offset: int

    def send_uploads(self, put: Callable[[PutUploadRequest], int]) -> None:
        """Send the backup's uploads to an upload store, skipping data that the store has.

        `put` sends one chunk, and returns how many bytes of that upload the store now has.
        """
        start = self._uploads_offset
        for each in self.header.uploads:
            offset, data = 0, b""
            while offset < each.size:
                part = PutUploadRequest(user=each.user, digest=each.digest, size=each.size)
                part.durable, part.offset, part.data = True, offset, data
                offset = put(part)
                length = min(CHUNK_BYTES, each.size - offset)
                data = os.pread(self._file.fileno(), length, start + offset)
                if len(data) < length:
                    raise _damaged(str(self._file.name), "it was truncated while in use")
            start += each.size


def read_header(file: IO[bytes], name: str) -> Header:
    """Read the header without verifying the file. Raises InvalidValue or OSError."""
    if not file.seekable():
        raise InvalidValue("backup", name, "must be a regular file")
    file.seek(0)
    if (match := _FIRST_LINE.fullmatch(file.readline(32))) is None:
        raise InvalidValue("backup", name, "is not a file of `mesos-py registry backup`")
    check_format(name, int(match[1]), FORMAT)
    try:
        return Header.FromString(_read_section(file, name))
    except DecodeError:
        raise _damaged(name, "its header is invalid") from None


def read(file: IO[bytes], name: str) -> Backup:
    """Verify a whole file and decode its records. Raises MesosPyError or OSError."""
    header, end = read_header(file, name), max(_size(file) - _CHECKSUM_BYTES, 0)
    if _checksum(file, end) != os.pread(file.fileno(), _CHECKSUM_BYTES, end):
        raise _damaged(name, "its checksum does not match")
    snapshot = Snapshot.unpack(_read_section(file, name), name)
    if file.tell() + sum(each.size for each in header.uploads) != end:
        raise _damaged(name, "its size does not match its header")
    return Backup(header, snapshot, _size(file), file, file.tell())


def write(path: Path, chunks: Iterator[bytes]) -> Backup:
    """Write a backup with mode 0600, replacing `path` only after fsync and verification.

    Raises MesosPyError or OSError.
    """
    target = path.resolve()
    if path.exists() and not path.is_file():
        raise InvalidValue("backup", str(path), "must be a regular file")
    try:
        fd, temporary = tempfile.mkstemp(PARTIAL, f".{target.name}.", target.parent)
    except OSError as error:
        raise InvalidValue("backup", str(path), f"cannot be written: {error.strerror}") from None
    with contextlib.ExitStack() as stack:
        stack.callback(Path(temporary).unlink, missing_ok=True)
        file = stack.enter_context(os.fdopen(fd, "w+b"))
        file.writelines(chunks)
        file.flush()
        os.fsync(fd)
        backup = read(file, str(path))
        Path(temporary).replace(target)
        directory = os.open(target.parent, os.O_RDONLY)
        stack.callback(os.close, directory)
        os.fsync(directory)
    return backup


def _read_section(file: IO[bytes], name: str) -> bytes:
    length = int.from_bytes(file.read(_LENGTH_BYTES))
    if length > _size(file) - file.tell():
        raise _damaged(name, "it is truncated")
    return file.read(length)


def _size(file: IO[bytes]) -> int:
    return os.fstat(file.fileno()).st_size


def _chunks(file: IO[bytes], size: int) -> Iterator[bytes]:
    # Use pread, because the descriptor shares its file position with the upload store.
    for offset in range(0, size, CHUNK_BYTES):
        yield os.pread(file.fileno(), min(CHUNK_BYTES, size - offset), offset)


def _checksum(file: IO[bytes], size: int) -> bytes:
    checksum = hashlib.sha256()
    for chunk in _chunks(file, size):
        checksum.update(chunk)
    return checksum.digest()


def _damaged(name: str, why: str) -> InvalidValue:
    return InvalidValue("backup", name, f"is damaged: {why}")
