"""Reading a split: lines, each of which belongs to the piece of the file it begins in.

A line begins at byte 0 and after each LF, CRLF or CR (raw records: LF only).  So a piece goes
from the first line that begins at its start or later to the first that begins at its end or
later, and pieces that follow one another have each line once, however they were cut.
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
from frameworks.mapreduce.data.blocks import lines_in
from frameworks.mapreduce.data.files import Unreadable
from frameworks.mapreduce.data.formats import InputFormat
from frameworks.mapreduce.data.input import sources
from frameworks.mapreduce.data.input.sources import Source
from frameworks.mapreduce.model.job import Piece

# How much of a file is looked through for the end of a line at first; then twice as much.
_SCAN: Final = 1 << 14
# What a pipe is made to hold, if we may; the kernel sends at most so much at once.
_PIPE: Final = 1 << 20
# Not every file system can do it.
_NO_SENDFILE: Final = (errno.EINVAL, errno.ENOSYS, errno.EOPNOTSUPP)
# It is the file that cannot be read, not the pipe that cannot be written.
_BAD_FILE: Final = (errno.EIO, errno.ESTALE)
# A line is held in memory by those who ask for lines.
MAX_LINE: Final = 1 << 30
_LF: Final = re.compile(rb"\n")
_LINE_END: Final = re.compile(rb"\r\n?|\n")


class Reader:
    """Reads the pieces of a split, one after the other, once: by `copy_to`, `blocks` or `lines`.

    A last line of a file that has no newline gets one.  Raises Unreadable, naming file and
    byte: what is not there or not readable any more, shorter than it was when the job was
    planned, damaged or cut off.  Not safe for use by several threads, but `position` and
    `records` may be looked at by others.

    count: whether `records` is wanted, which costs as much again as sending a plain file.
    chunk: how many bytes are read at once; None: what suits the kind of file.
    offsets: `copy_to` writes in front of each line the byte of the file at which it begins, and
    a tab; each piece begins where a line does.
    form: the input format; it overrides `offsets`.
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
        """Bytes of the files that were read so far, out of about the size of the split."""
        return self._position

    @property
    def records(self) -> int:
        """Lines that were handed over so far; 0 if they are not counted."""
        return self._records

    @property
    def stopped(self) -> bool:
        """Whether `copy_to` ended because nobody reads any more."""
        return self._stopped

    def copy_to(self, fd: int, on_bytes: Callable[[int], None]) -> None:
        """Write all lines into a pipe, socket or file that blocks.

        `on_bytes` is called with the number of bytes after each write.  Ends quietly, with
        `stopped`, when the reader has closed its end: a program need not read all its input.
        The descriptor stays open.  Raises Unreadable, and OSError of the write.
        """
        with contextlib.suppress(OSError):  # no pipe, or more than this user may have
            fcntl.fcntl(fd, fcntl.F_SETPIPE_SZ, _PIPE)
        try:
            for piece in self._pieces:
                self._copy(piece, fd, on_bytes)
        except (BrokenPipeError, ConnectionResetError):
            self._stopped = True

    def blocks(self) -> Generator[bytes]:
        """Blocks of whole lines, each with its newline; as large as is well read at once, or
        as its one line.  None is empty."""
        for piece in self._pieces:
            yield from self._blocks(piece)

    def lines(self) -> Generator[bytes]:
        """Without their newlines."""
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
        with sources.opened(piece.url, self._conf, self._chunk) as source:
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
            with sources.opened(piece.url, self._conf, self._chunk) as source:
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
        # The bytes do not go through us: the kernel gives the file's pages to the pipe.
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
                    raise Unreadable(source.url, files.why(error), at) from error
                raise
            if not sent:
                raise Unreadable(source.url, "became shorter while it was read", at)
            if self._count:
                self._records += lines_in(ahead[:sent])
            at += sent
            self._position += sent
            on_bytes(sent)
        if source.at(end - 1, 1) != b"\n":
            self._write(iter((self._counted(b"\n"),)), fd, on_bytes)

    def _chunks(self, piece: Piece) -> Iterator[bytes]:
        """What belongs to the piece; its last line has its newline."""
        with sources.opened(piece.url, self._conf, self._chunk) as source:
            yield from self._terminated(self._content(source, piece)[1])

    def _content(self, source: Source, piece: Piece) -> tuple[int, Iterator[bytes]]:
        """Return the offset and the decompressed bytes of the piece's records."""
        codec = codecs.by_extension(piece.url)
        if codec is None and piece.length >= 0:
            begin, end = self._bounds(source, piece)
            return begin, self._range(source, begin, end)
        chunks = self._whole(source)
        if codec is not None:
            chunks = codec.unpack(chunks, piece.url)
        if self._form.raw:
            return 0, chunks
        head = b""
        while len(head) < len(BOM_UTF8) and (chunk := next(chunks, b"")):
            head += chunk
        rest = head.removeprefix(BOM_UTF8)
        return len(head) - len(rest), itertools.chain((rest,) if rest else (), chunks)

    def _whole(self, source: Source) -> Iterator[bytes]:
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
            raise Unreadable(source.url, "became shorter while it was read", at)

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
            why = f"has {source.size} bytes, and had {stop} or more when the job was planned"
            raise Unreadable(piece.url, why)
        # No line that begins behind the piece is its own: no need to look for one there.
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
    """Where the first line begins at `position` or later: the end of the file, if none does;
    beyond `limit` if the newline before it is not among the bytes up to there."""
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
