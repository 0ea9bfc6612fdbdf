"""Convert a registry of an earlier format, once, when a master claims it in order to lead.

The converted records replace the old ones in the way that a restore does (see restoring.py), so a
master can be killed at any point:

- Before the commit, the registry still has its old format and records. A master of the previous
  release can lead, and the next new master starts again with a new backup.
- After the commit, only a new master can read the staged records, and it finishes the work.

A standby does not migrate, because the leader may still run the previous release. Restoring a
backup gives the registry the format of that backup, so a restore needs no conversion of its own.

The job scheduler converts its own records later, in frameworks/jobs/migrate.py. It relies on the
backup that is taken here, so a new format of job records needs a new registry format too.
"""

from __future__ import annotations

import asyncio
import time
from pathlib import Path
from typing import Final

from master.backup import file
from master.registry.base import FORMAT, Claimed, Storage
from master.registry.restoring import SettledStorage, staging
from master.registry.snapshot import Snapshot
from mesos_py.errors import InvalidValue, Unavailable
from mesos_py.formats import backup_name
from mesos_py.telemetry import logs

log = logs.get("master.registry")

BACKUP: Final = f"{backup_name('registry', FORMAT)}.backup"
# Up to format 8, the first use of a feature raised the format. These empty records noted that use.
_MARKERS: Final = ("owners", "role-limits", "accounts")


def converted(old: Snapshot) -> Snapshot:
    """Return the contents of a registry of any format in the current format."""
    return Snapshot(old.epoch, {k: v for k, v in old.records.items() if k not in _MARKERS})


class MigratedStorage(SettledStorage):
    """A storage wrapper whose `claim` returns records in the current format."""

    def __init__(self, backend: Storage, backup_dir: Path) -> None:
        super().__init__(backend)
        self._backup = backup_dir / BACKUP

    async def claim(self, at_least: int = 0) -> Claimed:
        claimed = await super().claim(at_least)
        if claimed.format == FORMAT:
            return claimed
        old = Snapshot.of(claimed)
        await asyncio.to_thread(_back_up, old, self._backup)
        await self.write(staging(await asyncio.to_thread(converted(old).pack)))
        claimed = await super().claim()
        log.info("registry migrated", old=old.format, new=FORMAT, backup=str(self._backup))
        return claimed


def _back_up(old: Snapshot, path: Path) -> None:
    # The backup has no copies of the uploads, which can take gigabytes and are not converted.
    encoder = file.Encoder(old, {})
    encoder.prepare()
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        for leftover in path.parent.glob(f".{path.name}.*{file.PARTIAL}"):
            leftover.unlink()
        if path.exists():
            # This migration follows a restore. The earlier backup may be the only copy of its data.
            written = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(path.stat().st_mtime))
            path.replace(path.with_suffix(f".{written}.backup"))
        file.write(path, encoder.chunks())
    except (OSError, InvalidValue) as error:
        raise Unavailable(
            f"the registry needs a migration, but its backup {path} cannot be written: {error}; "
            "the registry is unchanged"
        ) from None
