"""Random-access readers for local and remote files. I/O errors become Unreadable."""

from __future__ import annotations

import os
import stat
from abc import ABC, abstractmethod
from collections.abc import Iterator, Mapping
from typing import Any, Final

from frameworks.mapreduce.data import files
from frameworks.mapreduce.data.files import Unreadable

# Read sizes. Remote reads are larger because each one costs a request.
LOCAL_CHUNK: Final = 1 << 18
REMOTE_CHUNK: Final = 4 << 20


class Source(ABC):
    """An open input file. `chunk` is its preferred read size in bytes."""

    url: str
    chunk: int

    @abstractmethod
    def at(self, offset: int, size: int) -> bytes:
        """Read up to `size` bytes at `offset`, returning b"" only at EOF. Raises Unreadable."""

    @property
    @abstractmethod
    def size(self) -> int:
        """The file size in bytes, or -1 if unknown."""

    @property
    def fd(self) -> int | None:
        """The descriptor of a local file, for sendfile, or None."""
        return None

    @abstractmethod
    def close(self) -> None: ...

    def range(self, begin: int, end: int) -> Iterator[bytes]:
        """Yield chunks from offset `begin` up to `end` or EOF."""
        while begin < end and (found := self.at(begin, min(self.chunk, end - begin))):
            yield found
            begin += len(found)

    def __enter__(self) -> Source:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()


class _Local(Source):
    def __init__(self, url: str, path: str, chunk: int) -> None:
        self.url = url
        self.chunk = chunk
        # Without O_NONBLOCK, opening a FIFO would wait for a writer.
        with files.reading(url):
            self._fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        found = os.fstat(self._fd)
        if not stat.S_ISREG(found.st_mode):
            os.close(self._fd)
            raise Unreadable(url, "is not a regular file")
        self._size = found.st_size

    def at(self, offset: int, size: int) -> bytes:
        try:
            return os.pread(self._fd, size, offset)
        except OSError as error:
            raise Unreadable(self.url, files.describe_error(error), offset) from error

    @property
    def size(self) -> int:
        return self._size

    @property
    def fd(self) -> int | None:
        return self._fd

    def close(self) -> None:
        os.close(self._fd)


class _Remote(Source):
    def __init__(self, url: str, fs: Any, path: str, chunk: int) -> None:
        self.url = url
        self.chunk = chunk
        with files.reading(url):
            # Read-ahead costs more than it saves here.
            self._file = fs.open(path, "rb", cache_type="none")
        size = getattr(self._file, "size", None)
        self._size = size if isinstance(size, int) else -1

    def at(self, offset: int, size: int) -> bytes:
        try:
            self._file.seek(offset)
            found: bytes = self._file.read(size)
        except Exception as error:
            # Each fsspec backend has its own exception types.
            raise Unreadable(self.url, files.describe_error(error), offset) from error
        return found

    @property
    def size(self) -> int:
        return self._size

    def close(self) -> None:
        self._file.close()


def open_source(url: str, conf: Mapping[str, str], chunk: int | None = None) -> Source:
    """Open an input file. Raises Unreadable, or InvalidValue for an unusable file system."""
    # Bypass fsspec for local URLs, since a split may have thousands of small files.
    local = files.local_path(url)
    if local is not None:
        return _Local(url, local, chunk or LOCAL_CHUNK)
    fs, path = files.resolve(url, conf, "input")
    if files.is_local(fs):
        return _Local(url, path, chunk or LOCAL_CHUNK)
    return _Remote(url, fs, path, chunk or REMOTE_CHUNK)
