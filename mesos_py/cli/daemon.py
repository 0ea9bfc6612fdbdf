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
    """Survive SIGHUP and a blocked log, and let a supervisor retry temporary start-up errors."""
    before = signal.signal(signal.SIGHUP, lambda *_: log.info("ignoring SIGHUP; stop with SIGTERM"))
    try:
        with logs.never_blocking():
            yield
    except InvalidValue as error:
        # InvalidValue exits with code 2, after which the systemd units do not restart.
        if any(map(_is_temporary, _causes(error))):
            raise Unavailable(error.message) from error
        raise
    finally:
        signal.signal(signal.SIGHUP, before)


@contextlib.contextmanager
def files_may_appear() -> Iterator[None]:
    """Let a supervisor retry if a file is missing or unreadable, as before its disk is mounted."""
    try:
        yield
    except InvalidValue as error:
        if any(map(_is_inaccessible, _causes(error))):
            raise Unavailable(error.message) from error
        raise


class BootCommand(MesosCommand):
    """The command of a daemon that starts at boot, and exits with 1 for an inaccessible file."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        # Parsing already reads the file:// values of Mesos flags.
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
        # mkdir also fails like this on a symbolic link to a disk that is not mounted yet.
        return not Path(error.filename).exists()
    return error.errno not in _WRONG_PATH
