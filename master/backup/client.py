"""Back up and restore through the leader."""

from __future__ import annotations

import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final, cast

import grpc.aio

from master.backup import file
from master.registry.snapshot import Snapshot
from mesos_py.errors import NotLeader, Refused, TooLarge, Unavailable
from mesos_py.operator import OperatorClient
from mesos_py.transport import rpc
from mesos_py.v1.backup_pb2 import BackupRequest, RestoreRequest, RestoreResponse
from mesos_py.v1.backup_pb2_grpc import RegistryServiceStub

# How long to wait for the leader. This allows for an election plus rewriting a large registry, or
# for the fsync of a large upload.
PATIENCE_S: Final = 120.0
_RETRY_S: Final = 0.25
_ATTEMPTS: Final = 3


def backup(client: OperatorClient, path: Path, *, force: bool) -> file.Backup:
    """Write the leader's backup to `path`. Raises MesosPyError or OSError."""

    def download(stub: RegistryServiceStub) -> file.Backup:
        chunks = stub.Backup(BackupRequest(force=force), metadata=client.identity.metadata())
        return file.write(path, (chunk.data for chunk in chunks))

    client.leader()  # Fail early if there is no master.
    return _on_leader(client, download)


def restore(
    client: OperatorClient, source: file.Backup, snapshot: Snapshot, *, force: bool
) -> bool:
    """Restore `snapshot` and the uploads of `source`, and wait until a leader serves them.

    Returns whether the security policy differs from the backup's. Raises MesosPyError or OSError.
    """
    packed, metadata = snapshot.pack(), client.identity.metadata()
    if len(packed) > rpc.MAX_MESSAGE_BYTES - 1024:
        raise TooLarge("the registry is too large to send; restore it with --work-dir or --zk")
    attempts = 0

    def advance(stub: RegistryServiceStub) -> RestoreResponse:
        nonlocal attempts
        send = partial(stub.Restore, timeout=PATIENCE_S, metadata=metadata)
        response = send(RestoreRequest(snapshot=packed, force=force, check_only=True))
        if response.done:
            return response
        if attempts == _ATTEMPTS:
            raise Refused("the leader cannot store the backup, and restored nothing; see its log")
        put = partial(stub.RestoreUpload, timeout=PATIENCE_S, metadata=metadata)
        source.send_uploads(lambda part: put(part).received)
        attempts += 1
        return send(RestoreRequest(snapshot=packed, force=force))

    # Wait for a leader first. After ZooKeeper's data is wiped, there is no leader until the masters
    # have opened new ZooKeeper sessions.
    _on_leader(client, lambda _: None, client.election_timeout_s)
    try:
        while not (response := _on_leader(client, advance)).done:
            time.sleep(_RETRY_S)
    except (Unavailable, NotLeader) as error:
        outcome = "the next leader may still finish the restore" if attempts else "nothing changed"
        raise Unavailable(f"{error.message}; {outcome}") from error
    return response.policy_differs


def _on_leader[T](
    client: OperatorClient, work: Callable[[RegistryServiceStub], T], patience_s: float = PATIENCE_S
) -> T:
    """Run idempotent calls on the leader, starting again after a failover."""
    deadline_s = None
    while True:
        try:
            return _attempt(client, work)
        except (Unavailable, NotLeader) as error:
            deadline_s = deadline_s or time.monotonic() + patience_s
            if time.monotonic() >= deadline_s or rpc.TLS_REJECTED in error.message:
                raise
        time.sleep(_RETRY_S)


def _attempt[T](client: OperatorClient, work: Callable[[RegistryServiceStub], T]) -> T:
    address = client.leader()
    with rpc.open_blocking_channel(address, client.identity) as channel:
        try:
            return work(RegistryServiceStub(channel))
        except grpc.RpcError as raw:
            raise rpc.from_rpc_error(cast(grpc.aio.AioRpcError, raw), address) from None
