"""Test what a master remembers of its cluster in its work directory."""

import pytest

from master.position_file import PositionFile
from master.standby_position import remember
from mesos_py.v1.registry_pb2 import Cluster, Position


@pytest.mark.parametrize("content", [b"", b"{}", b"[1]", b"\xff", b'{"mark": "x"}'])
def test_damaged_position_file_counts_as_missing(tmp_path, content):
    (tmp_path / "cluster.json").write_bytes(content)
    assert PositionFile(tmp_path).read() is None


@pytest.mark.parametrize(
    ("record", "expected"),
    [
        (Cluster(id="a", terms=[{"first": 1, "last": 9}]), ("a", 9)),
        (Cluster(id="a", terms=[{"first": 1, "last": 9}], suspicion="why"), ("a", 5)),
        (Cluster(id="a", terms=[{"first": 1, "last": 4}, {"first": 8, "last": 9}]), ("a", 5)),
        (Cluster(id="b", terms=[{"first": 8, "last": 9}]), ("a", 5)),
        (Cluster(id="b", terms=[{"first": 8, "last": 9}], rewind_mark=8), ("b", 9)),
    ],
    ids=["newer", "suspect", "older", "foreign", "accepted"],
)
async def test_standby_follows_only_a_registry_that_has_lost_nothing(tmp_path, record, expected):
    (tmp_path / "cluster.json").write_text('{"cluster_id": "a", "mark": "5"}')
    file = PositionFile(tmp_path)

    remember(file, record)
    await file.flush()

    assert file.read() == Position(cluster_id=expected[0], mark=expected[1])
