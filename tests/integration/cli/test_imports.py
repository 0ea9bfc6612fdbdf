"""The slow modules that frequent commands must not import.

To find the importer after a failure, run `python -X importtime -m mesos_py.cli COMMAND`.
"""

import subprocess
import sys

import pytest

from frameworks.jobs.client import JobClient
from tests.kit.cluster import Cluster
from tests.kit.local import environment
from tests.kit.waiting import LIMIT_S

SLOW = {
    *("aiohttp", "cryptography", "fsspec", "jinja2", "kazoo", "prometheus_client", "psutil"),
    *("re2", "rich", "tomlkit", "yaml", "zstandard", "importlib.metadata", "tomllib"),
    *("agent", "master", "frameworks.jobs.core", "mesos_py.allocation"),
    *("mesos_py.model.check_specs", "mesos_py.security.authenticator"),
}
SLOW_FOR_QUERIES = SLOW | {"mesos_py.scheduler"}
SLOW_FOR_HELP = SLOW | {"asyncio", "grpc", "google.protobuf"}
MAIN = "from mesos_py.cli.main import main; main()"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("imports")) as cluster:
        cluster.start_agents("127.0.0.2", resources="cpus:2;mem:2048")
        with JobClient(cluster.address) as client:
            client.run({"command": "true"})
        assert cluster.cli("run", "--name", "ended", "true").code == 0
        yield cluster


def run_python(cluster, code, *args):
    """Return the exit code, the final state of garbage collection and the imported modules."""
    report = "import atexit, gc, sys; atexit.register(lambda: print(gc.isenabled(), *sys.modules))"
    ended = subprocess.run(
        [sys.executable, "-c", f"{report}; {code}", *args],
        env=environment(cluster.address),
        input="",
        capture_output=True,
        text=True,
        timeout=LIMIT_S,
    )
    is_collecting, *modules = ended.stdout.splitlines()[-1].split()
    return ended.returncode, is_collecting == "True", set(modules)


@pytest.fixture(scope="module")
def unavoidable(cluster):
    """Return the slow modules that the installed versions of the libraries import themselves."""
    return SLOW & run_python(cluster, "import click, grpc, mesos_py.v1.types_pb2")[2]


@pytest.mark.parametrize(
    ("line", "code", "slow"),
    [
        ("--version", 0, SLOW_FOR_HELP),
        # The help lists plug-ins.
        ("--help", 0, SLOW_FOR_HELP - {"importlib.metadata"}),
        ("tasks --all", 0, SLOW_FOR_QUERIES),
        ("agents", 0, SLOW_FOR_QUERIES),
        ("logs ended", 0, SLOW_FOR_QUERIES),
        ("kill ended", 1, SLOW_FOR_QUERIES),
        ("job status 1", 0, SLOW_FOR_QUERIES),
        ("run true", 0, SLOW),
    ],
)
def test_command_imports_no_slow_module_and_resumes_gc(cluster, unavoidable, line, code, slow):
    exit_code, is_collecting, modules = run_python(cluster, MAIN, *line.split())
    assert (exit_code, is_collecting) == (code, True)
    assert modules & (slow - unavoidable) == set()


def test_jobs_client_and_slurm_commands_import_no_slow_module(cluster, unavoidable):
    code = "from frameworks.slurm.commands import main, sacct, sbatch, squeue"
    exit_code, _, modules = run_python(cluster, code)
    assert exit_code == 0
    assert "frameworks.jobs.client" in modules
    assert modules & ({*SLOW_FOR_QUERIES, "click"} - unavoidable) == set()
