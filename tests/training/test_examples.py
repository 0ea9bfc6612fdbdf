"""The examples in examples/training, with the real PyTorch and Ray."""

import contextlib
import os
import re
import secrets
import subprocess
from pathlib import Path

import pytest

from tests.kit.cluster import Cluster
from tests.kit.local import MESOS_PY, environment

EXAMPLES = Path(__file__).parents[2] / "examples" / "training"
EXPLICIT_NODES = (
    "--nnodes $MESOS_PY_INSTANCES --node-rank $MESOS_PY_INSTANCE"
    " --master-addr $MESOS_PY_LEADER_HOST --master-port $MESOS_PY_LEADER_PORT"
)
# Ray finds its address from the route to a public DNS server, except in single-node mode. The tests
# use that mode, and this `ray` command, which lets a worker join nevertheless.
LOOPBACK_RAY = """#!/usr/bin/env python3
from ray._private import ray_constants, services
from ray.scripts.scripts import main
ray_constants.ENABLE_RAY_CLUSTER = True
services.get_node_ip_address = lambda address=None: "127.0.0.1"
main()
"""


@pytest.fixture
def cluster(tmp_path):
    with Cluster(tmp_path, agent_reregister_timeout="1s") as made:
        for n in (2, 3, 4):
            made.start_agent(
                f"a{n}", f"cpus:2;mem:4096;ports:[2{n}000-2{n}009]", hostname=f"127.0.0.{n}"
            )
        yield made


@contextlib.contextmanager
def run(cluster, options, *command, **variables):
    path = f"PATH={os.environ['TRAINING_VENV']}/bin:/usr/bin:/bin"
    common = ["-e", path, "-e", "GLOO_SOCKET_IFNAME=lo", "--mem", "2GB", "--timeout", "8m"]
    argv = [*MESOS_PY, "run", *common, *options.split(), *command]
    env = environment(cluster.address) | variables
    with subprocess.Popen(argv, cwd=EXAMPLES, env=env, stdout=subprocess.PIPE, text=True) as made:
        try:
            yield made
        finally:
            made.terminate()


def output_of(process):
    output = process.stdout.read()
    assert process.wait() == 0, output
    return output


def test_ddp_resumes_after_its_leaders_agent_is_killed_and_reaches_the_same_loss(cluster, tmp_path):
    options = "--torch -n 2 --per-agent 1 --retry 1 --upload ddp.py python3 ddp.py --steps 3000"
    with run(cluster, options, tmp_path / "resumed.pt") as process:
        assert any("step 100:" in line for line in process.stdout)
        host = next(
            row.agent_info.hostname
            for row in cluster.operator.agents()
            if any(each.name == "ports" for each in row.allocated_resources)
        )
        next(agent for agent in cluster.agents if agent.flags["hostname"] == host).kill()
        resumed = output_of(process)
    assert 100 <= int(re.search(r"rank 0 of 2 starts after step (\d+)", resumed)[1]) < 3000
    with run(cluster, options, tmp_path / "uninterrupted.pt") as process:
        losses = re.findall(r"loss (\S+)", output_of(process))
    assert f"step 3000: loss {losses[-1]}" in resumed
    assert float(losses[-1]) < float(losses[0])


@pytest.mark.parametrize(("gang", "nodes"), [("--torch", ""), ("--together", EXPLICIT_NODES)])
def test_torchrun_forms_one_group_from_two_nodes(cluster, tmp_path, gang, nodes):
    options = f"{gang} --per-agent 1 -n 2 --cpus 2 --upload ddp.py"
    command = f"torchrun {nodes} --nproc-per-node 2 ddp.py --steps 10 {tmp_path}/model.pt"
    with run(cluster, options, command) as process:
        output = output_of(process)
    assert sorted(re.findall(r"rank (\d) of 4", output)) == list("0123")
    assert "step 10:" in output


def test_ray_nodes_report_only_their_tasks_resources(cluster, tmp_path):
    options = "--until-leader-exits -n 3 --secret-env RAY_AUTH_TOKEN"
    options += " --upload ray.sh --upload ray_nodes.py -e RAY_ENABLE_WINDOWS_OR_OSX_CLUSTER=0"
    (tmp_path / "ray").write_text(LOOPBACK_RAY)
    (tmp_path / "ray").chmod(0o755)
    command = f"PATH={tmp_path}:$PATH ./ray.sh python3 ray_nodes.py"
    with run(cluster, options, command, RAY_AUTH_TOKEN=secrets.token_hex()) as ray:
        nodes = re.findall(r"\| (node .*)", output_of(ray))
    assert sorted(nodes) == [f"node {rank}: 1 CPUs, 2048 MB" for rank in range(3)]
    cluster.wait_until(lambda: not cluster.strays())
