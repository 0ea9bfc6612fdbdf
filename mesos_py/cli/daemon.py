"""The process-wide behaviour that all long-running commands share."""

from __future__ import annotations

import contextlib
import errno
import signal
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final

import click

from mesos_py.config.mesos_compat import MesosCommand
from mesos_py.errors import HostNotReady, InvalidValue, Unavailable
from mesos_py.telemetry import logs

log = logs.get("daemon")

_TEMPORARY: Final = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EIO})
# These errors mean that the path itself is wrong. Other errors may go away after a mount or a
# repair.
_WRONG_PATH: Final = frozenset({errno.ENOTDIR, errno.EISDIR, errno.ENAMETOOLONG, errno.ELOOP})
_SQLITE_ACCESS: Final = ("SQLITE_CANTOPEN", "SQLITE_IOERR", "SQLITE_READONLY", "SQLITE_BUSY")


@contextlib.contextmanager
def unattended() -> Iterator[None]:
    """Run a daemon with SIGHUP ignored and with non-blocking logging.

    Temporary start-up errors become Unavailable, so that a supervisor such as systemd retries.
    """
    before = signal.signal(signal.SIGHUP, lambda *_: log.info("ignoring SIGHUP; stop with SIGTERM"))
    try:
        with logs.never_blocking():
            yield
    except InvalidValue as error:
        # Convert temporary errors, because InvalidValue exits with code 2 and systemd would not
        # restart the daemon.
        if any(map(_is_temporary, _causes(error))):
            raise Unavailable(error.message) from error
        raise
    finally:
        signal.signal(signal.SIGHUP, before)


@contextlib.contextmanager
def files_may_appear() -> Iterator[None]:
    """Raise Unavailable for a missing or unreadable file, so that a supervisor retries.

    At boot, the file's disk may not be mounted yet.
    """
    try:
        yield
    except InvalidValue as error:
        if any(map(_is_inaccessible, _causes(error))):
            raise Unavailable(error.message) from error
        raise


class BootCommand(MesosCommand):
    """The command of a daemon that starts at boot.

    An inaccessible file gives exit code 1, so that systemd restarts the daemon.
    """

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Parsing can hit a missing file too, because it reads flag values of the form file://PATH.
        with files_may_appear():
            return super().parse_args(ctx, args)

    def invoke(self, ctx: click.Context) -> Any:
        with files_may_appear():
            return super().invoke(ctx)


def _causes(error: BaseException | None) -> Iterator[BaseException]:
    while error is not None:
        yield error
        error = error.__context__


def _is_temporary(error: BaseException) -> bool:
    return isinstance(error, HostNotReady) or getattr(error, "errno", None) in _TEMPORARY


def _is_inaccessible(error: BaseException) -> bool:
    if not isinstance(error, OSError):
        return getattr(error, "sqlite_errorname", "").startswith(_SQLITE_ACCESS)
    if error.filename is None:
        return False
    if isinstance(error, FileExistsError):
        # mkdir also raises FileExistsError for a symbolic link to a disk that is not mounted yet.
        return not Path(error.filename).exists()
    return error.errno not in _WRONG_PATH
