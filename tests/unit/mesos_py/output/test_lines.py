"""Prefixing of output lines and progress bars."""

import asyncio
import contextlib

import pytest

from mesos_py.output import lines as module
from mesos_py.output.lines import MAX_LINE, Prefixed, last_frames, paced


def test_each_output_line_is_prefixed_regardless_of_chunk_boundaries():
    lines = Prefixed(b"a | ")
    assert lines.lines(b"on") == b""
    assert lines.lines(b"e\ntwo\nth") == b"a | one\na | two\n"
    assert lines.lines(b"ree\n") == b"a | three\n"
    assert lines.end() == b""


def test_unterminated_last_line_gets_a_newline():
    lines = Prefixed(b"a | ")
    lines.lines(b"x\ny")
    assert lines.end() == b"a | y\n"
    assert lines.end() == b""


def test_overlong_line_is_flushed_without_waiting_for_a_newline():
    lines = Prefixed(b"a | ")
    assert lines.lines(b"x" * (MAX_LINE + 1)) == b"a | " + b"x" * (MAX_LINE + 1) + b"\n"


@pytest.mark.parametrize(
    ("chunks", "out"),
    [
        ([b"\r1%", b"\r2%", b"\n"], b"a | 1%\na | 2%\n"),
        ([b"1%\r", b"2%\r", b"\ndone\n"], b"a | 1%\na | 2%\na | done\n"),
        ([b"\r1%\r2%", b"\r", b"3%"], b"a | 1%\ra | 2%\na | 3%\n"),
        ([b"\r1", b"0%\n"], b"a | 1\na | 10%\n"),
        ([b"one\r\ntwo\r", b"\n\r\n"], b"a | one\r\na | two\na | \r\n"),
        ([b"\rinner\x1b[A\n"], b"a | inner\n"),
        ([b"no ", b"bar"], b"a | no bar\n"),
    ],
)
def test_frames_of_a_progress_bar_appear_once_in_complete_lines(chunks, out):
    lines = Prefixed(b"a | ")
    parts = [lines.lines(each) + lines.progress() for each in chunks]
    assert b"".join(parts) + lines.end() == out
    assert all(each.endswith(b"\n") for each in parts if each)


def test_endless_progress_bar_is_flushed_without_losing_a_frame():
    lines, frames = Prefixed(b""), [b"%d" % n for n in range(50_000)]
    written = b"".join(lines.lines(b"\r" + each) for each in frames)
    rest = lines.end()
    assert len(rest) <= MAX_LINE
    assert (written + rest).split() == frames


def test_last_frames_drops_what_a_terminal_would_overwrite():
    assert last_frames(b"a | 1%\ra | 2%\nb | text\r\n") == b"a | 2%\nb | text\r\n"


async def test_progress_is_due_at_once_and_then_after_the_interval_of_a_silent_bar(monkeypatch):
    monkeypatch.setattr(module, "PROGRESS_INTERVAL_S", 0.01)
    lines, chunks = Prefixed(b""), asyncio.Queue()

    async def source():
        while True:
            yield await chunks.get()

    async with contextlib.aclosing(paced(source(), lines)) as items:
        for frame in (b"1%", b"2%"):
            chunks.put_nowait(b"\r" + frame)
            assert lines.lines(await anext(items)) == b""
            assert await anext(items) is None
            assert lines.progress() == frame + b"\n"
