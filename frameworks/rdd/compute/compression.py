"""File objects for `.deflate` and `.zst` files.  Closing one leaves the wrapped file open."""

from __future__ import annotations

import io
import zlib
from collections.abc import Callable
from typing import IO, Any, Final

# Small, because it is decompressed in one piece.
_CHUNK: Final = 4 << 10


def deflate(file: IO[bytes], mode: str) -> Any:
    if "r" in mode:
        return io.BufferedReader(_Reader(file, zlib.decompressobj))
    return io.BufferedWriter(_DeflateWriter(file))


def zstd(file: Any, mode: str) -> Any:
    import zstandard

    if "r" in mode:
        # zstandard.open takes a truncated file for a complete one.
        return io.BufferedReader(_Reader(file, zstandard.ZstdDecompressor().decompressobj))
    return zstandard.open(file, mode, closefd=False)


class _Reader(io.RawIOBase):
    """Reads concatenated streams; raises EOFError if the last is truncated."""

    def __init__(self, file: IO[bytes], decompressor: Callable[[], Any]) -> None:
        self._file = file
        self._decompressor = decompressor
        self._stream: Any = None
        self._input = b""
        self._output = io.BytesIO()

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not (count := self._output.readinto(buffer)):
            data, self._input = self._input or self._file.read(_CHUNK), b""
            if not data:
                if self._stream is not None:
                    raise EOFError("the compressed data is truncated")
                break
            self._stream = self._stream or self._decompressor()
            self._output = io.BytesIO(self._stream.decompress(data))
            if self._stream.eof:
                self._input, self._stream = self._stream.unused_data, None
        return count


class _DeflateWriter(io.RawIOBase):
    def __init__(self, file: IO[bytes]) -> None:
        self._file = file
        self._stream = zlib.compressobj()

    def writable(self) -> bool:
        return True

    def write(self, data: Any) -> int:
        self._file.write(self._stream.compress(data))
        return len(data)

    def close(self) -> None:
        if not self.closed:
            super().close()
            self._file.write(self._stream.flush())
