"""The client against a real cluster, on a Python that lacks the names of Linux or of Unix."""

import subprocess
import sys
import urllib.request

import pytest

from mesos_py.cli.summaries import SECTIONS, SUMMARIES
from mesos_py.scheduler.aio import default_user
from tests.kit import other_systems
from tests.kit.local import LIMIT_S, environment
from tests.kit.terminal import Terminal

CLI = "from mesos_py.cli.main import main; main()"
# These start daemons or engines on the calling machine.
NEED_LINUX = {"local", "setup", "master", "agent", *SECTIONS["Frameworks"]}
LIBRARY = """
import os
from frameworks.jobs.client import JobClient
from mesos_py.futures import ClusterExecutor

with JobClient() as client:
    print(client.run({"name": "quick", "command": "true"}).state)
with ClusterExecutor(max_workers=1) as pool:
    print(pool.submit(pow, 2, 5).result())
    print(pool.submit(exec, "import os; os.kill(os.getpid(), 10)").exception())
    print(pool.submit(os._exit, 137).exception())
"""


class Client:
    def __init__(self, cluster, system):
        self.python = [sys.executable, other_systems.__file__, system]
        self.env = environment(cluster.address) | {"MESOS_PY_RELAY": "always"}
        self.env |= {"USERNAME": default_user(), "HOME": str(cluster.directory)}
        self.directory = cluster.directory

    def run(self, code, *args, stdin=""):
        options = {"env": self.env, "cwd": self.directory, "timeout": LIMIT_S, "text": True}
        done = subprocess.run(
            [*self.python, code, *args], input=stdin, capture_output=True, **options
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    def terminal(self, *args):
        return Terminal(None, *args, program=[*self.python, CLI], env=self.env)


@pytest.mark.parametrize("system", ["macos", "windows"])
def test_job_client_and_cluster_executor_run_without_linux(cluster, system):
    state, result, signalled, exited = Client(cluster, system).run(LIBRARY).splitlines()
    assert (state, result) == ("succeeded", "32")
    assert "killed by SIGUSR1" in signalled
    assert "for SIGKILL" in exited


def test_client_commands_run_without_linux(cluster):
    client = Client(cluster, "macos")
    (cluster.directory / "data").write_text("sent\n")
    (cluster.directory / "web.toml").write_text(
        'name = "web"\ntype = "service"\ncommand = "sleep 99"'
    )
    lines = [f"{name} --help" for name in SUMMARIES.keys() - NEED_LINUX]
    lines += ["run -d --name first --upload data cat data", "job wait first", "cp first:data back"]
    lines += ["job apply web.toml --wait", "job logs first", "job status first", "logs first"]
    lines += ["queue", "tasks", "agents", "roles", "usage", "top", "explain web", "signal CONT web"]
    each = "from mesos_py.cli.main import run\nfor e in sys.argv[1:]: assert not run(e.split()), e"
    client.run(each, *lines)
    assert (cluster.directory / "back").read_text() == "sent\n"
    assert client.run(CLI, "run", "-qi", "cat", stdin="typed") == "typed"
    assert client.run(CLI, "exec", "-i", "web", "cat", stdin="typed") == "typed"
    with client.terminal("shell", "-e", "SHELL=/bin/sh") as shell:
        shell.type(f"{sys.executable} -m http.server -b 127.0.0.1 -d {cluster.directory} 0\r")
        shell.expect(" port ")
        with client.terminal("forward", "shell", f"0:{shell.expect(' ')}") as forward:
            with urllib.request.urlopen(f"{forward.expect(' ->')}/data") as page:
                assert page.read() == b"sent\n"
    with client.terminal("console", "--no-browser") as console:
        with urllib.request.urlopen(console.expect("\r\n")) as page:
            assert b"app.js" in page.read()
