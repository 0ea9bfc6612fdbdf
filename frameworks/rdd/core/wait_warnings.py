"""Rate limiting of the warning that jobs are waiting for executors."""

from __future__ import annotations

import math
from typing import Final

from mesos_py.base.backoff import next_delay_s

# Do not warn about normal executor start-up time.
INITIAL_DELAY_S: Final = 5.0
# The repeat interval, which doubles after each warning.
REPEAT_S: Final = 60.0
MAX_REPEAT_S: Final = 3840.0


class WaitWarnings:
    """Decides when to warn about a wait, with exponential backoff.

    `text` is the current reason, or "". A wait that starts soon after a warning continues the
    previous backoff.
    """

    def __init__(self) -> None:
        self.text = ""
        self._since_s = 0.0
        self._quiet_until_s = -math.inf
        self._pause_s = REPEAT_S

    def set_wait_reason(self, text: str, now_s: float) -> None:
        """Set the reason for waiting; "" ends the wait."""
        if text and not self.text:
            self._since_s = now_s
            if now_s >= self._quiet_until_s:
                self._pause_s = REPEAT_S
        self.text = text

    @property
    def wake_s(self) -> float | None:
        """The time of the next warning, or None if nothing is waiting."""
        if not self.text:
            return None
        return max(self._since_s + INITIAL_DELAY_S, self._quiet_until_s)

    def due(self, now_s: float) -> str:
        """Return the warning to log now, or "" if none is due."""
        wake_s = self.wake_s
        if wake_s is None or now_s < wake_s:
            return ""
        self._quiet_until_s = now_s + self._pause_s
        self._pause_s = next_delay_s(self._pause_s, MAX_REPEAT_S)
        return self.text
