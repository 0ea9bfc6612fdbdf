"""Flags for the master's automatic, periodic backups."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from mesos_py.config import flags as config
from mesos_py.config.flags import at_least, flag
from mesos_py.errors import InvalidValue


@dataclass(frozen=True)
class BackupFlags:
    """The place, frequency and number of rotating backups."""

    backup_dir: Path | None = flag(
        None,
        kind=config.path,
        group="Backups",
        help="Directory in which this master backs up the registry while it leads "
        "(default: no backups)",
    )
    backup_interval_s: float = flag(
        3600.0,
        kind=config.duration_s,
        check=at_least(1),
        group="Backups",
        help="Time between backups",
    )
    backup_keep: int = flag(
        24,
        kind=config.integer,
        check=at_least(1),
        group="Backups",
        help="Number of backups to keep, if the disk has room for them",
    )


def check_backup_flags(flags: BackupFlags) -> None:
    """Raise InvalidValue for a setting that would have no effect."""
    defaults = BackupFlags()
    if flags.backup_dir is None and flags.backup_interval_s != defaults.backup_interval_s:
        raise InvalidValue("--backup-interval", flags.backup_interval_s, "requires --backup-dir")
    if flags.backup_dir is None and flags.backup_keep != defaults.backup_keep:
        raise InvalidValue("--backup-keep", flags.backup_keep, "requires --backup-dir")
