"""`doctor` on a real agent that lacks accounts, ignores its GPUs and has a new address."""

import json
from pathlib import Path

import pytest

from mesos_py.cli.commands.setup.own_name import with_address
from tests.kit.agent.secure import reachable_directory
from tests.kit.lab import with_mounts
from tests.kit.nvml import StubNvml
from tests.kit.security import SecureCluster
from tests.kit.waiting import until

pytestmark = pytest.mark.needs("root", "gcc", "unshare")

GID = 61000


def start(cluster, name, nvml, flags, **added):
    """Start an agent with private copies of some files in /etc, which get the `added` lines."""
    mounts = {}
    for file, text in added.items():
        mounts[f"/etc/{file}"] = copy = cluster.directory / f"{name}.{file}"
        copy.write_text(f"{Path('/etc', file).read_text()}\n{text}\n")
    agent = cluster.agent(name, **flags)
    argv, variables = agent.argv, [f"{key}={value}" for key, value in nvml.env.items()]
    agent.argv = lambda: [*with_mounts(mounts), "env", *variables, *argv()]
    return agent.launch()


def account(name, uid, gid):
    return f"{name}:*:{uid}:{gid}::/:/bin/sh"


def test_doctor_names_the_faults_of_one_server_while_work_runs_on_the_other():
    with reachable_directory() as directory, SecureCluster(directory) as cluster:
        nvml = StubNvml(directory / "nvml", 2)
        acls_file = cluster.identity_dir("policy") / "acls.json"
        logins = {"logins": {"hosts": ["gpu1"], "groups": {"lab61": "lab"}}}
        acls_file.write_text(json.dumps(json.loads(acls_file.read_text()) | logins))
        # Neither has logged in. The group lists ben, and is the primary group of ann.
        people = f"{account('ann61', 61001, GID)}\n{account('ben61', 61002, 100)}"
        hosts = with_address("127.0.1.1 gpu2", ["gpu2"], "192.0.2.99")
        agents = [
            start(
                cluster, "gpu1", nvml, {"devices": ""}, passwd=people, group=f"lab61::{GID}:ben61"
            ),
            start(cluster, "gpu2", nvml, {}, passwd="", hosts=hosts),
        ]
        for each in agents:
            each.ready()
        until(lambda: all(each.security_policy_current for each in cluster.operator.agents()))

        ended = cluster.cli("doctor", "--json", "--timeout", "90s")
        problems = [row for row in json.loads(ended.out) if row["status"] == "problem"]
        assert {row["subject"] for row in problems} == {"agent gpu2"}, problems
        assert {row["check"]: row["message"] for row in problems} == {
            "accounts": "has no account for ann61, ben61",
            "address": "its /etc/hosts maps gpu2 to 192.0.2.99, which is not one of its addresses",
            "devices": "has 2 NVIDIA GPUs, but offers none",
        }

        # The second task fits only on gpu2 at first, and has no retry.
        ran = cluster.cli("run", "--user", "ann61", "-n", "2", "--cpus", "4", "whoami")
        assert (ran.code, ran.out.count(b"ann61")) == (0, 2), ran
