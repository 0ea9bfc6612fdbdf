"""`mesos-py torque up` with the master, the batch server and each agent on separate hosts.

Each host has its own host name, /etc/hosts and munged. The munge key and all other files, such as
home directories, are shared.
"""

from __future__ import annotations

import contextlib
import os
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import Any, Final, Self

from tests.kit.chaos.daemons import Disk, HostDaemon
from tests.kit.chaos.hosts import Host, Network
from tests.kit.chaos.wires import Drop, Wires, both_ways
from tests.kit.cluster import Cluster
from tests.kit.local import LIMIT_S, MESOS_PY, Ended
from tests.kit.torque.cluster import QUICK, Batch
from tests.kit.waiting import until

NODE_PORT: Final = "31818"
# Detect a partition within seconds, but tolerate an agent that is slow on a busy machine.
_MASTER: Final = {
    "agent_ping_interval": "1s",
    "max_agent_ping_timeouts": "4",
    "agent_reregister_timeout": "1s",
}
_NAMESPACE: Final = Path("/proc/thread-self/ns/net")
_HOST: Final = 'mount --bind "$1" /etc/hosts'
# Entering a mount namespace resets the working directory to its root.
_NAMED: Final = 'hostname "$1" && cd "$2" && shift 2 && exec "$@"'


class BatchHost:
    """A host with its own network, name resolution and munged."""

    def __init__(self, host: Host, hostname: str, directory: Path, hosts: str) -> None:
        self.host = host
        own = Path(directory, f"hosts-{host.name}")
        own.write_text(f"127.0.0.1 localhost\n{hosts}")
        self._munge = directory / "munge"
        self._disk = Disk(self._munge, "1m")
        subprocess.run([*self._disk.prefix, "sh", "-c", _HOST, "sh", str(own)], check=True)
        self._named = [*self._disk.prefix, "unshare", "--uts", "sh", "-c", _NAMED, "sh", hostname]
        self._directory = directory
        self._munged = self._start_munged(directory / "munge.key")

    def _start_munged(self, key: Path) -> subprocess.Popen[bytes]:
        files = {"key-file": key}
        files |= {f"{each}-file": self._munge / each for each in ("pid", "log", "seed")}
        options = [f"--{name}={path}" for name, path in files.items()]
        argv = ["munged", "--foreground", "--force", f"--socket={self.socket}", *options]
        with (self._munge.parent / f"munged-{self.host.name}.log").open("wb") as log:
            return self.host.inside(
                lambda: subprocess.Popen([*self.prefix("/"), *argv], stdout=log, stderr=log)
            )

    def prefix(self, directory: Path | str = "") -> tuple[str, ...]:
        """Return a prefix that runs a command on this host in `directory`."""
        return (*self._named, str(directory or self._directory))

    @property
    def socket(self) -> Path:
        """The munge socket, which has the same path on every host."""
        return self._munge / "socket"

    def ready(self) -> None:
        there = Path(f"{self._disk.path}/socket")
        until(there.exists, LIMIT_S)

    def processes(self) -> list[int]:
        """Return the pids of all processes on this host."""
        there = self.host.inside(_NAMESPACE.readlink)
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(OSError):
                if process.joinpath("ns/net").readlink() == there:
                    found.append(int(process.name))
        return found

    def close(self) -> None:
        self._munged.terminate()
        self._munged.wait(LIMIT_S)
        self._disk.close()


class HostAgent(HostDaemon):
    """An agent on a `BatchHost`."""

    there: BatchHost

    def argv(self) -> list[str]:
        return [*self.there.prefix(), *super().argv()]


class HostCluster(Cluster):
    """A network, a master and a host for the batch server. Create it with `on_hosts`."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        super().__init__(directory)
        self._stack = stack
        self.network = stack.enter_context(Network())
        self.wires = Wires(self.network)
        self.master = HostDaemon(
            "master", self.network.host("master"), directory, {**_MASTER, "port": "5050"}
        )
        self.masters = [self.master]
        (directory / "munge").mkdir()
        key = directory / "munge.key"
        key.touch(0o600)
        key.write_bytes(os.urandom(128))
        # The host name resolves to a loopback address, as is the default on Debian.
        self.server = self._host("server", "pbs.example.org", "127.0.1.1 pbs.example.org pbs\n")
        self.server.ready()
        self.mesos_py = (*self.server.prefix(), *MESOS_PY)

    def _host(self, name: str, hostname: str, hosts: str) -> BatchHost:
        created = BatchHost(self.network.host(name), hostname, self.directory, hosts)
        self._stack.callback(created.close)
        return created

    @property
    def address(self) -> str:
        return f"{self.network.hosts['master'].address}:5050"

    def host_agent(self, hostname: str, resources: str, hosts: str = "") -> HostAgent:
        """Create an agent on a new host. `hosts` has extra lines for its /etc/hosts."""
        name = hostname.partition(".")[0]
        there = self._host(name, hostname, hosts)
        own = {"master": self.address, "hostname": hostname, "resources": resources}
        own |= {"tasks_on_exit": "end"}
        created = HostAgent("agent", there.host, self.directory, own)
        created.there = there
        self.agents.append(created)
        return created

    def cli(self, *args: str, **options: Any) -> Ended:
        run = super().cli
        return self.server.host.inside(lambda: run(*args, **options))

    def lose(self, hostname: str) -> None:
        """Simulate a power failure: stop all the host's processes before killing them."""
        (agent,) = [agent for agent in self.agents if agent.flags["hostname"] == hostname]
        assert isinstance(agent, HostAgent)
        for number in (signal.SIGSTOP, signal.SIGKILL):
            for pid in agent.there.processes():
                # A process may exit with its parent.
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, number)
        agent.wait()

    def cut(self, name: str) -> list[Drop]:
        """Return the rules that partition a host from all others."""
        hosts = self.network.hosts
        return [d for o in hosts.keys() - {name} for d in both_ways(hosts[name], hosts[o])]


class HostBatch(Batch):
    """A batch server whose daemons and user commands run on the server host."""

    cluster: HostCluster

    def __init__(self, cluster: HostCluster, *options: str) -> None:
        there = cluster.server
        where = ("--ip", there.host.address, "--munge-socket", str(there.socket))
        super().__init__(cluster, *(options or QUICK), *where, "--node-port", NODE_PORT)
        # No parent death signal, because the thread that starts the wrapper exits soon.
        self.prefix = there.prefix()

    def up(self) -> Self:
        return self.cluster.server.host.inside(super().up)

    def user(self, *argv: str) -> Ended:
        run, there = super().user, self.cluster.server
        return there.host.inside(lambda: run(*there.prefix(self.work), *argv))

    def tasks(self) -> list[str]:
        return [node["name"] for node in self.view()["nodes"]]


@contextlib.contextmanager
def on_hosts(directory: Path) -> Iterator[HostCluster]:
    """Start a cluster on separate hosts. Raise PermissionError if unprivileged."""
    with ExitStack() as stack:
        with HostCluster(directory, stack) as cluster:
            yield cluster


__all__ = ["HostAgent", "HostBatch", "HostCluster", "on_hosts"]
