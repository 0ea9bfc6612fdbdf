"""Temporary log level changes requested by operators."""

from __future__ import annotations

import asyncio
from typing import ClassVar, Final

from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

log = logs.get("log")

# Every Mesos verbosity level above 0 maps to this.
_VERBOSE_LEVEL: Final = "debug"
_MAX_DURATION_S: Final = 365 * 86400.0


class Verbosity:
    """A temporary override of the process-wide log level.

    With several instances, the latest override wins. Use them from one event loop only.
    """

    # The instance whose override is in effect.
    _active: ClassVar[Verbosity | None] = None

    def __init__(self) -> None:
        self._level = 0
        self._previous_level = ""
        self._restore_timer: asyncio.TimerHandle | None = None

    @property
    def level(self) -> int:
        """The process's verbosity. As in Mesos, 0 means the configured log level."""
        return 0 if Verbosity._active is None else Verbosity._active._level

    def set(self, level: int, duration_s: float) -> None:
        """Enable debug logging for `duration_s`, or end the override if `level` is 0.

        Raises InvalidValue unless the duration is between zero and one year.
        """
        if not 0 <= duration_s <= _MAX_DURATION_S:
            raise InvalidValue("duration", duration_s, "must be from 0 to a year, in seconds")
        if Verbosity._active is not None:
            Verbosity._active.end()
        if level:
            Verbosity._active = self
            self._level, self._previous_level = level, logs.level()
            logs.set_level(_VERBOSE_LEVEL)
            self._restore_timer = asyncio.get_running_loop().call_later(duration_s, self.end)
        log.info("logging level changed", level=level, duration_s=duration_s)

    def end(self) -> None:
        """Restore the configured level if this instance's override is in effect. Idempotent."""
        if self._restore_timer is not None:
            self._restore_timer.cancel()
            self._restore_timer = None
            Verbosity._active = None
            logs.set_level(self._previous_level)
