"""The process-wide behaviour that all long-running commands share."""

from __future__ import annotations

import contextlib
import errno
import signal
from collections.abc import Iterator
from typing import Final

from mesos_py.errors import HostNotReady, InvalidValue, Unavailable
from mesos_py.telemetry import logs

log = logs.get("daemon")

_TEMPORARY: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO})


@contextlib.contextmanager
def unattended() -> Iterator[None]:
    """Survive SIGHUP and a blocked log, and let a supervisor retry temporary start-up errors."""
    before = signal.signal(signal.SIGHUP, lambda *_: log.info("ignoring SIGHUP; stop with SIGTERM"))
    try:
        with logs.never_blocking():
            yield
    except InvalidValue as error:
        # InvalidValue exits with code 2, after which the systemd units do not restart.
        if _is_temporary(error):
            raise Unavailable(error.message) from error
        raise
    finally:
        signal.signal(signal.SIGHUP, before)


def _is_temporary(error: BaseException | None) -> bool:
    while error is not None:
        if isinstance(error, HostNotReady) or getattr(error, "errno", None) in _TEMPORARY:
            return True
        error = error.__context__
    return False
