"""A tenant's declared volume on a secure cluster, from its creation to its destruction."""

import re
import shlex
import subprocess
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from mesos_py.cli.main import run
from tests.kit import local
from tests.kit.security import SecureCluster

JOB = """
name = "count"
type = "batch"
command = "test -O data/ && echo x >>data/log && test $(wc -l <data/log) = {lines}"
volume = {{ id = "log", path = "data", size = "{size}" }}
"""


@pytest.mark.needs("root")
def test_tenant_creates_keeps_grows_and_destroys_a_volume():
    # The task follows a link to its volume, and cannot enter pytest's private directory.
    with TemporaryDirectory() as root, SecureCluster(Path(root)) as cluster:
        rights = "--run-as", "nobody", "--role", "eng", "--master", cluster.address
        directory = str(cluster.authority.directory)
        assert run(["security", "issue", directory, "user", "ann", *rights]) == 0
        cluster.start_agent(resources="cpus:2;mem:1024;disk:100")
        env = {**local.environment(), **cluster.env("ann")}

        def call(command, text=""):
            argv = [*local.MESOS_PY, *shlex.split(command)]
            return subprocess.run(
                argv, input=text, env=env, capture_output=True, text=True, timeout=120, check=False
            )

        def succeed(command, text=""):
            ended = call(command, text)
            assert ended.returncode == 0, ended
            return ended.stdout + ended.stderr

        # The master reloads its policy in the background.
        job = JOB.format(lines=1, size="10MB")
        cluster.wait_until(lambda: not call("job apply - --dry-run", job).returncode)
        for lines, size in ((1, "10MB"), (2, "20MB")):
            succeed("job apply - --wait", JOB.format(lines=lines, size=size))
            advice = succeed("job delete count --wait")
        assert re.search(r"log +eng +a +20 +count \(deleted\)", succeed("job volumes"))
        assert "reserve_resources" in call("reserve a cpus:1 --role eng").stderr
        destroy, unreserve = re.findall("`mesos-py (.*?)`", advice)
        succeed(f"{destroy} --yes")
        succeed(unreserve)
        succeed("job forget-volume log")
        assert not any(each.reservations for each in cluster.agent_row("a").total_resources)
