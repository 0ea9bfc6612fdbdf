"""What `mesos-py shell` adds to and removes from a terminal's bytes. No I/O."""

from __future__ import annotations

import math
import re
from typing import Final

# The remaining times at which the user is warned.
WARNINGS_S: Final = (1800.0, 600.0, 60.0)
# Sequences that make a terminal act or answer: the bell, writes to the clipboard, and queries of
# attributes, modes, sizes and colours. An answer to a replayed query would be typed into the shell.
_ACTIONS: Final = re.compile(
    rb"\x1b\[[?>=]?[0-9;]*(?:[cnt]|\$p)|\x1b\[>[0-9]*q|\x1b\[\?u|\x1b\[\?[0-9]+m"
    rb"|\x1b[\]P_][^\x07\x1b]*(?:\x07|\x1b\\)|[\x05\x07]"
)
_SCREEN_SWITCH: Final = re.compile(rb"\x1b\[\?1049([hl])")
# Reset colours and the scroll region, show the cursor, and turn off the reporting of the mouse,
# the focus and pastes, and the application keys.
_RESET: Final = b"\x1b7\x1b[r\x1b8\x1b[m\x1b[?25h\x1b[?1;1000;1002;1003;1004;1006;2004l\x1b>"


class Screen:
    """Tracks the output that the local terminal has shown.

    Attributes:
        offset: The position of the next byte in the task's output, or None before any replay.
    """

    def __init__(self, offset: int | None) -> None:
        self.offset = offset
        self._is_alternate = False

    def show(self, offset: int, data: bytes) -> tuple[int, bytes]:
        """Return how many bytes were skipped before a chunk, and the bytes to display."""
        expected, self.offset = self.offset, offset + len(data)
        if offset not in (expected, 0):
            # The chunk may start inside a character or an escape sequence.
            data = data[data.find(b"\n", 0, 4096) + 1 :]
        if expected is None:
            data = _ACTIONS.sub(b"", data)
        if switches := _SCREEN_SWITCH.findall(data):
            self._is_alternate = switches[-1] == b"h"
        return 0 if expected is None else max(0, offset - expected), data

    def reset(self) -> bytes:
        """Return the bytes that undo the modes of a full-screen program."""
        return b"\x1b[?1049l" * self._is_alternate + _RESET


class Escape:
    """Finds `~.` at the start of a line, as ssh does. `~~` types one tilde."""

    def __init__(self) -> None:
        self.is_typed = False
        self._starts_line, self._has_tilde = True, False

    def feed(self, keys: bytes) -> bytes:
        """Return the keys that go to the shell."""
        passed = bytearray()
        # Several keys at once are a paste, whose lines may well start with tildes.
        is_paste = len(keys) > len(b"\r~.")
        for key in keys:
            had_tilde, self._has_tilde = self._has_tilde, False
            if had_tilde and key == ord("."):
                self.is_typed = True
                break
            if self._starts_line and key == ord("~") and not is_paste:
                self._has_tilde = True
            else:
                passed += b"~" * (had_tilde and key != ord("~")) + bytes([key])
            self._starts_line = key in b"\r\n"
        return bytes(passed)


class Countdown:
    """Decides when to warn of the time limit. An extension brings the warnings back."""

    def __init__(self) -> None:
        self._left_s = math.inf

    def is_due(self, left_s: float) -> bool:
        before_s, self._left_s = self._left_s, left_s
        return any(left_s <= each < before_s for each in WARNINGS_S)
