"""Remote map outputs, fetched from the agents' file servers."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from frameworks.rdd.errors import FetchFailed
from frameworks.rdd.executor.shuffle import reader
from tests.kit.mapreduce.map_server import MapServer
from tests.kit.rdd.drivers import dependency, slices
from tests.kit.rdd.tasks import ExecutorDirectory

PARTS = [[(number, f"{part} {number}") for number in range(500)] for part in range(2)]


class Remote:
    def __init__(self, place: ExecutorDirectory, server: MapServer) -> None:
        self.place = place
        self.server = server
        self.needs = dependency(slices(PARTS))
        # Three chunks each, so that a fetch has a point to resume from.
        self.outputs = []
        for output in place.write(self.needs, PARTS, "40k"):
            name = f"/{output.map_index}"
            server.files[name] = Path(output.path).read_bytes()
            Path(output.path).unlink()
            self.outputs.append(replace(output, path="/nowhere", url=server.url(name)))

    def read(self, split: int = 0) -> list:
        env = self.place.task(split, "512m", self.outputs)
        try:
            return list(env.read_shuffle(self.needs, split))
        finally:
            self.place.state.fetcher.end()


@pytest.fixture
def remote(tmp_path, monkeypatch):
    monkeypatch.setattr(reader, "_RETRY_DELAYS_S", (0.0, 0.0))
    with MapServer() as server:
        yield Remote(ExecutorDirectory(tmp_path), server)


EXPECTED = [pair for part in PARTS for pair in part if pair[0] % 3 == 0]


def test_remote_map_outputs_are_fetched_by_range_over_one_connection(remote):
    assert remote.read() == EXPECTED
    assert remote.server.connections == 1
    assert len(remote.server.ranges) == 2


@pytest.mark.parametrize("faults", [["half", "drop"], ["half", "half"], [503], ["whole"]])
def test_transient_fetch_faults_are_retried_without_losing_or_repeating_data(remote, faults):
    remote.server.faults["/1"] = faults
    assert remote.read() == EXPECTED


@pytest.mark.parametrize(
    ("fault", "map_index"), [(404, 1), ("corrupt", 1), ("other", 1), ("drop", -1), (500, -1)]
)
def test_persistent_shuffle_fetch_fault_raises_fetch_failed(remote, fault, map_index):
    # A connection closed after the previous response is retried at once on a new one.
    remote.server.faults["/1"] = [fault] * 6
    with pytest.raises(FetchFailed) as caught:
        remote.read()
    assert caught.value.fields["map_index"] == map_index


def test_unreachable_server_marks_all_map_outputs_of_its_host_lost(remote):
    remote.outputs = [replace(each, url="http://127.0.0.1:1/0") for each in remote.outputs]
    with pytest.raises(FetchFailed) as caught:
        remote.read()
    assert caught.value.fields["map_index"] == -1
