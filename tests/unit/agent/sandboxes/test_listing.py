"""Directory listings, and the ListFiles RPC that confines them to a sandbox."""

import grp
import os
import pwd
import stat

import grpc
import pytest

from agent.api.files import FileService
from agent.core.state.records import SandboxLocation
from agent.sandboxes import listing
from agent.sandboxes.listing import list_directory
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2
from mesos_py.v1.agent_pb2_grpc import AgentFilesStub, add_AgentFilesServicer_to_server

SANDBOX = ("agents", "A1", "frameworks", "F", "executors", "t", "runs", "c1")
Code = grpc.StatusCode


@pytest.fixture
def sandbox(tmp_path):
    made = tmp_path.joinpath(*SANDBOX)
    made.mkdir(parents=True)
    return made


@pytest.fixture
def fd(sandbox):
    opened = os.open(sandbox, os.O_RDONLY | os.O_DIRECTORY)
    yield opened
    os.close(opened)


def touch(directory, *names):
    for name in names:
        (directory / name).touch()


def paths(files):
    return [each.path for each in files]


# --- list_directory ------------------------------------------------------------------------------


def test_sandbox_listing_entry_has_the_metadata_of_its_file(sandbox, fd):
    file = sandbox / "out"
    file.write_text("hello")
    file.chmod(0o640)
    os.utime(file, (0, 1_700_000_000.75))
    (found,) = list_directory("/logs", fd, 10)
    assert (found.path, found.size, found.nlink) == ("/logs/out", 5, 1)
    assert stat.filemode(found.mode) == "-rw-r-----"
    assert found.mtime.nanoseconds == 1_700_000_000 * 10**9
    assert (found.uid, found.gid) == (file.owner(), file.group())


def test_file_owner_without_a_name_is_listed_by_numeric_id(sandbox, fd, monkeypatch):
    touch(sandbox, "out")
    monkeypatch.setattr(pwd, "getpwuid", {}.__getitem__)
    monkeypatch.setattr(grp, "getgrgid", {}.__getitem__)
    # Bypass the caches, which other tests share.
    for name in ("_user", "_group"):
        monkeypatch.setattr(listing, name, getattr(listing, name).__wrapped__)
    (found,) = list_directory("", fd, 10)
    owner = (sandbox / "out").stat()
    assert (found.uid, found.gid) == (str(owner.st_uid), str(owner.st_gid))


def test_sandbox_listing_limit_keeps_the_alphabetically_first_names(sandbox, fd):
    touch(sandbox, "d", "b", ".hidden", "c", "a")
    assert paths(list_directory("", fd, 3)) == [".hidden", "a", "b"]


def test_sandbox_listing_describes_symlinks_and_fifos_without_opening_them(sandbox, fd, tmp_path):
    (sandbox / "dangling").symlink_to("missing")
    (sandbox / "outside").symlink_to(tmp_path)
    os.mkfifo(sandbox / "pipe")
    kinds = {each.path: stat.filemode(each.mode)[0] for each in list_directory("", fd, 10)}
    assert kinds == {"dangling": "l", "outside": "l", "pipe": "p"}


def test_an_entry_deleted_during_the_listing_is_skipped(sandbox, fd):
    touch(sandbox, "a", "b", "c")
    entries = list_directory("", fd, 10)
    assert next(entries).path == "a"
    (sandbox / "b").unlink()
    assert paths(entries) == ["c"]


# --- ListFiles -----------------------------------------------------------------------------------


@pytest.fixture
def list_files(tmp_path, sandbox):
    """Yield a function that lists a path in the sandbox of task `t` over gRPC."""
    find = {("F", "t"): SandboxLocation(SANDBOX, started=True, ended=False)}.get
    removals = Removals(tmp_path / "removed")
    service = FileService(str(tmp_path), lambda: "A1", find, removals, lambda *_: RotationState())

    # A server that the fixture referenced would keep gRPC's sockets open past the leak check.
    async def call(path="", task_id="t"):
        ids = {"framework_id": {"value": "F"}, "task_id": {"value": task_id}}
        server = rpc.new_server()
        add_AgentFilesServicer_to_server(service, server)
        port = rpc.bind(server, "127.0.0.1", 0)
        await server.start()
        try:
            async with rpc.open_channel(f"127.0.0.1:{port}", Identity()) as channel:
                request = agent_pb2.ReadLogRequest(path=path, **ids)
                return await AgentFilesStub(channel).ListFiles(request)
        finally:
            await server.stop(None)

    yield call
    service.close()


async def failure(call):
    with pytest.raises(grpc.aio.AioRpcError) as caught:
        await call
    return caught.value.code(), caught.value.details()


async def test_the_sandbox_and_its_subdirectories_are_listed(sandbox, list_files):
    (sandbox / "a" / "b").mkdir(parents=True)
    touch(sandbox, "stdout", "a/b/deep")
    assert paths((await list_files()).files) == ["a", "stdout"]
    assert paths((await list_files("a/b")).files) == ["deep"]


async def test_a_name_that_is_not_utf8_is_listed_with_a_replacement(sandbox, list_files):
    touch(sandbox, os.fsdecode(b"bad\xff"), "größe")
    assert paths((await list_files()).files) == ["bad\ufffd", "größe"]


@pytest.mark.long
async def test_sandbox_listing_is_truncated_after_5000_entries(sandbox, list_files):
    names = [f"{number:04}" for number in range(5000)]
    touch(sandbox, *names)
    full = await list_files()
    assert (paths(full.files), full.truncated) == (names, False)
    touch(sandbox, "last")
    cut = await list_files()
    assert (paths(cut.files), cut.truncated) == (names, True)


@pytest.mark.parametrize("path", ["..", "../c1", "a/../..", "/", ".", "a//b", "a\0"])
async def test_a_path_that_could_leave_the_sandbox_is_invalid(sandbox, list_files, path):
    (sandbox / "a").mkdir()
    code, message = await failure(list_files(path))
    assert (code, message.startswith("path: ")) == (Code.INVALID_ARGUMENT, True), message


@pytest.mark.parametrize("path", ["outside", "outside/agents", "inside", "file", "pipe"])
async def test_listing_a_file_fifo_or_symlink_is_rejected(sandbox, list_files, tmp_path, path):
    (sandbox / "a").mkdir()
    (sandbox / "outside").symlink_to(tmp_path)
    (sandbox / "inside").symlink_to("a")
    os.mkfifo(sandbox / "pipe")
    touch(sandbox, "file")
    _, message = await failure(list_files(path))
    assert f"{path!r} is a file or a symbolic link" in message


async def test_listing_a_missing_directory_or_task_gives_not_found(list_files):
    for name, call in (("'none'", list_files("none")), ("'other'", list_files(task_id="other"))):
        code, message = await failure(call)
        assert (code, name in message) == (Code.NOT_FOUND, True), message


async def test_task_id_with_path_traversal_is_rejected(list_files):
    code, message = await failure(list_files(task_id="../t"))
    assert (code, message.startswith("task_id: ")) == (Code.INVALID_ARGUMENT, True), message
