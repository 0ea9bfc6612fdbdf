"""GPUs through the command line, on real daemons with fake nodes and stub libraries."""

import json
import os
import re
import subprocess
import time
import urllib.request

import pytest

from mesos_py.futures import ClusterExecutor
from tests.kit.agent import cgroup_host
from tests.kit.cluster import Cluster
from tests.kit.devices import FakeDevices, parse_probe
from tests.kit.local import MESOS_PY, environment
from tests.kit.nvml import GPU_IS_LOST, StubNvml
from tests.kit.terminal import Terminal
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "gcc")


class Server:
    """A host with four GPUs, of which GPU 0 is excluded and GPU 3 has one slice."""

    def __init__(self, cluster, directory, monkeypatch):
        self.cluster = cluster
        self.gpus, self.nvml = FakeDevices(directory / "gpus", 4), StubNvml(directory / "nvml", 4)
        self.nvml.add_cuda(self.gpus)
        self.nvml.slice(3, "1g.10gb")
        spec = self.gpus.spec()
        spec["devices"] = [*spec["devices"][:6], spec["devices"][6] | {"name": "MIG-3-0"}]
        spec["containerEdits"]["env"].append(f"LD_LIBRARY_PATH={self.nvml.directory}")
        self.gpus.write(spec)
        for name, value in self.nvml.env.items():
            monkeypatch.setenv(name, value)
        flags = {"devices": self.gpus.flags[1], "cdi_spec_dirs": self.gpus.flags[3]}
        flags["exclude_gpus"] = self.gpus.uuids[0]
        flags |= {"isolation": "cgroups", "cgroups_root": cgroup_host.ROOT}
        self.agent = cluster.start_agent(
            "a", "cpus:12;mem:12288", gpu_sample_interval="200ms", **flags
        )

    def cli(self, *args):
        ended = self.cluster.cli(*args)
        assert ended.code == 0, ended
        return ended.out.decode()

    def causes(self):
        return [each.cause for each in self.cluster.agent_row("a").devices]


@pytest.fixture
def server(lacking, tmp_path, monkeypatch):
    if (what := cgroup_host.missing_prerequisite()) is not None:
        lacking(what)
    with Cluster(tmp_path, revocation_grace="1s") as cluster:
        yield Server(cluster, tmp_path, monkeypatch)
    assert cgroup_host.remove_all() == []


def test_entry_points_select_a_model_or_a_slice_and_get_usable_memory(server):
    server.cluster.start_agent("b", "cpus:4;mem:4096;gpus:1", attributes="gpu_model:t4")
    show = "echo $MESOS_PY_DEVICES_GPUS $MESOS_TASK_MEM"
    whole = f"{server.gpus.uuids[1]} 2048\n"
    assert server.cli("run", "--gpus", "a100:1", show) == whole
    assert server.cli("run", "--gpus", "t4:1", show) == "0 2048\n"
    assert server.cli("run", "--gpus", "1g.10gb:1", show) == "MIG-3-0 2048\n"
    assert parse_probe(server.cli("run", "--gpus", "a100:2", server.gpus.probe)).usable == (1, 2)
    assert server.cli("flow", "run", "--gpus", "a100:1", show) == whole
    refused = server.cluster.cli("run", "--detach", "--gpus", "a10:1", "true")
    assert (refused.code, "has 1g.10gb, a100-sxm4-80gb, t4" in refused.err) == (2, True)
    (job := server.cluster.directory / "job.toml").write_text(
        f'command = "{show}"\ngpus = "a100:1"'
    )
    server.cli("job", "submit", "--wait", str(job))
    assert server.cli("job", "logs", "1") == whole
    server.cli("slurm", "install", str(job.parent / "bin"))
    for model, given in (("a100", server.gpus.uuids[1]), ("1g.10gb", "MIG-3-0")):
        step = job.parent / "bin/srun", f"--gres=gpu:{model}:1", "printenv", "MESOS_PY_DEVICES_GPUS"
        assert (
            subprocess.check_output(
                step, env=environment(server.cluster.address), input="", text=True
            ).strip()
            == given
        )
    until(lambda: not any(each.assigned for each in server.cluster.agent_row("a").devices))
    with ClusterExecutor(1, master=server.cluster.address, gpus="a100:1") as pool:
        assert (
            list(pool.map(os.getenv, ["MESOS_PY_DEVICES_GPUS", "MESOS_TASK_MEM"])) == whole.split()
        )


def test_renumbered_gpus_of_two_models_take_work_for_either_once_cuda_starts(server):
    server.agent.stop()
    server.nvml.set(1, minor=2)
    server.nvml.set(2, minor=1, model="Tesla T4")
    server.nvml.set("all", cuda=802)
    server.agent.start()
    until(lambda: server.causes() == ["driver"] * 3)
    server.cli("run", "--detach", "--gpus", "t4:1", server.gpus.probe)
    assert "Fabric Manager" in server.cli("queue", "--gpus")
    server.nvml.set("all", cuda=None)
    on_a100 = parse_probe(server.cli("run", "--gpus", "a100:1", server.gpus.probe))
    until(lambda: server.cluster.cli("job", "logs", "1").out)
    on_t4 = parse_probe(server.cli("job", "logs", "1"))
    assert (on_a100.names, on_a100.usable) == (server.gpus.names[1], (2,))
    assert (on_t4.names, on_t4.usable) == (server.gpus.names[2], (1,))
    with ClusterExecutor(1, master=server.cluster.address, gpus="t4:1") as pool:
        assert pool.submit(os.getenv, "MESOS_PY_DEVICES").result() == server.gpus.names[2]


def test_use_appears_in_every_listing_while_a_job_runs_and_afterwards(server):
    server.nvml.set(1, utilization=83, used_mb=2048)
    name = server.cli("run", "--detach", "--gpus", "1", "sleep 1000").strip()
    until(lambda: re.search(r"83% +2.0 GB", server.cli("job", "status", "1")))
    for command in (
        ["job", "status", name],
        ["top", "--interval", "0.1"],
        ["queue"],
        ["queue", "--gpus"],
    ):
        assert "83%" in server.cli(*command), command
    assert re.search(r"1g.10gb +unknown", server.cli("queue", "--gpus"))
    port = server.cluster.agent_row("a").agent_info.http_port
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics") as page:
        found = re.findall(r"mesos_py_(\w+)_gpu_utilization_percent{.*} 83", page.read().decode())
    assert found == ["agent", "container"]
    server.cli("job", "cancel", "1")
    until(lambda: "83%" in server.cli("tasks", "--all"))
    server.cluster.restart_master()
    for command in (["job", "status", "1"], ["tasks", "--since", "1h"], ["usage"]):
        until(lambda command=command: b"83%" in server.cluster.cli(*command).out)


def test_deactivated_gpu_stays_withheld_through_a_full_stop_of_its_agent(server):
    server.cli("deactivate", "a", "--gpu", "1", "--reason", "the fan rattles")
    server.agent.stop()
    server.agent.start()
    assert (
        "GPU 1 is withheld: deactivated by an operator: the fan" in server.cluster.cli("agents").err
    )
    assert parse_probe(server.cli("run", "--gpus", "1", server.gpus.probe)).usable == (2,)
    server.nvml.set(1, xid=48)
    server.nvml.set(2, error=GPU_IS_LOST)
    until(lambda: not (server.nvml.directory / "1.xid").exists())
    server.nvml.set(400, compute={os.getpid(): 900})
    until(lambda: server.causes() == ["operator", "hardware", "outside"])
    assert server.cluster.cli("reactivate", "a", "--gpu", "1", "--gpu", "2").code == 1
    assert server.causes() == ["", "hardware", "outside"]
    assert server.cluster.cli("deactivate", "a", "--gpu", "0").code == 2


def test_gpu_stays_withheld_after_an_xid_error_when_its_agent_restarts(server):
    server.nvml.set(1, xid=48)
    until(lambda: server.causes()[0] == "hardware")
    server.agent.stop()
    server.agent.start()
    assert parse_probe(server.cli("run", "--gpus", "1", server.gpus.probe)).usable == (2,)


def test_sinfo_lists_a_withheld_gpu_and_a_machine_in_maintenance(server, tmp_path):
    server.cli("deactivate", "a", "--gpu", "1")
    server.cli("maintenance", "schedule", "--machine", "spare", "--start", "+1h")
    server.cli("maintenance", "start", "spare")
    server.cli("slurm", "install", str(tmp_path / "bin"))
    sinfo = tmp_path / "bin/sinfo", "-hRo", "%G %E"
    listed = subprocess.check_output(sinfo, env=environment(server.cluster.address), text=True)
    assert listed.splitlines() == [
        "gpu:a100-sxm4-80gb:1 1 GPU(s) withheld: deactivated by an operator",
        "(null) Maintenance",
    ]


def test_dead_gpu_is_withheld_although_it_is_the_only_free_one(server):
    server.gpus.unplug(1)
    server.gpus.node(1).symlink_to("/dev/full")  # Unlike the other nodes, this one can be opened.
    server.cli("run", "--detach", "--gpus", "1", "sleep 1000")
    until(lambda: server.cluster.agent_row("a").devices[0].assigned)
    server.cli("run", "--detach", "-n", "9", "--gpus", "1", "false")
    until(lambda: "No such device" in server.cluster.agent_row("a").devices[1].problem)
    until(lambda: "3 failed" in server.cli("job", "status", "2"))


def test_daemon_of_a_task_without_its_variables_is_no_outsider(server):
    daemon = "(env -i setsid sh -c 'echo $$; exec sleep 1000' &); sleep 1000"
    server.cli("run", "--detach", "--gpus", "1", daemon)
    until(lambda: server.cluster.cli("job", "logs", "1").out)
    for gpu in (1, 2):
        server.nvml.set(gpu, compute={int(server.cli("job", "logs", "1")): 900})
    until(lambda: server.causes()[1])
    server.nvml.set(1, utilization=1)
    until(lambda: server.cluster.agent_row("a").devices[0].utilization)
    assert server.causes() == ["", "outside", ""]


@pytest.mark.parametrize(
    "command",
    [
        ["shell"],
        ["run", "sleep 1000"],
        pytest.param(["srun", "sleep", "1000"], marks=pytest.mark.extended),
    ],
)
def test_idle_work_is_warned_in_its_terminal_and_gives_way_to_a_waiting_run(server, command):
    server.cli("roles", "set", "*", "--max-gpu-idle", "2s")
    server.cli("slurm", "install", str(slurm := server.cluster.directory / "bin"))
    program = [str(slurm / "srun")] if command[0] == "srun" else [*MESOS_PY, command[0]]
    with Terminal(server.cluster.address, "--gpus", "2", *command[1:], program=program) as terminal:
        terminal.expect("Has not used its GPUs")
        assert server.cli("run", "--gpus", "2", "echo started") == "started\n"
        terminal.expect("left idle")


def test_self_test_finds_the_given_gpu_and_a_measurement_that_stays_at_zero(server):
    server.nvml.set(1, utilization=100)
    server.cli("deactivate", "a", "--gpu", "3")
    ended = server.cluster.cli("doctor", "--gpus", "--json")
    found = {(each["check"], each["subject"]): each["status"] for each in json.loads(ended.out)}
    assert found["gpu-driver", "this host, GPU 3:0"] == found["gpu-isolation", "a, GPU 1"] == "ok"
    assert {key: status for key, status in found.items() if status != "ok"} == {
        ("gpu-use", "a, GPU 2"): "problem",
        ("gpu-cuda", "a, GPU 3:0"): "skipped",
    }
    assert ended.code == 1


def test_victims_of_a_reservation_do_not_take_back_the_gpus_of_its_model(tmp_path, monkeypatch):
    nvml, starts = StubNvml(tmp_path / "nvml", 8), tmp_path / "starts"
    for gpu in range(4, 8):
        nvml.set(gpu, model="Tesla T4")
    for name, value in nvml.env.items():
        monkeypatch.setenv(name, value)
    starts.touch()
    with Cluster(tmp_path, revocation_grace="1s") as cluster:
        cluster.start_agent("a", "cpus:64;mem:262144;gpus:8")
        booking = "calendar create r --role teach --resources gpus:2;cpus:8;mem:32768 --duration 1h"
        assert cluster.cli(*booking.split()).code == 0
        for role, size in (("ann", "-n 4 --gpus t4:1"), ("teach", "--gpus t4:2")):
            command = f"echo {role} >>{starts}; sleep 1000"
            assert cluster.cli("run", "-d", "--role", role, *size.split(), command).code == 0
            until(lambda: starts.read_text().count("ann") >= 4)
        until(lambda: "teach" in starts.read_text())
        assert starts.read_text().split() == [*["ann"] * 4, "teach"]


def test_outside_process_warns_the_job_and_counts_while_the_agent_is_stopped(server):
    def hours():
        rows = json.loads(server.cli("usage", "--by", "user", "--json"))
        return sum(each["outside_gpu_hours"] for each in rows if each["user"] == "daemon")

    server.cli("run", "--detach", "--gpus", "2", "sleep 600")
    until(lambda: "running" in server.cli("job", "status", "1"))
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, user="daemon") as intruder:
        server.nvml.set(1, compute={intruder.pid: 30720}, used_mb=30720, utilization=90)
        until(lambda: "work of daemon outside" in server.cli("job", "status", "1"))
        until(hours)
        server.agent.stop()
        stopped_s = time.time()
        until(lambda: not server.cluster.operator.agents())
        before, down_s = hours(), time.time() - stopped_s
        server.agent.start()
        until(lambda: hours() > before)
        assert (hours() - before) * 3600 >= down_s
    assert re.search(r"OUTSIDE-GPU-HOURS[^$]*daemon \(outside\)", server.cli("usage"))
    assert "outside_gpu_hours" in server.cli("usage", "--csv")
