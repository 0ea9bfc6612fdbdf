"""A master copies the uploads of stored jobs from the other masters."""

import asyncio
import contextlib
import hashlib
import random
from unittest import mock

import pytest

from master.api.server import GrpcServer, LeaderState
from master.backup.service import RegistryService
from master.uploads import pins
from master.uploads.copying import Copier
from master.uploads.flags import UploadFlags
from master.uploads.service import UploadService
from master.uploads.store import UploadStore, path_of
from mesos_py.base.address import Address
from mesos_py.errors import NotFound
from mesos_py.security.caller import UNRESTRICTED
from mesos_py.security.guard import Guard
from mesos_py.v1.backup_pb2_grpc import add_RegistryServiceServicer_to_server
from mesos_py.v1.transfer_pb2 import GetUploadRequest, PutUploadRequest

DATA = random.Random(0).randbytes(900_000)
DIGEST = hashlib.sha256(DATA).hexdigest()


async def test_copy_skips_masters_with_no_copy_an_incomplete_one_or_a_damaged_one(tmp_path):
    peers = []
    async with contextlib.AsyncExitStack() as stack:
        held = {"none": b"", "part": DATA[:9], "damaged": DATA, "good": DATA, "own": DATA[:99]}
        for name, data in held.items():
            (tmp_path / name).mkdir()
            uploads = UploadService(UploadStore(tmp_path / name, UploadFlags()))
            stack.callback(uploads.close)
            if data:
                await uploads.store(
                    PutUploadRequest(
                        user="ann", digest=DIGEST, size=len(DATA), data=data, durable=True
                    )
                )
            server = GrpcServer("lean", Guard())
            peers.append(Address("127.0.0.1", server.bind("127.0.0.1", 0)))
            service = RegistryService(LeaderState(), mock.Mock(), uploads, Guard())
            add_RegistryServiceServicer_to_server(service, server.server)
            await server.server.start()
            stack.push_async_callback(server.server.stop, 1)
        path_of(tmp_path / "damaged", "ann", DIGEST).write_bytes(DATA[::-1])
        uploads.find_peers = mock.AsyncMock(return_value=peers[:-1])
        await Copier(uploads, Guard()).copy_missing([("ann", DIGEST)])
    assert path_of(tmp_path / "own", "ann", DIGEST).read_bytes() == DATA


async def test_request_of_an_agent_starts_a_copy_only_for_a_stored_job(tmp_path):
    leadership, copier = mock.Mock(), mock.Mock()
    leadership.shell.core.cluster.registry = {f"jobs/upload/{DIGEST}/ann"}
    with contextlib.closing(UploadService(UploadStore(tmp_path, UploadFlags()))) as uploads:
        following = asyncio.create_task(
            pins.follow(uploads, leadership, None, 1, copier=copier, leader_changed=asyncio.Event())
        )
        await asyncio.sleep(0)
        for user in ("ann", "bob"):
            with pytest.raises(NotFound):
                await anext(uploads.get(GetUploadRequest(user=user, digest=DIGEST), UNRESTRICTED))
        following.cancel()
    copier.start.assert_called_once_with("ann", DIGEST)
