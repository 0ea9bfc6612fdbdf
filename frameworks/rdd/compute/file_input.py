"""Data sets of files: how files are cut into partitions, and how tasks read those."""

from __future__ import annotations

import codecs
import contextlib
import pickle
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, fields
from typing import IO, Any, Final

from frameworks.rdd.compute.lineage import Environment, Node
from frameworks.rdd.compute.paths import File, is_local, is_packed, opened, wrapped
from mesos_py.errors import InvalidValue

_CHUNK: Final = 1 << 20

# The most that is one partition of a text file: the block sizes that Hadoop takes for these.
_BLOCK: Final = 32 << 20
_REMOTE_BLOCK: Final = 128 << 20
# The last part of a file may be so much larger than the others.
_SLOP: Final = 1.1
_SURROGATE: Final = re.compile(rb"\xed[\xa0-\xbf][\x80-\xbf]?")


@dataclass(frozen=True, slots=True)
class Piece:
    """Of a file, from byte `begin` to before `end`."""

    url: str
    begin: int
    end: int


@dataclass(slots=True, eq=False)
class Pieces(Node):
    """`pieces[i]` is what partition i reads, with `read`."""

    pieces: Sequence[Sequence[Piece]] = field(kw_only=True)
    read: Callable[[Piece], Iterator[Any]] = field(kw_only=True)

    def __getstate__(self) -> tuple[None, dict[str, Any]]:
        # They go with the tasks, each with its own.
        state = {each.name: getattr(self, each.name) for each in fields(self)}
        return None, {**state, "pieces": ()}

    def payload(self, split: int) -> Sequence[Piece]:
        return self.pieces[split]

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        for piece in env.payload(self):
            yield from self.read(piece)


# ---- How files are cut -----------------------------------------------------------------------


def split_evenly(files: Sequence[File], wanted: int, record: int = 1) -> list[list[Piece]]:
    """About `wanted` partitions, more if they would be larger than a block; one piece in
    each, of whole records of `record` bytes.  Packed files are not cut."""
    goal = sum(file.size for file in files) // max(wanted, 1)
    found = []
    for file in files:
        block = _BLOCK if is_local(file.url) else _REMOTE_BLOCK
        size = max(record, min(goal, block) // record * record)
        begin = 0
        if not is_packed(file.url):
            while (file.size - begin) / size > _SLOP:
                found.append([Piece(file.url, begin, begin + size)])
                begin += size
        if begin < file.size or not file.size:
            found.append([Piece(file.url, begin, file.size)])
    return found


def whole(files: Sequence[File], wanted: int) -> list[list[Piece]]:
    """At most `wanted` partitions of whole files, about equally large."""
    most = -(-sum(file.size for file in files) // max(wanted, 1))
    found: list[list[Piece]] = []
    size = most + 1
    for file in files:
        if size >= max(most, 1):
            found.append([])
            size = 0
        found[-1].append(Piece(file.url, 0, file.size))
        size += file.size
    return found


def each_alone(files: Sequence[File]) -> list[list[Piece]]:
    return [[Piece(file.url, 0, file.size)] for file in files]


# ---- What runs in tasks ----------------------------------------------------------------------


def _open(url: str) -> IO[bytes]:
    fs, path = opened(url)
    file: IO[bytes] = fs.open(path, "rb")
    return file


@contextlib.contextmanager
def _decompressed(url: str) -> Iterator[IO[bytes]]:
    """Open a file, decompressing by its extension.  Errors of the codec name the file."""
    with _open(url) as file:
        try:
            with wrapped(file, url, "rb") as unpacked:
                yield unpacked
        except Exception as error:
            error.add_note(f"while reading {url}")
            raise


def _decode_invalid(data: bytes) -> str:
    """Replace invalid UTF-8 as Java does: one U+FFFD for a whole encoded surrogate."""
    return _SURROGATE.sub(b"\xff", data).decode("utf-8", "replace")


def text(piece: Piece) -> Iterator[str]:
    """Its lines, decoded; what is no UTF-8 becomes U+FFFD."""
    for line in lines(piece):
        try:
            yield line.decode()
        except UnicodeDecodeError:
            yield _decode_invalid(line)


def lines(piece: Piece) -> Iterator[bytes]:
    """Read the piece's lines, without LF, CR LF or CR and without the file's byte order mark.

    As in Hadoop, a line that starts exactly at the end of a piece belongs to that piece.
    """
    with _decompressed(piece.url) as file:
        if piece.begin:
            file.seek(piece.begin)
        found = _broken(file)
        first = next(found, b"")
        if not piece.begin and (line := first.removeprefix(codecs.BOM_UTF8)):
            yield line.rstrip(b"\r\n")
        at, bounded = piece.begin + len(first), not is_packed(piece.url)
        for line in found:
            if bounded and at > piece.end:
                return
            yield line.rstrip(b"\r\n")
            at += len(line)


def _broken(file: IO[bytes]) -> Iterator[bytes]:
    """Lines with what ends them."""
    rest: list[bytes] = []
    while chunk := file.read(_CHUNK):
        # Whether a CR ends a line, or an LF does that comes next, is seen with the next chunk.
        if b"\n" not in chunk and b"\r" not in chunk and not (rest and rest[-1].endswith(b"\r")):
            rest.append(chunk)
            continue
        *full, last = b"".join([*rest, chunk]).splitlines(keepends=True)
        if last.endswith(b"\n"):
            full.append(last)
            rest = []
        else:
            rest = [last]
        yield from full
    yield from b"".join(rest).splitlines(keepends=True)


def whole_text(piece: Piece) -> Iterator[tuple[str, str]]:
    with _decompressed(piece.url) as file:
        yield piece.url, _decode_invalid(file.read())


def whole_bytes(piece: Piece) -> Iterator[tuple[bytes, bytes]]:
    """Read as `whole_text` does, with both the URL and the content as bytes."""
    with _decompressed(piece.url) as file:
        yield piece.url.encode(errors="surrogateescape"), file.read()


def content_of(piece: Piece) -> Iterator[tuple[str, bytes]]:
    """(url, all that is in it), as it is."""
    with _open(piece.url) as file:
        yield piece.url, file.read()


def records(size: int, piece: Piece) -> Iterator[bytes]:
    """Raises InvalidValue if the last one is not whole."""
    with _open(piece.url) as file:
        file.seek(piece.begin)
        left = piece.end - piece.begin
        while left > 0:
            data = file.read(min(left, max(_CHUNK // size, 1) * size))
            if not data:
                raise InvalidValue("path", piece.url, "is shorter than it was")
            for begin in range(0, len(data), size):
                record = data[begin : begin + size]
                if len(record) < size:
                    raise InvalidValue(
                        "recordLength", size, f"{piece.url} is no whole number of records long"
                    )
                yield record
            left -= len(data)


def unpickled(piece: Piece) -> Iterator[Any]:
    """The elements of lists that were pickled one after the other."""
    with _open(piece.url) as file:
        while True:
            start = file.tell()
            try:
                batch = pickle.load(file)
            except EOFError:
                if file.seek(0, 2) > start:
                    raise InvalidValue("path", piece.url, "is truncated") from None
                return
            yield from batch
