"""Line reader for input splits.

A line starts at byte 0 and after each LF, CRLF or CR (only LF for raw records). It belongs to the
piece that contains its first byte, so adjacent pieces yield each line exactly once.
"""

from __future__ import annotations

import contextlib
import errno
import fcntl
import itertools
import os
import re
from codecs import BOM_UTF8
from collections.abc import Callable, Generator, Iterator, Mapping, Sequence
from typing import Final

from frameworks.mapreduce.data import codecs, files, formats
from frameworks.mapreduce.data.blocks import count_lines
from frameworks.mapreduce.data.files import Unreadable
from frameworks.mapreduce.data.formats import InputFormat
from frameworks.mapreduce.data.input import sources
from frameworks.mapreduce.data.input.sources import Source
from frameworks.mapreduce.model.job import Piece

# Initial read size when searching for a line end; doubled on each miss.
_SCAN: Final = 1 << 14
# Requested pipe capacity, and the maximum size of one sendfile call.
_PIPE: Final = 1 << 20
# Errors that mean the file system does not support sendfile.
_NO_SENDFILE: Final = (errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP)
# Errors from sendfile that concern the input file, not the pipe.
_BAD_FILE: Final = (errno.EIO, errno.ESTALE)
# Bounds memory use, since `blocks` and `lines` buffer whole lines.
MAX_LINE: Final = 1 << 30
_LF: Final = re.compile(rb"\n")
_LINE_END: Final = re.compile(rb"\r\n?|\n")


class LineReader:
    """A single-pass reader over the pieces of a split.

    Use one of `copy_to`, `blocks` or `lines`. A missing final newline is added. Reads raise
    Unreadable if a file is missing, corrupt or shorter than when the job was planned. Other threads
    may only read `position` and `records`.

    Args:
        count: Count records, which doubles the cost of sending an uncompressed file.
        chunk: Read size in bytes, or None for the source's default.
        offsets: Make `copy_to` prefix each line with its byte offset and a tab.
        form: The input format. Overrides `offsets`.
    """

    def __init__(
        self,
        pieces: Sequence[Piece],
        conf: Mapping[str, str],
        *,
        count: bool = True,
        chunk: int | None = None,
        offsets: bool = False,
        form: InputFormat | None = None,
    ) -> None:
        self._form = form or InputFormat(raw=formats.is_raw(conf), with_key=offsets)
        self._line_end = _LF if self._form.raw else _LINE_END
        self._pieces = tuple(pieces)
        self._conf = conf
        self._count = count
        self._chunk = chunk
        self._position = 0
        self._records = 0
        self._stopped = False

    @property
    def position(self) -> int:
        """The number of input bytes read so far."""
        return self._position

    @property
    def records(self) -> int:
        """The number of lines delivered so far, or 0 if counting is off."""
        return self._records

    @property
    def stopped(self) -> bool:
        """Whether `copy_to` stopped because the consumer closed its input."""
        return self._stopped

    def copy_to(self, fd: int, on_bytes: Callable[[int], None]) -> None:
        """Write all lines to a blocking descriptor and leave it open.

        `on_bytes` receives the size of each write. A broken pipe only sets `stopped`, since a
        program need not read all its input. Raises Unreadable, or OSError for other write errors.
        """
        with contextlib.suppress(OSError):  # not a pipe, or above the user's limit
            fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, _PIPE)
        try:
            for piece in self._pieces:
                self._copy(piece, fd, on_bytes)
        except BrokenPipeError, ConnectionResetError:
            self._stopped = True

    def blocks(self) -> Generator[bytes]:
        """Yield non-empty blocks of newline-terminated lines."""
        for piece in self._pieces:
            yield from self._blocks(piece)

    def lines(self) -> Generator[bytes]:
        """Yield lines without their newlines."""
        for block in self.blocks():
            yield from block[:-1].split(b"\n")

    def _blocks(self, piece: Piece) -> Generator[bytes]:
        rest: list[bytes] = []
        held = 0
        for chunk in self._chunks(piece):
            cut = chunk.rfind(b"\n") + 1
            if not cut:
                rest.append(chunk)
                held += len(chunk)
                _check_length(piece, held)
                continue
            yield b"".join((*rest, chunk[:cut]))
            rest = [chunk[cut:]] if cut < len(chunk) else []
            held = len(chunk) - cut

    def _formatted(self, piece: Piece) -> Iterator[bytes]:
        """Yield blocks of mapper input for formats that need work on each record."""
        form = self._form
        ending = re.compile(re.escape(form.delimiter)) if form.delimiter else self._line_end
        held = bytearray()
        with sources.open_source(piece.url, self._conf, self._chunk) as source:
            at, chunks = self._content(source, piece)
            # A byte order mark counts towards the first record, whose offset stays 0.
            offset = at if piece.start else 0
            for chunk in itertools.chain(chunks, (b"",)):
                scanned = max(0, len(held) - max(len(form.delimiter), 1))
                held += chunk
                # A trailing CR may be the first half of a CRLF.
                limit = len(held) - (ending is _LINE_END and chunk.endswith(b"\r"))
                lines, used = [], 0
                for cut, end in [each.span() for each in ending.finditer(held, scanned, limit)]:
                    lines.append(form.line(offset, bytes(held[used:cut])))
                    offset, used = at + end, end
                del held[:used]
                at += used
                _check_length(piece, len(held))
                if held and not chunk:
                    lines.append(form.line(offset, bytes(held)))
                self._records += len(lines) if self._count else 0
                yield b"".join(lines)

    def _copy(self, piece: Piece, fd: int, on_bytes: Callable[[int], None]) -> None:
        if not self._form.is_plain:
            self._write(self._formatted(piece), fd, on_bytes)
        elif piece.length >= 0 and codecs.by_extension(piece.url) is None:
            with sources.open_source(piece.url, self._conf, self._chunk) as source:
                begin, end = self._bounds(source, piece)
                if source.fd is not None and end - begin > source.chunk:
                    self._send(source.fd, source, begin, end, fd, on_bytes)
                else:
                    self._write(self._text(source, begin, end), fd, on_bytes)
        else:
            self._write(self._chunks(piece), fd, on_bytes)

    def _write(self, chunks: Iterator[bytes], fd: int, on_bytes: Callable[[int], None]) -> None:
        for chunk in chunks:
            left = memoryview(chunk)
            while left:
                written = os.write(fd, left)
                on_bytes(written)
                left = left[written:]

    def _send(
        self,
        plain: int,
        source: Source,
        begin: int,
        end: int,
        fd: int,
        on_bytes: Callable[[int], None],
    ) -> None:
        # sendfile avoids copying the data through this process.
        raw = self._form.raw
        at = begin
        while at < end:
            size = min(_PIPE, end - at)
            ahead = source.at(at, size) if self._count or not raw else b""
            if not raw and b"\r" in ahead:
                self._write(self._text(source, at, end), fd, on_bytes)
                return
            try:
                sent = os.sendfile(fd, plain, at, len(ahead) or size)
            except OSError as error:
                if error.errno in _NO_SENDFILE:
                    self._write(self._text(source, at, end), fd, on_bytes)
                    return
                if error.errno in _BAD_FILE:
                    raise Unreadable(source.url, files.describe_error(error), at) from error
                raise
            if not sent:
                raise Unreadable(source.url, "was truncated while being read", at)
            if self._count:
                self._records += count_lines(ahead[:sent])
            at += sent
            self._position += sent
            on_bytes(sent)
        if source.at(end - 1, 1) != b"\n":
            self._write(iter((self._counted(b"\n"),)), fd, on_bytes)

    def _chunks(self, piece: Piece) -> Iterator[bytes]:
        """Yield the piece's data in chunks, ending with a newline."""
        with sources.open_source(piece.url, self._conf, self._chunk) as source:
            yield from self._terminated(self._content(source, piece)[1])

    def _content(self, source: Source, piece: Piece) -> tuple[int, Iterator[bytes]]:
        """Return the offset and the decompressed bytes of the piece's records."""
        codec = codecs.by_extension(piece.url)
        if codec is None and piece.length >= 0:
            begin, end = self._bounds(source, piece)
            return begin, self._range(source, begin, end)
        chunks = self._read_all(source)
        if codec is not None:
            chunks = codec.decompress(chunks, piece.url)
        if self._form.raw:
            return 0, chunks
        head = b""
        while len(head) < len(BOM_UTF8) and (chunk := next(chunks, b"")):
            head += chunk
        rest = head.removeprefix(BOM_UTF8)
        return len(head) - len(rest), itertools.chain((rest,) if rest else (), chunks)

    def _read_all(self, source: Source) -> Iterator[bytes]:
        for chunk in source.range(0, 1 << 62):
            yield chunk
            self._position += len(chunk)

    def _text(self, source: Source, begin: int, end: int) -> Iterator[bytes]:
        return self._terminated(self._range(source, begin, end))

    def _range(self, source: Source, begin: int, end: int) -> Iterator[bytes]:
        at = begin
        for chunk in source.range(begin, end):
            yield chunk
            at += len(chunk)
            self._position += len(chunk)
        if at < end:
            raise Unreadable(source.url, "was truncated while being read", at)

    def _terminated(self, chunks: Iterator[bytes]) -> Iterator[bytes]:
        """End every line with LF, including the last."""
        last = b"\n"
        for chunk in chunks if self._form.raw else formats.unix_lines(chunks):
            yield self._counted(chunk)
            last = chunk[-1:]
        if last != b"\n":
            yield self._counted(b"\n")

    def _counted(self, chunk: bytes) -> bytes:
        if self._count:
            self._records += chunk.count(b"\n")
        return chunk

    def _bounds(self, source: Source, piece: Piece) -> tuple[int, int]:
        """Return where the lines of the piece begin and end."""
        stop = piece.start + piece.length
        if 0 <= source.size < stop:
            why = f"has {source.size} bytes, but had at least {stop} when the job was planned"
            raise Unreadable(piece.url, why)
        # Lines that start after the piece belong to the next one, so stop searching there.
        begin = _line_at(source, piece.start, stop - 1, self._line_end)
        if begin >= stop:
            return begin, begin
        if begin == 0 and not self._form.raw:
            head = b"".join(source.range(0, len(BOM_UTF8)))
            begin = len(head) if head == BOM_UTF8 else 0
        return begin, _line_at(source, stop, 1 << 62, self._line_end)


def _check_length(piece: Piece, held: int) -> None:
    if held > MAX_LINE:
        raise Unreadable(piece.url, f"a line is longer than {MAX_LINE} bytes; is it text?")


def _line_at(source: Source, position: int, limit: int, ending: re.Pattern[bytes]) -> int:
    """Return the offset of the first line that starts at or after `position`.

    Return the file size at EOF, or `limit + 1` if no line ends before `limit`.
    """
    if position == 0:
        return 0
    at = position - 1
    step = min(_SCAN, source.chunk)
    while at < limit:
        found = source.at(at, min(step, limit - at))
        if not found:
            return at
        if match := ending.search(found):
            end = at + match.end()
            return end + (match[0] == b"\r" and source.at(end, 1) == b"\n")
        at += len(found)
        step = min(step * 2, source.chunk)
    return limit + 1
