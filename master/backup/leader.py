"""Back up and restore the registry of a running leader."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator

from master.backup.file import Encoder
from master.core.state.registry import SECURITY_POLICY
from master.leadership import Leadership
from master.registry import restoring
from master.registry.base import RESTORING
from master.registry.restored_policy import policy_after_restore
from master.registry.snapshot import Snapshot, uploads_of
from master.term import Term
from master.uploads.copying import Copier
from master.uploads.service import UploadService
from mesos_py.errors import Conflict, InvalidValue, Unavailable
from mesos_py.security.caller import Caller
from mesos_py.telemetry import logs
from mesos_py.v1.backup_pb2 import RestoreRequest, RestoreResponse

log = logs.get("master.backup")


class LeaderBackups:
    """A running master's source of registry backups. Use only from the master's event loop."""

    def __init__(self, leadership: Leadership, uploads: UploadService, copier: Copier) -> None:
        self._leadership = leadership
        self._uploads = uploads
        self._copier = copier

    @property
    def term(self) -> Term | None:
        return self._leadership.term

    @contextlib.asynccontextmanager
    async def encoder(self, term: Term, *, force: bool) -> AsyncIterator[Encoder]:
        """Yield an `Encoder` for a backup of the registry. Raises MesosPyError or OSError."""
        snapshot = await _snapshot(term)
        if term.registry_suspect and not force:
            raise Conflict(
                "the registry seems to be empty or outdated, so its backup could replace a good "
                "one; restore or accept the registry, or use `mesos-py registry backup --force`"
            )
        needed = uploads_of(snapshot.records)
        await self._copier.copy_missing(needed)
        with contextlib.closing(Encoder(snapshot, await self._uploads.open(needed))) as encoder:
            await asyncio.to_thread(encoder.prepare)
            yield encoder


async def restore(term: Term, request: RestoreRequest, caller: Caller) -> RestoreResponse:
    """Commit a restore and step down, so that the next leader loads the restored registry.

    Raises MesosPyError.
    """
    cluster = term.shell.core.cluster
    if not cluster.options.durable:
        raise Conflict("this master could not keep a registry; start it with --work-dir or --zk")
    backup = await asyncio.to_thread(Snapshot.unpack, request.snapshot, "the request")
    if not backup.restoration_id:
        raise InvalidValue("snapshot", "the request", "has no restoration record")
    current = await _snapshot(term)
    policies = [each.records.get(SECURITY_POLICY, b"") for each in (current, backup)]
    if current.restoration_id == backup.restoration_id:
        return RestoreResponse(done=True, policy_differs=policies[0] != policies[1])
    if not request.force:
        restoring.require_replaceable(current, backup, suspect=term.registry_suspect)
    # Check now that the current and restored security policies can be merged. After the commit, a
    # merge error would stop every new leader.
    policy_after_restore(*policies)
    if not request.check_only:
        details = {"restoration": backup.restoration_id, "jobs": backup.jobs}
        caller.record("restore_registry", force=request.force, **details)
        log.warning("restoring the registry; this ends the leader term", **details)
        *parts, commit = restoring.staging(request.snapshot)
        for part in parts:
            cluster.registry.write(part, lambda _: None, term.shell.now())
        cluster.registry.write(commit, lambda _: term.lease.end(), term.shell.now())
        term.shell.rearm()
        await term.lease.ended.wait()
    return RestoreResponse(supports_new_cluster=True)


async def _snapshot(term: Term) -> Snapshot:
    """Take a consistent snapshot of the registry. Raises Unavailable if leadership is ending."""
    registry = term.shell.core.cluster.registry
    if not await term.lease.wait():
        raise Unavailable("the leadership has ended; nothing was done")
    if RESTORING in registry:
        raise Unavailable("the registry is being restored")
    return Snapshot(term.epoch, registry.encoded(""))
