"""Clusters that start on an earlier release, and the steps that upgrade them."""

import shutil
import subprocess
import sys
from pathlib import Path

import psutil
import pytest

from mesos_py.security.authority import Authority
from tests.compat import live
from tests.compat.release import LATEST, ROOT, Release, versions_since
from tests.kit.cluster import LOOPBACK, PLENTY, Cluster, Daemon
from tests.kit.security import SecureCluster


def releases_since(first: str) -> list[object]:
    """Return pytest parameters for `first` and later releases. CI runs only the latest."""
    return [
        pytest.param(version, marks=() if version == LATEST else pytest.mark.extended)
        for version in versions_since(first)
    ]


def source_of(daemon: Daemon) -> Path:
    """Return the tree from which the daemon's interpreter and environment import mesos-py."""
    process = psutil.Process(daemon.process.pid)
    probe = [process.cmdline()[0], "-c", "import master; print(master.__file__)"]
    path = subprocess.check_output(probe, cwd=process.cwd(), env=process.environ(), text=True)
    return Path(path).parents[1]


def start_current(daemon: Daemon) -> None:
    """Start a stopped daemon on the current code, at its earlier address."""
    daemon.flags["port"] = str(daemon.port)
    live.use_python(daemon, sys.executable).start()
    assert source_of(daemon).samefile(ROOT)


def upgrade(daemon: Daemon) -> None:
    """Restart a running daemon on the current code."""
    assert daemon.stop() == 0
    start_current(daemon)


def wait_for_file(path: Path) -> str:
    """Return a shell command that waits until `path` exists."""
    return f"until [ -e {path} ]; do sleep 0.1; done"


def output_of(cluster: Cluster, *arguments: str, **options: object) -> str:
    """Run a command with the cluster's client, assert that it succeeds and return its output."""
    ended = cluster.cli(*arguments, **options)
    assert ended.code == 0, ended
    return ended.out.decode()


class ReleasedSecureCluster(SecureCluster):
    """A secure cluster whose security directory, daemons and `cli` are those of a release.

    Each daemon has a copy of its identity directory, as on a host of its own. Later changes of
    the policy therefore reach it only through `security apply`.
    """

    def __init__(self, directory: Path, release: Release, *tenants: str, **flags: str) -> None:
        """Create the cluster. Each of `tenants` is the arguments of `security issue DIR user`."""
        self._release = release
        self.mesos_py = (release.python, "-m", "mesos_py.cli")
        self.directory = directory
        self._security("init", "--host", LOOPBACK)
        self.authority = Authority(directory / "security")
        for tenant in tenants:
            self._security("issue", "user", *tenant.split())
        # Agents need their rights before the master's copy of the policy is made.
        for name in "ab":
            self._security("issue", "agent", name)
        own = {
            "security_dir": self._copy_identity("master"),
            "http_port_file": str(directory / "master.http"),
        }
        # SecureCluster would write to the security directory with the current code.
        Cluster.__init__(self, directory, **own | flags)
        live.use_python(self.master, release.python)

    def agent(self, name: str, resources: str = PLENTY, **flags: str) -> Daemon:
        """Create agent a or b without starting it."""
        own = {"security_dir": self._copy_identity(name)}
        daemon = Cluster.agent(self, name, resources, **own | flags)
        return live.use_python(daemon, self._release.python)

    def _security(self, command: str, *arguments: str) -> None:
        argv = [*self.mesos_py, "security", command, "security", *arguments]
        subprocess.run(argv, cwd=self.directory, check=True)

    def _copy_identity(self, name: str) -> str:
        return str(shutil.copytree(self.identity_dir(name), self.directory / f"{name}.identity"))
