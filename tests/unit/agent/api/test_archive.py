"""The archive of a sandbox path that `ReadLog` serves."""

import os

import pytest

from agent.api import archive
from agent.api.access.sandboxes import SandboxDenied
from agent.api.files import MAX_LISTED, FileService
from agent.core.state.records import SandboxLocation
from agent.sandboxes.logfile import Extent, RotationState
from agent.sandboxes.removals import Removals
from mesos_py.errors import InvalidValue, NotFound, Refused
from mesos_py.model.sandbox_archive import PREFIX, Kind, decode
from mesos_py.v1.agent_pb2 import ReadLogRequest


@pytest.fixture
def box(tmp_path):
    (tmp_path / "box").mkdir()
    return tmp_path / "box"


def chunks(box, path, allowed=None, rotation=None):
    location = SandboxLocation(("box",), started=True, ended=True, user="ann")
    removals, rotation = Removals(box.parent / "removed"), rotation or RotationState()
    files = FileService(str(box.parent), str, lambda _: location, removals, lambda *_: rotation)
    ids = {"framework_id": {"value": "F"}, "task_id": {"value": "t"}}
    return files._read(ReadLogRequest(path=PREFIX + path, **ids), allowed)


async def records(stream):
    return [record async for chunk in stream for record in decode(chunk.data)]


async def test_archive_follows_no_links_and_reports_fifos_and_deep_folders(box, monkeypatch):
    monkeypatch.setattr(archive, "MAX_DEPTH", 1)
    (box / "a/deep").mkdir(parents=True)
    (box / os.fsdecode(b"\xff")).touch()
    (box / "link").symlink_to("..")
    os.mkfifo(box / "fifo")
    assert {each.name: each.kind for each in await records(chunks(box, "")) if each.name} == {
        b"a": Kind.DIRECTORY,
        b"deep": Kind.MISSING,
        b"\xff": Kind.FILE,
        b"link": Kind.LINK,
        b"fifo": Kind.MISSING,
    }
    for path, error in (
        ("fifo", Refused),
        ("link/box", Refused),
        ("..", InvalidValue),
        ("x", NotFound),
    ):
        with pytest.raises(error):
            await records(chunks(box, path))


@pytest.mark.long
async def test_archive_has_more_entries_than_a_listing(box):
    (box / "first").touch()
    for number in range(MAX_LISTED):
        os.link(box / "first", box / str(number))
    assert len({each.name for each in await records(chunks(box, "")) if each.name}) > MAX_LISTED


@pytest.mark.parametrize(("size", "last"), [(0, Kind.ABORT), (10**12, Kind.END)])
async def test_file_is_withdrawn_if_it_shrinks_and_ends_if_it_grows(box, size, last):
    (box / "f").write_bytes(bytes(archive.CHUNK_BYTES + 1))
    stream = chunks(box, "f")
    await anext(stream)
    os.truncate(box / "f", size)
    assert (await records(stream))[-1].kind is last


async def test_rotated_log_is_joined_and_its_discarded_start_is_reported(box):
    (box / "stdout.1").write_text("old")
    (box / "stdout").write_text("new")
    rotation = RotationState(cut=8, parts=[Extent(5, 3)])
    _, gap, *rest = await records(chunks(box, "stdout", rotation=rotation))
    assert (gap.kind, b"".join(each.data for each in rest)) == (Kind.MISSING, b"oldnew")


async def test_archive_of_another_users_sandbox_is_denied(box):
    with pytest.raises(SandboxDenied):
        await records(chunks(box, "", lambda user: user == "bob"))


@pytest.mark.needs("root")
async def test_entries_that_are_private_to_another_user_are_left_out(box):
    (box / "file").touch(0o600)
    (box / "folder").mkdir(0o700)
    for path in box.iterdir():
        os.chown(path, 12345, 12345)
    found = await records(chunks(box, "", lambda user: user == "ann"))
    assert [each.data for each in found[1:-1]] == [b"is private to another user"] * 2
