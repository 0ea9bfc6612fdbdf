"""Recorded replies of each tested Slurm version, and the set-up that depends on the version."""

import json
import subprocess
from dataclasses import replace
from pathlib import Path

import pytest

from frameworks.torque.backend import BatchError
from frameworks.torque.core.records import Job, Node, Size
from frameworks.torque.slurm import config, server
from frameworks.torque.slurm.parser import has_placeholder_node, read_jobs, read_nodes
from frameworks.torque.slurm.version import parse_version

FIXTURES = Path(__file__).parents[3] / "fixtures/slurm"
each_version = pytest.mark.parametrize("version", ["22.05", "24.11"])


def recorded(version: str, name: str) -> str:
    return (FIXTURES / version / name).read_text()


@each_version
def test_recorded_job_output_parses_on_each_slurm_version(version):
    assert [replace(job, why="") for job in read_jobs(recorded(version, "jobs.json"))] == [
        Job("1", "running", "root", "running", 1, 1, 100, 600.0),
        Job("2", "wide", "root", "waiting", 3, 4, 80, 5400.0, note="mesos-py: a comment"),
        Job("3", "array", "root", "waiting", 1, 4, 50, None, count=10),
        Job("4", "held", "root", "held", 1, 1, 256, None),
    ]


@each_version
def test_recorded_node_output_parses_on_each_slurm_version(version):
    text = recorded(version, "nodes.json")
    assert has_placeholder_node(text)
    assert read_nodes(text) == [
        Node("busy-n1", "up", 2, 512, 1, 412, busy=True),
        Node("drained-n2", "draining", 2, 512, 2, 512, busy=False, why="idle"),
    ]


@pytest.mark.parametrize(
    ("state", "expected"),
    [
        ("PENDING", ["waiting"]),  # 23.02 has number objects, but one state name.
        (["PENDING", "REQUEUED"], ["waiting"]),
        (["PENDING", "REQUEUE_HOLD"], ["held"]),
        (["CANCELLED", "COMPLETING"], ["running"]),
        (["COMPLETED"], []),
    ],
)
def test_slurm_job_flags_take_precedence_over_the_base_state(state, expected):
    reply = json.loads(recorded("24.11", "jobs.json"))
    reply["jobs"] = [{**job, "job_state": state} for job in reply["jobs"] if job["name"] == "wide"]
    assert [job.state for job in read_jobs(json.dumps(reply))] == expected


@pytest.mark.parametrize(
    ("text", "command", "ports"),
    [
        (recorded("22.05", "version.txt"), "sinfo", False),
        ("slurm 23.02.7", "scontrol", False),
        ("slurm 23.11.0-0rc1", "scontrol", True),
        (recorded("24.11", "version.txt"), "scontrol", True),
        ("slurm 31.05.1", "scontrol", True),
    ],
)
def test_slurm_version_selects_the_node_command_and_node_port_support(text, command, ports):
    version = parse_version(text)
    assert (version.nodes_command[0], version.uses_node_ports) == (command, ports)


@pytest.mark.parametrize(
    ("text", "named"), [("slurm-wlm 21.08.5", "Slurm 21.08.5 is not supported"), ("oops", "'oops'")]
)
def test_unsupported_slurm_version_is_named_in_the_error(text, named):
    with pytest.raises(BatchError, match=rf"{named}.*Slurm 22\.05 or later"):
        parse_version(text)


@pytest.mark.parametrize(
    ("version", "plugin"),
    [("22.05.8", "cgroup/v1"), ("23.11.4", "cgroup/v1"), ("24.05.0", "disabled")],
)
def test_slurm_node_never_loads_the_cgroup_v2_plugin(version, plugin, tmp_path):
    command = config.node_script("n", "", "CPUs=1")
    stubs = f"mount() {{ :; }}; slurmd() {{ echo slurm {version}; }}\n"
    script = stubs + command[command.index("-c") + 1]
    env = {"PATH": "/usr/bin:/bin", "NODE_CONF": "", "NODE_PLUGINS": ""}
    subprocess.run(["sh", "-c", script], cwd=tmp_path, env=env, check=True, capture_output=True)
    assert (tmp_path / "cgroup.conf").read_text() == f"CgroupPlugin={plugin}\n"


def test_slurm_startup_timeout_reports_the_last_probe_error(tmp_path, monkeypatch):
    monkeypatch.setattr(server, "_READY_S", -1.0)
    daemon = server._DetachedDaemon(["slurmctld"], {}, tmp_path / "out")
    monkeypatch.setattr(daemon, "find", object)

    def probe() -> None:
        read_nodes('{"errors": [], "sinfo": []}')

    with pytest.raises(BatchError, match=r"slurmctld was not ready.*no list of nodes"):
        server.Slurm._wait(probe, daemon)


def test_slurm_node_registers_dynamically_with_its_port_and_deadline():
    settings = config.Settings("c", "h", "127.0.0.1", 1, 2, "/m", "root", "/d", 256, 9)
    slurm = server.Slurm(settings, own_munge=False)
    slurm._version = parse_version(recorded("24.11", "version.txt"))
    address = slurm.place(1, "h")
    slurm.register("h-n1", Size(2, 64), address, 600.0)
    daemon = slurm.daemon("h-n1", Size(2, 64), address)
    expected = f"CPUs=2 RealMemory=64 Port={daemon.port} State=DRAIN Reason=deadline-"
    assert daemon.command[-3:-1] == ("-Z", "--conf")
    assert daemon.command[-1].startswith(expected)
