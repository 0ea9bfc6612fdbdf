"""Compression: gzip, bzip2, zstd and deflate, by name, Hadoop class or file extension."""

from __future__ import annotations

import bz2
import zlib
from abc import ABC, abstractmethod
from collections.abc import Iterable, Iterator
from typing import Any, Final, Protocol

import zstandard

from frameworks.common.hadoop_files import CODEC_EXTENSIONS
from frameworks.mapreduce.data.files import Unreadable
from mesos_py.base.spelling import did_you_mean
from mesos_py.errors import InvalidValue

# Approximate size of each decompressed block.
BLOCK: Final = 1 << 20


class Compressor(Protocol):
    """An incremental compressor. `flush` ends the stream."""

    def compress(self, data: bytes, /) -> bytes: ...

    def flush(self) -> bytes: ...


class Decompressor(ABC):
    """An incremental decompressor for one gzip member, bzip2 stream or zstd frame."""

    @abstractmethod
    def decompress(self, data: bytes) -> bytes:
        """Decompress part of `data`. An empty result means that more input is needed."""

    @property
    @abstractmethod
    def ended(self) -> bool: ...

    @property
    @abstractmethod
    def unconsumed(self) -> bytes:
        """The unconsumed input: data to pass in again or, at the end, the trailing bytes."""

    @property
    def has_more(self) -> bool:
        """Whether more output is available without further input."""
        return False


class _Gzip(Decompressor):
    def __init__(self, wbits: int = 31) -> None:
        self._inner = zlib.decompressobj(wbits)

    def decompress(self, data: bytes) -> bytes:
        return self._inner.decompress(data, BLOCK)

    @property
    def ended(self) -> bool:
        return self._inner.eof

    @property
    def unconsumed(self) -> bytes:
        return self._inner.unused_data if self._inner.eof else self._inner.unconsumed_tail


class _Bzip2(Decompressor):
    def __init__(self) -> None:
        self._inner = bz2.BZ2Decompressor()

    def decompress(self, data: bytes) -> bytes:
        return self._inner.decompress(data, BLOCK)

    @property
    def ended(self) -> bool:
        return self._inner.eof

    @property
    def unconsumed(self) -> bytes:
        return self._inner.unused_data if self._inner.eof else b""

    @property
    def has_more(self) -> bool:
        return not self._inner.eof and not self._inner.needs_input


class _Zstd(Decompressor):
    # zstd has no output limit, and 4 bytes can expand to 128 KiB. Feed small steps, and grow them
    # only while the output stays small.
    MIN_STEP: Final = 64
    MAX_STEP: Final = 4096

    def __init__(self) -> None:
        # Allow the largest window, to read files written with --long.
        self._inner: Any = zstandard.ZstdDecompressor(max_window_size=2**31).decompressobj()
        self._step = self.MIN_STEP
        self._unconsumed = b""

    def decompress(self, data: bytes) -> bytes:
        parts: list[bytes] = []
        size = at = 0
        while at < len(data) and size < BLOCK and not self._inner.eof:
            found = self._inner.decompress(data[at : at + self._step])
            at += self._step
            much = len(found) > BLOCK // 2
            self._step = self.MIN_STEP if much else min(self._step * 2, self.MAX_STEP)
            parts.append(found)
            size += len(found)
        self._unconsumed = (self._inner.unused_data if self._inner.eof else b"") + data[at:]
        return b"".join(parts)

    @property
    def ended(self) -> bool:
        return bool(self._inner.eof)

    @property
    def unconsumed(self) -> bytes:
        return self._unconsumed


class Codec(ABC):
    """A compression format, with its name and file extension (including the dot)."""

    name: str
    extension: str

    @abstractmethod
    def compressor(self) -> Compressor:
        """Return a deterministic compressor, which stores no timestamps or file names."""

    @abstractmethod
    def decompressor(self) -> Decompressor: ...

    def compress(self, data: bytes) -> bytes:
        """Compress `data` in one call."""
        compressor = self.compressor()
        return compressor.compress(data) + compressor.flush()

    def decompress(self, chunks: Iterable[bytes], url: str) -> Iterator[bytes]:
        """Yield non-empty decompressed blocks of up to about 1 MB.

        Concatenated members and trailing zero padding are accepted. Raises Unreadable for corrupt
        or truncated data.
        """
        member: Decompressor | None = None
        at = 0
        for chunk in chunks:
            data = chunk
            while data or (member is not None and member.has_more):
                if member is None:
                    if not (data.lstrip(b"\0") if at else data):
                        at += len(data)
                        break
                    member = self.decompressor()
                try:
                    found = member.decompress(data)
                except (zlib.error, OSError, EOFError, zstandard.ZstdError) as error:
                    raise Unreadable(url, f"is not valid {self.name} data: {error}", at) from None
                at += len(data) - len(member.unconsumed)
                data = member.unconsumed
                if member.ended:
                    member = None
                if found:
                    yield found
        if member is not None:
            raise Unreadable(url, f"is truncated: unexpected end of {self.name} data", at)


class Gzip(Codec):
    name = "gzip"
    extension = ".gz"

    def compressor(self) -> Compressor:
        return zlib.compressobj(6, zlib.DEFLATED, 31)

    def decompressor(self) -> Decompressor:
        return _Gzip()


class Bzip2(Codec):
    name = "bzip2"
    extension = ".bz2"

    def compressor(self) -> Compressor:
        return bz2.BZ2Compressor()

    def decompressor(self) -> Decompressor:
        return _Bzip2()


class Zstd(Codec):
    name = "zstd"
    extension = ".zst"

    def compressor(self) -> Compressor:
        return zstandard.ZstdCompressor(write_checksum=True).compressobj()

    def decompressor(self) -> Decompressor:
        return _Zstd()


class Deflate(Codec):
    """The zlib format, which is Hadoop's default."""

    name = "deflate"
    extension = ".deflate"

    def compressor(self) -> Compressor:
        return zlib.compressobj()

    def decompressor(self) -> Decompressor:
        return _Gzip(zlib.MAX_WBITS)


ALL: Final[tuple[Codec, ...]] = (Gzip(), Bzip2(), Zstd(), Deflate())

# Unsupported compression formats, which must not be read as text.
UNSUPPORTED: Final = (".lz4", ".lzo", ".lzo_deflate", ".lzma", ".snappy", ".xz")

_NAMES: Final = {
    **{codec.name: codec for codec in ALL},
    "gz": ALL[0],
    "bz2": ALL[1],
    "zst": ALL[2],
    "zstandard": ALL[2],
    **{
        f"org.apache.hadoop.io.compress.{name.lower()}": codec
        for name, extension in CODEC_EXTENSIONS.items()
        for codec in ALL
        if codec.extension == extension
    },
}


def by_name(field: str, text: str) -> Codec:
    """Look up a codec by name or Hadoop class. Raises InvalidValue naming `field`."""
    found = _NAMES.get(text.strip().lower())
    if found is None:
        known = [codec.name for codec in ALL]
        hint = did_you_mean(text.lower(), known, show=str)
        raise InvalidValue(field, text, f"is not one of {', '.join(known)}{hint}")
    return found


def by_extension(url: str) -> Codec | None:
    """Return a file's codec, or None if uncompressed. Raises InvalidValue if unsupported."""
    if url.endswith(UNSUPPORTED):
        known = ", ".join(codec.extension for codec in ALL)
        raise InvalidValue(
            "input", url, f"uses an unsupported compression format (supported: {known})"
        )
    return next((codec for codec in ALL if url.endswith(codec.extension)), None)
