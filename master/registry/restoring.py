"""Replace all records of a registry atomically, although ZooKeeper limits a transaction to 1 MB.

The snapshot is first staged in the records `restoring/N`. Writing the record `restoring` then
commits the restore. The next process that claims the registry finishes a committed restore, or
discards an uncommitted restore, before it uses any record. The registry takes the format of
the snapshot.
"""

from __future__ import annotations

import asyncio
import time
import uuid
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Final

from master.core.state.registry import AGENT, CLUSTER, MAINTENANCE, RESTORATION, SECURITY_POLICY
from master.registry.base import RESTORING, Claimed, Operation, Storage
from master.registry.restored_policy import policy_after_restore
from master.registry.snapshot import Snapshot
from mesos_py.base.cluster_ids import are_copies, drill_id
from mesos_py.errors import Conflict
from mesos_py.telemetry import logs
from mesos_py.v1.registry_pb2 import Cluster, Restoration

log = logs.get("master.registry")

_PART: Final = f"{RESTORING}/"
_PART_BYTES: Final = 256 * 1024


def with_restoration(snapshot: Snapshot, backup_time_ns: int, *, resume_runs: bool) -> Snapshot:
    """Add the record that tells the next leader about the restore."""
    record = Restoration(id=str(uuid.uuid4()), resume_runs=resume_runs)
    record.backup_time.nanoseconds = backup_time_ns
    record.restore_time.nanoseconds = time.time_ns()
    return replace(snapshot, records={**snapshot.records, RESTORATION: record.SerializeToString()})


def as_new_cluster(backup: Snapshot) -> Snapshot:
    """Give the result of `with_restoration` a new cluster ID and no agents. Raises Conflict."""
    if not backup.cluster_id:
        raise Conflict("--new-cluster needs a backup with a cluster ID, and this one has none")
    restoration = Restoration.FromString(backup.records[RESTORATION])
    restoration.new_cluster = True
    cluster = Cluster(id=drill_id(backup.cluster_id, restoration.id[:8]))
    cluster.created.CopyFrom(restoration.restore_time)
    records = {k: v for k, v in backup.records.items() if not k.startswith((AGENT, MAINTENANCE))}
    records |= {CLUSTER: cluster.SerializeToString(), RESTORATION: restoration.SerializeToString()}
    return replace(backup, records=records)


def is_newer(current: Snapshot, backup: Snapshot) -> bool:
    """Return whether `current` is from the same cluster as `backup`, and its epoch is not older."""
    same_cluster = bool(backup.cluster_id) and current.cluster_id == backup.cluster_id
    return same_cluster and current.epoch >= backup.epoch


def require_replaceable(current: Snapshot, backup: Snapshot, *, suspect: bool = False) -> None:
    """Raise Conflict if replacing `current` by `backup` needs --force."""
    own = Cluster.FromString(current.records.get(CLUSTER, b""))
    # A master that has lost its registry has the cluster's real ID among the former IDs.
    if same := [each for each in (own.id, *own.former_ids) if are_copies(each, backup.cluster_id)]:
        problem = f"belongs to cluster {same[0]}"
    elif data := current.user_data():
        problem = f"holds {data}"
    elif is_newer(current, backup) and not suspect:
        problem = "is newer than the backup"
    else:
        return
    if backup.starts_new_cluster:
        raise Conflict(f"the registry {problem}; --new-cluster needs a new, empty master")
    raise Conflict(f"the registry {problem}; back it up, and pass --force to replace it")


def staging(packed: bytes) -> list[Operation]:
    """Return the operations that stage a packed snapshot. The last one commits the restore."""
    starts = range(0, len(packed), _PART_BYTES)
    parts = [{f"{_PART}{start:012}": packed[start : start + _PART_BYTES]} for start in starts]
    return [*parts, {RESTORING: b""}]


def settled(stored: Snapshot) -> Snapshot:
    """Return the registry's contents after completing a committed restore, if there is one.

    The staged records of an uncommitted restore are left out.
    """
    if RESTORING not in stored.records:
        return replace(stored, records=_without_staging(stored.records))
    packed = b"".join(stored.records[_PART + name] for name in sorted(stored.names(_PART)))
    backup = Snapshot.unpack(packed, "the unfinished restore")
    records = _without_staging(backup.records)
    policies = (each.get(SECURITY_POLICY, b"") for each in (stored.records, records))
    if policy := policy_after_restore(*policies):
        records[SECURITY_POLICY] = policy
    return Snapshot(max(stored.epoch, backup.epoch + 1), records, backup.format)


def _without_staging(records: Mapping[str, bytes]) -> dict[str, bytes]:
    return {key: value for key, value in records.items() if not key.startswith(RESTORING)}


class SettledStorage(Storage):
    """A storage wrapper that finishes or discards an interrupted restore during `claim`."""

    def __init__(self, backend: Storage) -> None:
        self._backend = backend

    async def claim(self, at_least: int = 0) -> Claimed:
        claimed = await self._backend.claim(at_least)
        epoch, old = claimed.epoch, claimed.records
        # Sort so that the commit record is deleted first. Otherwise a crash could leave a committed
        # restore with missing parts.
        staged = sorted(key for key in old if key.startswith(RESTORING))
        if not staged:
            return claimed
        goal = await asyncio.to_thread(settled, Snapshot.of(claimed))
        if goal.epoch > epoch:
            epoch = await self.raise_epoch(goal.epoch - 1)
        if goal.format != claimed.format:
            # Stamp first, so that a master that cannot read the new records is locked out by then.
            await self.stamp(goal.format)
        new = goal.records
        keys = sorted({*old, *new}.difference(staged))
        await self.write([{key: new.get(key)} for key in keys if new.get(key) != old.get(key)])
        await self.write([{key: None} for key in staged])
        if RESTORING not in old:
            log.warning("discarded an interrupted restore; the registry is unchanged")
        elif new.get(RESTORATION) != old.get(RESTORATION):
            log.info("registry restored", records=len(new), jobs=goal.jobs)
        return Claimed(epoch, dict(new), goal.format)

    async def write(self, operations: Sequence[Operation]) -> None:
        await self._backend.write(operations)

    async def raise_epoch(self, at_least: int) -> int:
        return await self._backend.raise_epoch(at_least)

    async def stamp(self, version: int) -> None:
        await self._backend.stamp(version)

    async def close(self) -> None:
        await self._backend.close()


async def restore(backend: Storage, backup: Snapshot, *, force: bool) -> Snapshot:
    """Claim a registry and replace its contents with `backup`. Idempotent.

    `backup` must come from `with_restoration`. Returns the new contents. Raises Conflict like
    `require_replaceable`, or the backend's errors.
    """
    storage = SettledStorage(backend)
    claimed = await storage.claim()
    before = Snapshot(claimed.epoch - 1, claimed.records)
    if before.restoration_id != backup.restoration_id:
        if not force:
            require_replaceable(before, backup)
        await storage.write(staging(await asyncio.to_thread(backup.pack)))
        claimed = await storage.claim()
    return Snapshot.of(claimed)
