"""Prefix the lines of a task's output, so that several tasks can share a terminal.

A progress bar is one long line, in which carriage returns separate the *frames*. Waiting for its
newline would hide the bar, and writing it without one would mix it with other tasks' lines. The
frames so far are therefore printed as a complete line from time to time. Each frame has the prefix,
so a terminal shows the latest one, and a file gets all of them.
"""

from __future__ import annotations

import asyncio
import math
import re
from collections.abc import AsyncGenerator, AsyncIterator
from typing import Final

# Longer lines are split.
MAX_LINE: Final = 64 * 1024
# The time between two lines of one progress bar.
PROGRESS_INTERVAL_S: Final = 2.0
_NEXT_FRAME: Final = re.compile(rb"\r(?=[^\r\n])")
_EMPTY_FRAME: Final = re.compile(rb"^\r+(?=[^\r\n])", re.MULTILINE)
_EARLIER_FRAMES: Final = re.compile(rb"^.*\r(?=[^\r\n])", re.MULTILINE)
# Nested bars move the cursor up, where they would overwrite the line of another task.
_CURSOR_UP: Final = re.compile(rb"\x1b\[[0-9]*[AF]")


class Prefixed:
    """A line buffer that adds a prefix to each line of a stream."""

    def __init__(self, prefix: bytes) -> None:
        self._prefix = prefix
        self._rest = b""
        # Whether `_rest` is a frame that `progress` has returned. It is kept in case it grows.
        self._is_shown = False

    def lines(self, data: bytes) -> bytes:
        """Buffer `data` and return the completed lines with their prefixes."""
        if self._is_shown:
            data = self._after_shown_frame(data)
        whole, newline, self._rest = (self._rest + data).rpartition(b"\n")
        ready = self._format(whole) if newline else b""
        if len(self._rest) > MAX_LINE:
            ready += self.progress()
        return ready + self.end() if len(self._rest) > MAX_LINE else ready

    def _after_shown_frame(self, data: bytes) -> bytes:
        """Drop the shown frame if `data` does not extend it, and return the data that is new."""
        text = data.lstrip(b"\r")
        if text != data or self._rest.endswith(b"\r"):
            self._rest = b"\r"
        self._is_shown = not text
        if text.startswith(b"\n"):
            # The frame has already been printed with a newline.
            self._rest, text = b"", text[1:]
        return text

    @property
    def has_progress(self) -> bool:
        """Whether the unterminated line is a progress bar with a frame that has not been shown."""
        return not self._is_shown and b"\r" in self._rest and bool(self._rest.strip(b"\r"))

    def progress(self) -> bytes:
        """Return the new frames of an unfinished progress bar as a line, or b"" if it has none."""
        if not self.has_progress:
            return b""
        frames = self._rest.rstrip(b"\r")
        self._rest, self._is_shown = self._rest[max(0, frames.rfind(b"\r")) :], True
        return self._format(frames)

    def end(self) -> bytes:
        """Flush an unterminated last line, adding a newline."""
        rest = b"" if self._is_shown else self._rest
        self._rest, self._is_shown = b"", False
        return self._format(rest) if rest else b""

    def _format(self, text: bytes) -> bytes:
        text = _CURSOR_UP.sub(b"", text)
        if b"\r" in text:
            text = (b"\r" + self._prefix).join(_NEXT_FRAME.split(_EMPTY_FRAME.sub(b"", text)))
        return self._prefix + text.replace(b"\n", b"\n" + self._prefix) + b"\n"


def last_frames(text: bytes) -> bytes:
    """Reduce each line to its last frame, for a display that ignores carriage returns."""
    return _EARLIER_FRAMES.sub(b"", text)


async def paced[T](source: AsyncIterator[T], lines: Prefixed) -> AsyncGenerator[T | None]:
    """Yield the items of `source`, and None whenever the caller must print `lines.progress()`.

    A bar's first frame is due at once. A later one is due after the interval, even if the source
    stays silent, because the next frame of a slow bar can take hours.
    """
    clock, due_s = asyncio.get_running_loop().time, -math.inf
    while True:
        if lines.has_progress:
            reading = asyncio.ensure_future(anext(source, None))
            try:
                if due_s > clock():
                    await asyncio.wait([reading], timeout=due_s - clock())
                if not reading.done():
                    yield None
                    due_s = clock() + PROGRESS_INTERVAL_S
                item = await reading
            finally:
                reading.cancel()
                await asyncio.gather(reading, return_exceptions=True)
            del reading
        else:
            item = await anext(source, None)
        if item is None:
            return
        yield item
        # Thousands of waiting logs must not each hold on to their last chunk.
        del item
