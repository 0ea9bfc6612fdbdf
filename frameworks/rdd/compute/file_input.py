"""File input: splitting files into partitions and reading them in tasks."""

from __future__ import annotations

import codecs
import contextlib
import re
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, fields
from typing import IO, Any, Final

from frameworks.rdd.compute.lineage import Environment, Node
from frameworks.rdd.compute.paths import File, is_compressed, is_local, resolve, wrap_codec
from frameworks.runtime import migrate
from mesos_py.errors import InvalidValue
from mesos_py.formats import check_format

PICKLE_FORMAT: Final = 1

_CHUNK: Final = 1 << 20

# Maximum split sizes: Hadoop's local and remote block sizes.
_BLOCK: Final = 32 << 20
_REMOTE_BLOCK: Final = 128 << 20
# A file's last split may exceed the split size by this factor.
_SLOP: Final = 1.1
_SURROGATE: Final = re.compile(rb"\xed[\xa0-\xbf][\x80-\xbf]?")


@dataclass(frozen=True, slots=True)
class FileSplit:
    """The byte range [begin, end) of a file."""

    url: str
    begin: int
    end: int


@dataclass(slots=True, eq=False)
class FileSource(Node):
    """A source node whose partition i applies `read` to each file split in `pieces[i]`."""

    pieces: Sequence[Sequence[FileSplit]] = field(kw_only=True)
    read: Callable[[FileSplit], Iterator[Any]] = field(kw_only=True)

    def __getstate__(self) -> tuple[None, dict[str, Any]]:
        # Each task receives its own splits as a payload.
        state = {each.name: getattr(self, each.name) for each in fields(self)}
        return None, {**state, "pieces": ()}

    def payload(self, split: int) -> Sequence[FileSplit]:
        return self.pieces[split]

    def compute(self, split: int, env: Environment) -> Iterator[Any]:
        for piece in env.payload(self):
            yield from self.read(piece)


# --- Splitting -----------------------------------------------------------------------------------


def split_evenly(files: Sequence[File], wanted: int, record: int = 1) -> list[list[FileSplit]]:
    """Split files into about `wanted` partitions, or more if they would exceed a block.

    Splits are aligned to `record` bytes. Compressed files are not split.
    """
    goal = sum(file.size for file in files) // max(wanted, 1)
    found = []
    for file in files:
        block = _BLOCK if is_local(file.url) else _REMOTE_BLOCK
        size = max(record, min(goal, block) // record * record)
        begin = 0
        if not is_compressed(file.url):
            while (file.size - begin) / size > _SLOP:
                found.append([FileSplit(file.url, begin, begin + size)])
                begin += size
        if begin < file.size or not file.size:
            found.append([FileSplit(file.url, begin, file.size)])
    return found


def group_files(files: Sequence[File], wanted: int) -> list[list[FileSplit]]:
    """Group whole files into at most `wanted` partitions of similar size."""
    limit = -(-sum(file.size for file in files) // max(wanted, 1))
    found: list[list[FileSplit]] = []
    size = limit + 1
    for file in files:
        if size >= max(limit, 1):
            found.append([])
            size = 0
        found[-1].append(FileSplit(file.url, 0, file.size))
        size += file.size
    return found


def one_per_file(files: Sequence[File]) -> list[list[FileSplit]]:
    return [[FileSplit(file.url, 0, file.size)] for file in files]


# --- Task side -----------------------------------------------------------------------------------


def _open(url: str) -> IO[bytes]:
    fs, path = resolve(url)
    file: IO[bytes] = fs.open(path, "rb")
    return file


@contextlib.contextmanager
def _decompressed(url: str) -> Iterator[IO[bytes]]:
    """Open a file, decompressing by its extension.  Errors of the codec name the file."""
    with _open(url) as file:
        try:
            with wrap_codec(file, url, "rb") as unpacked:
                yield unpacked
        except Exception as error:
            error.add_note(f"while reading {url}")
            raise


def _decode_invalid(data: bytes) -> str:
    """Replace invalid UTF-8 as Java does: one U+FFFD for a whole encoded surrogate."""
    return _SURROGATE.sub(b"\xff", data).decode("utf-8", "replace")


def read_text(piece: FileSplit) -> Iterator[str]:
    """Yield the split's lines as strings, replacing invalid UTF-8 with U+FFFD."""
    for line in read_lines(piece):
        try:
            yield line.decode()
        except UnicodeDecodeError:
            yield _decode_invalid(line)


def read_lines(piece: FileSplit) -> Iterator[bytes]:
    """Read the piece's lines, without LF, CR LF or CR and without the file's byte order mark.

    As in Hadoop, a line that starts exactly at the end of a piece belongs to that piece.
    """
    with _decompressed(piece.url) as file:
        if piece.begin:
            file.seek(piece.begin)
        found = _raw_lines(file)
        first = next(found, b"")
        if not piece.begin and (line := first.removeprefix(codecs.BOM_UTF8)):
            yield line.rstrip(b"\r\n")
        at, bounded = piece.begin + len(first), not is_compressed(piece.url)
        for line in found:
            if bounded and at > piece.end:
                return
            yield line.rstrip(b"\r\n")
            at += len(line)


def _raw_lines(file: IO[bytes]) -> Iterator[bytes]:
    """Yield the file's lines, including their terminators."""
    rest: list[bytes] = []
    while chunk := file.read(_CHUNK):
        # A trailing CR may be half of a CR LF; the next chunk decides.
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


def read_whole_text(piece: FileSplit) -> Iterator[tuple[str, str]]:
    with _decompressed(piece.url) as file:
        yield piece.url, _decode_invalid(file.read())


def read_whole_bytes(piece: FileSplit) -> Iterator[tuple[bytes, bytes]]:
    """Read as `read_whole_text` does, with both the URL and the content as bytes."""
    with _decompressed(piece.url) as file:
        yield piece.url.encode(errors="surrogateescape"), file.read()


def read_binary(piece: FileSplit) -> Iterator[tuple[str, bytes]]:
    """Yield (URL, content) for a whole file, without decompressing it."""
    with _open(piece.url) as file:
        yield piece.url, file.read()


def read_records(size: int, piece: FileSplit) -> Iterator[bytes]:
    """Yield records of `size` bytes. Raises InvalidValue if the last one is incomplete."""
    with _open(piece.url) as file:
        file.seek(piece.begin)
        left = piece.end - piece.begin
        while left > 0:
            data = file.read(min(left, max(_CHUNK // size, 1) * size))
            if not data:
                raise InvalidValue("path", piece.url, "was truncated after it was listed")
            for begin in range(0, len(data), size):
                record = data[begin : begin + size]
                if len(record) < size:
                    raise InvalidValue(
                        "recordLength",
                        size,
                        f"the size of {piece.url} is not a multiple of the record length",
                    )
                yield record
            left -= len(data)


def read_pickles(piece: FileSplit) -> Iterator[Any]:
    """Yield the elements of a pickle file or checkpoint, which is a sequence of pickled lists.

    A leading pickled integer is the format version. Version 1 is written without it. Raises
    UnsupportedFormat for a newer version and InvalidValue for a truncated file.
    """
    with _open(piece.url) as file:
        while True:
            start = file.tell()
            try:
                batch = migrate.load(file)
            except EOFError:
                if file.seek(0, 2) > start:
                    raise InvalidValue("path", piece.url, "is truncated") from None
                return
            if start == 0 and isinstance(batch, int):
                check_format(piece.url, batch, PICKLE_FORMAT)
            else:
                yield from batch
