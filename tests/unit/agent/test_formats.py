"""Format versions of the agent's files: absent means 1, and newer files are left unchanged."""

import json
import os
from unittest.mock import Mock

import pytest

from agent.containers.docker.launcher import DockerLauncher
from agent.containers.docker.logs import Positions, check_positions_format
from agent.containers.docker.settings import DockerSettings
from agent.containers.recovery.reconcile import from_results_file
from agent.containers.warden import protocol
from agent.fetcher import helper
from agent.fetcher.uris import parse_item
from agent.sandboxes.removals import Removal, Removals
from mesos_py.formats import UnsupportedFormat
from mesos_py.v1 import types_pb2 as pb

EXIT = ["ended", "c", 256]
REMOVAL = Removal("c", "f", "e", 1.5)


@pytest.mark.parametrize("header", [[], [["format", 1]]])
def test_container_exit_status_file_of_format_1_is_read_with_or_without_a_header(tmp_path, header):
    (tmp_path / "warden.ends").write_bytes(protocol.pack([*header, EXIT]))
    assert from_results_file(str(tmp_path)).results == {"c": EXIT}


def test_container_exit_status_file_of_a_newer_format_is_rejected_and_left_unchanged(tmp_path):
    path, content = tmp_path / "warden.ends", protocol.pack([["format", 2], EXIT])
    path.write_bytes(content)
    with pytest.raises(UnsupportedFormat, match=r"warden\.ends.*newer"):
        from_results_file(str(tmp_path))
    assert path.read_bytes() == content


@pytest.mark.parametrize("header", ["", '{"format": 1}\n', '{"form\n'])
def test_sandbox_removal_records_of_format_1_are_read_with_any_header(tmp_path, header):
    path = tmp_path / "removed"
    path.write_text(f"{header}{json.dumps(REMOVAL)}\n")
    Removals(path).add(REMOVAL._replace(container_id="d"))
    assert Removals(path).of_container("c") == REMOVAL
    assert len(Removals(path)) == 2


def test_sandbox_removals_file_header_survives_compaction(tmp_path):
    path = tmp_path / "removed"
    removals = Removals(path, limit=2)
    for _ in range(6):
        removals.add(REMOVAL)
        assert path.read_text().startswith('{"format": 1}\n[')


def test_sandbox_removals_file_of_a_newer_format_is_rejected_and_left_unchanged(tmp_path):
    path, content = tmp_path / "removed", '{"format": 2}\nunknown record\n'
    path.write_text(content)
    with pytest.raises(UnsupportedFormat, match=r"removed.*newer"):
        Removals(path)
    assert path.read_text() == content


@pytest.mark.parametrize("content", [Positions().to_text([0, 0]), "", "{"])
def test_format_check_accepts_current_or_corrupt_docker_log_positions(tmp_path, content):
    (tmp_path / "c").write_text(content)
    check_positions_format(tmp_path)


async def test_docker_log_positions_of_a_newer_format_stop_startup(tmp_path):
    path = tmp_path / "docker/output/c"
    path.parent.mkdir(parents=True)
    path.write_text('{"format": 2}')
    settings = DockerSettings(socket=tmp_path / "missing.sock")
    launcher = DockerLauncher(settings, str(tmp_path), "", Mock(), Mock(), Mock())
    with pytest.raises(UnsupportedFormat, match=r"output/c.*newer"):
        await launcher.start(required=False)
    await launcher.detach()
    assert path.read_text() == '{"format": 2}'


@pytest.fixture
def job(tmp_path):
    (tmp_path / "source").write_text("new")
    (tmp_path / "target").write_text("old")
    item = parse_item(pb.CommandInfo.URI(value=str(tmp_path / "source"), output_file="target"))
    sandbox = os.open(tmp_path, os.O_RDONLY)
    yield {"items": [item], "user": None, "sandbox": sandbox, "sink": None, "max_bytes": 100}
    os.close(sandbox)


@pytest.mark.parametrize("version", [{}, {"format": 1}])
def test_fetcher_job_of_format_1_runs_with_or_without_a_format_field(tmp_path, job, version):
    helper.run(job | version, Mock())
    assert (tmp_path / "target").read_text() == "new"


def test_fetcher_job_of_a_newer_format_fails_and_writes_nothing(tmp_path, job):
    with pytest.raises(helper._Failure, match="job format 2 is not supported"):
        helper.run(job | {"format": 2}, Mock())
    assert (tmp_path / "target").read_text() == "old"
