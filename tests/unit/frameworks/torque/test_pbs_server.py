"""The Torque backend against stub commands. Their replies are written from Torque's source."""

import os
from pathlib import Path

import pytest

from frameworks.torque.backend import BatchError
from frameworks.torque.core.records import Size
from frameworks.torque.pbs.server import Torque

FIXTURES = Path(__file__).parents[3] / "fixtures/torque"
# Each stub logs its call, then prints one file or fails with another. With -t, qstat has its own.
COMMAND = """#!/bin/sh
here=$(dirname "$0")
echo "$(basename "$0") $*" >> "$here/calls"
if [ -e "$here/$(basename "$0").fails" ]; then cat "$here/$(basename "$0").fails" >&2; exit 1; fi
if [ "$1" = -t ] && [ -e "$here/qstat-t.says" ]; then exec cat "$here/qstat-t.says"; fi
if [ -e "$here/$(basename "$0").says" ]; then cat "$here/$(basename "$0").says"; fi
"""
NODE = """<Data><Node><name>host7.example.org</name><state>{state}</state><np>4</np>
<properties>mesospy,host7-n3</properties><ntype>cluster</ntype><jobs>{jobs}</jobs></Node></Data>"""
NAMES = ("qmgr", "qstat", "pbsnodes", "qrerun", "qdel", "qalter")


def reply(name: str) -> str:
    return (FIXTURES / name).read_text()


class Fake:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        for name in NAMES:
            (directory / name).write_text(COMMAND)
            (directory / name).chmod(0o755)
        self.server = Torque(0, f"{directory}{os.pathsep}/usr/bin{os.pathsep}/bin")

    def says(self, name: str, text: str) -> None:
        (self.directory / f"{name}.says").write_text(text)

    def fails(self, name: str, text: str) -> None:
        (self.directory / f"{name}.fails").write_text(text)

    def calls(self) -> list[str]:
        """Return the calls that change something."""
        path = self.directory / "calls"
        lines = path.read_text().splitlines() if path.exists() else []
        return [line for line in lines if not line.endswith(" -x")]


@pytest.fixture
def torque(tmp_path) -> Fake:
    return Fake(tmp_path)


def test_empty_pbs_server_reports_no_jobs_and_no_nodes(torque):
    torque.fails("pbsnodes", reply("pbsnodes-empty.err"))
    assert torque.server.jobs() == []
    assert torque.server.nodes() == []


def test_pbs_node_registration_is_idempotent(torque):
    torque.fails("pbsnodes", reply("pbsnodes-empty.err"))
    torque.server.register("host7-n3", Size(4, 100), "host7.example.org", None)
    made = "qmgr -c create node host7.example.org np=4,properties='mesospy,host7-n3'"
    assert torque.calls() == [made]
    (torque.directory / "pbsnodes.fails").unlink()
    torque.says("pbsnodes", NODE.format(state="free", jobs=""))
    torque.server.register("host7-n3", Size(4, 100), "host7.example.org", None)
    assert torque.calls() == [made]


def test_drain_and_resume_address_the_pbs_node_by_hostname(torque):
    torque.says("pbsnodes", NODE.format(state="free", jobs=""))
    torque.server.drain("host7-n3", "idle")
    torque.server.resume("host7-n3")
    torque.server.drain("of-nobody", "idle")
    assert torque.calls() == ["pbsnodes -o host7.example.org", "pbsnodes -c host7.example.org"]


def test_jobs_of_a_lost_node_are_rerun(torque):
    torque.says("pbsnodes", reply("pbsnodes.xml"))
    assert [node.free_cpus for node in torque.server.nodes()] == [3]
    torque.server.lose("host7-n3", "gone")
    reruns = ["qrerun -f 12.server", "qrerun -f 13[1].server"]
    assert torque.calls() == [*reruns, "qmgr -c delete node host7.example.org"]


def test_non_rerunnable_jobs_of_a_lost_node_are_purged(torque):
    torque.says("pbsnodes", NODE.format(state="down", jobs="0/12.server"))
    torque.fails("qrerun", reply("qrerun-not-rerunnable.err"))
    torque.fails("qdel", reply("qdel-unknown.err"))
    torque.server.lose("host7-n3", "gone")
    assert torque.calls()[1:] == ["qdel -p 12.server", "qmgr -c delete node host7.example.org"]


def test_pbs_unknown_job_and_node_errors_are_ignored(torque):
    torque.says("pbsnodes", NODE.format(state="down", jobs="0/12.server"))
    torque.fails("qrerun", reply("qrerun-unknown.err"))
    torque.fails("qmgr", reply("qmgr-unknown-node.err"))
    torque.fails("qalter", "qalter: Unknown Job Id Error 12.server")
    torque.server.lose("host7-n3", "gone")
    torque.server.tell("12.server", "asks for too much")


def test_pbs_connection_failure_raises_batch_error(torque):
    torque.fails("pbsnodes", "pbsnodes: cannot connect to server")
    torque.fails("qmgr", "qmgr: cannot connect to server")
    with pytest.raises(BatchError, match="cannot connect"):
        torque.server.nodes()
    with pytest.raises(BatchError, match="must already be running"):
        torque.server.start()
    assert not torque.server.alive()


def test_pbs_array_jobs_and_procs_requests_are_parsed_into_nodes_cpus_and_memory(torque):
    torque.says("qstat", reply("qstat.xml"))
    torque.says("qstat-t", reply("qstat-t.xml"))
    waiting = [job for job in torque.server.jobs() if job.state == "waiting"]
    assert [(job.job_id, job.nodes, job.cpus, job.mem_mb, job.packable) for job in waiting] == [
        ("13[2].server", 1, 2, 0, False),
        ("13[3].server", 1, 2, 0, False),
        ("14.server", 16, 1, 100, True),
    ]


@pytest.mark.parametrize(
    ("version", "named"),
    [
        ("2.4.16", "Torque 2.4.16"),
        ("23.06.06", "OpenPBS or PBS Professional 23.06.06"),
        ("PBSPro_13.1.0", "OpenPBS or PBS Professional PBSPro_13.1.0"),
    ],
)
def test_unsupported_pbs_server_version_is_named_in_the_error(torque, version, named):
    torque.says("qmgr", reply("list-server.txt"))
    torque.server.start()
    torque.says("qmgr", reply("list-server.txt").replace("6.1.3", version))
    with pytest.raises(BatchError, match=rf"{named} is not supported: Torque 2\.5 or later"):
        torque.server.start()
