"""Cleanup of a previous run: what is read from its checkpoint and what is kept."""

import pytest

from agent.checkpoint import cleanup, store
from agent.checkpoint.store import Checkpoint
from agent.core.recovery import Record
from agent.core.state.journal import RESERVED_KEY, VOLUMES_KEY, Change, Kind
from mesos_py.errors import InvalidValue
from mesos_py.v1 import checkpoint_pb2
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.reserving import amount, by

OWN = checkpoint_pb2.Agent(info=pb.AgentInfo(id=pb.AgentID(value="A1"))).SerializeToString()
RESERVED = checkpoint_pb2.Reserved(resources=amount(by("ads"), cpus=1).to_proto())
AGENT = Change(Kind.AGENT, ("agent",), OWN)
KEPT = Change(Kind.RESERVED, RESERVED_KEY, RESERVED.SerializeToString())


def write(work_dir, *changes):
    checkpoint = Checkpoint(work_dir)
    checkpoint.write(changes)
    checkpoint.close()


def read(work_dir):
    checkpoint = Checkpoint(work_dir)
    try:
        return checkpoint.read()
    finally:
        checkpoint.close()


def test_agent_cleanup_reads_the_agent_id_from_a_checkpoint_with_reservations(tmp_path):
    """Cover that cleanup is given no resources to which the reservations could apply."""
    write(tmp_path, AGENT, KEPT)
    assert cleanup._read(tmp_path) == ("A1", {}, set())


def test_agent_cleanup_deletes_run_state_and_keeps_reservations_and_volumes(tmp_path):
    volumes = Change(Kind.VOLUMES, VOLUMES_KEY, b"?")
    write(tmp_path, AGENT, KEPT, volumes, Change(Kind.TASK, ("F", "t", "c"), b"?"))
    for _ in range(2):
        cleanup._forget(tmp_path, keep_reserved=True)
        assert read(tmp_path) == [Record(*KEPT), Record(*volumes)]


def test_agent_cleanup_keeps_a_corrupt_reservation_record(tmp_path):
    """Keep it so that the next start reports it instead of offering reserved resources to all."""
    write(tmp_path, AGENT, KEPT)
    checkpoint = Checkpoint(tmp_path)
    checkpoint._db.execute("UPDATE records SET crc = crc + 1 WHERE kind = 'reserved'")
    checkpoint.close()
    cleanup._forget(tmp_path, keep_reserved=True)
    assert [(each.kind, each.data) for each in read(tmp_path)] == [(Kind.RESERVED, None)]


@pytest.mark.parametrize("kept", [True, False], ids=["reserved", "not"])
def test_agent_cleanup_deletes_the_whole_checkpoint_unless_asked_to_keep_reservations(
    tmp_path, kept
):
    write(tmp_path, AGENT, *([KEPT] if kept else []))
    cleanup._forget(tmp_path, keep_reserved=False)
    assert list(tmp_path.iterdir()) == []


def test_agent_cleanup_deletes_a_checkpoint_without_reservations(tmp_path):
    write(tmp_path, AGENT)
    cleanup._forget(tmp_path, keep_reserved=True)
    assert list(tmp_path.iterdir()) == []


def test_unreadable_checkpoint_is_kept_and_the_error_suggests_the_recover_forget_option(tmp_path):
    """Keep the file, because it may hold reservations."""
    (tmp_path / store.NAME).write_bytes(b"rubbish " * 1000)
    with pytest.raises(
        InvalidValue, match=r"cannot preserve reservations.*not a database.*--recover forget"
    ):
        cleanup._forget(tmp_path, keep_reserved=True)
    assert (tmp_path / store.NAME).read_bytes() == b"rubbish " * 1000
    cleanup._forget(tmp_path, keep_reserved=False)
    assert list(tmp_path.iterdir()) == []
