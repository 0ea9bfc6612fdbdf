"""How the members of a large gang learn of their peers."""

from mesos_py import Resources
from mesos_py.scheduler.gangs import GangLayout, Member
from mesos_py.v1 import types_pb2 as pb


def test_large_gang_gets_a_peers_file():
    layout = GangLayout([Member("1", "a")] * 256 + [Member("2", "b")], Resources.of(cpus=1))
    layout.apply(0, task := pb.TaskInfo())
    (volume,) = task.container.volumes
    assert volume.source.secret.value.data == b"a 256\nb 1\n"
    assert layout.environment(0)["MESOS_PY_PEERS_FILE"] == volume.container_path
    assert "MESOS_PY_PEERS" not in layout.environment(0)


def test_peer_list_is_omitted_if_it_would_overflow_a_commit():
    layout = GangLayout([Member(str(n), f"node{n}") for n in range(2000)], Resources.of(cpus=1))
    assert not any("PEERS" in name for name in layout.environment(0))
    assert layout.environment(1999)["MESOS_PY_LEADER_HOST"] == "node0"
