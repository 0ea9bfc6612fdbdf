"""The gRPC RegistryService, which authenticates, authorizes and audits backups and restores."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator
from typing import Final

from master.api.server import Context, LeaderState, serving
from master.backup import leader
from master.term import Term
from master.uploads.service import UploadService
from mesos_py.errors import Refused
from mesos_py.security.authorization.actions import ADMINISTRATIVE, Action
from mesos_py.security.caller import Caller
from mesos_py.security.guard import Guard, Realm
from mesos_py.v1 import backup_pb2 as pb
from mesos_py.v1 import backup_pb2_grpc, transfer_pb2

_MASTER_LOGIN: Final = ("master", "certificate")


class RegistryService(backup_pb2_grpc.RegistryServiceServicer):
    """The gRPC service for backups. It outlives leader terms, because a restore ends the term."""

    def __init__(
        self,
        state: LeaderState,
        backups: leader.LeaderBackups,
        uploads: UploadService,
        guard: Guard,
    ) -> None:
        self._state = state
        self._backups = backups
        self._uploads = uploads
        self._guard = guard

    async def Backup(
        self, request: pb.BackupRequest, context: Context
    ) -> AsyncIterator[pb.BackupChunk]:
        async with self._administering(context) as (term, caller):
            try:
                async with self._backups.encoder(term, force=request.force) as encoder:
                    caller.record("backup_registry", jobs=encoder.header.jobs, size=encoder.size)
                    chunks = encoder.chunks()
                    while data := await asyncio.to_thread(next, chunks, b""):
                        require_administrator(caller)
                        yield pb.BackupChunk(data=data)
            except OSError as error:
                raise Refused(f"the master cannot read an upload: {error.strerror}") from None

    async def Restore(self, request: pb.RestoreRequest, context: Context) -> pb.RestoreResponse:
        async with self._administering(context) as (term, caller):
            return await leader.restore(term, request, caller)

    async def RestoreUpload(
        self, request: transfer_pb2.PutUploadRequest, context: Context
    ) -> transfer_pb2.PutUploadResponse:
        async with self._administering(context) as (_, caller):
            received = await self._uploads.store(request, caller)
            return transfer_pb2.PutUploadResponse(received=received)

    async def CopyUpload(
        self, request: transfer_pb2.GetUploadRequest, context: Context
    ) -> AsyncIterator[transfer_pb2.UploadChunk]:
        async with serving(self._guard, context, Realm.AGENTS) as caller:
            # Exempt other masters, because the ACLs grant their principal no permissions.
            if (caller.principal, caller.login.method) != _MASTER_LOGIN:
                caller.require(Action.REGISTER_AGENTS)
                caller.hold(Action.REGISTER_AGENTS)
            async with contextlib.aclosing(self._uploads.read(request)) as chunks:
                async for chunk in chunks:
                    yield chunk

    @contextlib.asynccontextmanager
    async def _administering(self, context: Context) -> AsyncIterator[tuple[Term, Caller]]:
        # A restore can change anything, so require authentication if any of the master's APIs does.
        realms = (each for each in (Realm.OPERATOR, *Realm) if each in self._guard.realms)
        async with serving(self._guard, context, next(realms, Realm.OPERATOR)) as caller:
            require_administrator(caller)
            if (term := self._backups.term) is None:
                raise self._state.not_leader()
            yield term, caller


def require_administrator(caller: Caller) -> None:
    """Raise Forbidden unless the caller is an administrator. Without ACLs, every caller is."""
    if caller.principal is None:
        allowed = caller.may_all(*ADMINISTRATIVE)
    else:
        allowed = caller.policy.authorizer.is_administrator(caller.principal)
    if not allowed:
        raise caller.denied("backups of the registry", None, "administrators only")
