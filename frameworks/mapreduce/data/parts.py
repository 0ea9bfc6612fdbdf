"""Atomic writing of part files."""

from __future__ import annotations

import contextlib
import os
import uuid
from abc import ABC, abstractmethod
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data import codecs, files
from frameworks.mapreduce.data.codecs import Codec
from mesos_py.errors import InternalError

_BUFFER: Final = 1 << 20


def output_codec(conf: Mapping[str, str]) -> Codec | None:
    """Return the codec for job output, or None if uncompressed. Raises InvalidValue."""
    if not properties.COMPRESS_OUTPUT.of(conf):
        return None
    name = properties.OUTPUT_CODEC
    return codecs.by_name(name.name, name.of(conf))


def part_name(number: int, codec: Codec | None) -> str:
    """Return a part file name in Hadoop's format, such as part-00000.gz."""
    return f"part-{number:05}{codec.extension if codec else ''}"


class PartWriter:
    """A writer whose file appears under its final name only on `commit`.

    Parent directories are created. An existing file is replaced, which is safe because each attempt
    has its own path. File system errors propagate. Use it as a context manager, or call `abort` if
    `commit` is not reached.
    """

    def __init__(self, url: str, codec: Codec | None, *, conf: Mapping[str, str]) -> None:
        fs, path = files.resolve(url, conf, "output")
        self._out: _Out = _Local(path) if files.is_local(fs) else _Remote(fs, path)
        self._compressor = codec.compressor() if codec is not None else None
        self._size = 0
        self._done = False

    def write(self, block: bytes) -> None:
        """Append data, compressing it if a codec is set."""
        self._put(self._compressor.compress(block) if self._compressor else block)

    def commit(self) -> int:
        """Durably publish the file and return its stored size in bytes."""
        if self._done:
            raise InternalError("part file was already committed or aborted")
        if self._compressor is not None:
            self._put(self._compressor.flush())
        self._out.finish()
        self._done = True
        return self._size

    def abort(self) -> None:
        """Discard an uncommitted file. Idempotent, and never raises."""
        if self._done:
            return
        self._done = True
        # Do not mask the error that caused the abort.
        with contextlib.suppress(Exception):
            self._out.drop()

    def __enter__(self) -> PartWriter:
        return self

    def __exit__(self, *_: object) -> None:
        self.abort()

    def _put(self, data: bytes) -> None:
        if data:
            self._out.write(data)
            self._size += len(data)


class _Out(ABC):
    @abstractmethod
    def write(self, data: bytes) -> None: ...

    @abstractmethod
    def finish(self) -> None: ...

    @abstractmethod
    def drop(self) -> None: ...


def _temporary_path(path: str) -> str:
    """Return a temporary sibling path that input listings treat as hidden."""
    directory, _, name = path.rpartition("/")
    return f"{directory}/_{name}.{uuid.uuid4().hex[:12]}"


class _Local(_Out):
    def __init__(self, path: str) -> None:
        self._path = Path(path)
        self._temporary = Path(_temporary_path(path))
        self._path.parent.mkdir(parents=True, exist_ok=True)
        self._file = self._temporary.open("xb", buffering=_BUFFER)

    def write(self, data: bytes) -> None:
        self._file.write(data)

    def finish(self) -> None:
        self._file.flush()
        os.fsync(self._file.fileno())
        self._file.close()
        self._temporary.replace(self._path)
        files.sync_directory(self._path.parent)

    def drop(self) -> None:
        # Unlink first: close flushes the buffer, which fails on a full disk.
        self._temporary.unlink(missing_ok=True)
        self._file.close()


class _Remote(_Out):
    """Output to a remote file system: a deferred upload on object stores, a rename elsewhere."""

    def __init__(self, fs: Any, path: str) -> None:
        self._fs = fs
        self._path = path
        self._whole = files.has_atomic_writes(fs)
        self._temporary = path if self._whole else _temporary_path(path)
        if not self._whole and "/" in path.strip("/"):
            fs.makedirs(path.rpartition("/")[0], exist_ok=True)
        options = {"autocommit": False} if self._whole else {}
        self._file: Any = fs.open(self._temporary, "wb", **options)

    def write(self, data: bytes) -> None:
        self._file.write(data)

    def finish(self) -> None:
        self._file.close()
        if self._whole:
            self._file.commit()
        else:
            files.move(self._fs, self._temporary, self._path)

    def drop(self) -> None:
        if self._whole:
            self._file.discard()
            # Otherwise the file's finalizer would complete the upload.
            with contextlib.suppress(AttributeError):
                self._file.closed = True
            return
        try:
            self._file.close()
        finally:
            self._fs.rm_file(self._temporary)
