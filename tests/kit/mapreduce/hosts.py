"""MapReduce with the master, the tracker and each agent on separate hosts.

::

    with on_hosts(tmp_path, "a", "b") as cluster:
        cluster.on_tracker(lambda: ...)       # runs on the tracker's host
        cluster.wires.add(cluster.cut("a"))

Agents cannot see each other's files, so reduces must fetch map output. The input, output and
tracker state are visible to all, as on a shared file system.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final, Self, TypeVar

from tests.kit.chaos.daemons import Disk, HostDaemon
from tests.kit.chaos.hosts import Host, Network
from tests.kit.chaos.wires import Drop, Wires, both_ways
from tests.kit.mapreduce.cluster import JOB, MapReduce, Tracker

T = TypeVar("T")

# Detect a partition within seconds, but tolerate an agent that is slow on a busy machine.
_MASTER: Final = {
    "agent_ping_interval": "1s",
    "max_agent_ping_timeouts": "4",
    "agent_reregister_timeout": "1s",
}
_DISK: Final = "64m"


class HostTracker(Tracker):
    """A tracker that runs on a host and must be queried from there."""

    host: Host

    def launch(self) -> Self:
        self.host.inside(super().launch)
        return self


class HostMapReduce(MapReduce):
    """A network with a master and no agents yet. Create it with `on_hosts`."""

    def __init__(self, directory: Path, stack: ExitStack) -> None:
        super().__init__(directory)
        self._stack = stack
        self.network = stack.enter_context(Network())
        self.wires = Wires(self.network)
        self.master = HostDaemon(
            "master", self.network.host("master"), directory, {**_MASTER, "port": "5050"}
        )
        self.masters = [self.master]
        self.disks: dict[str, Disk] = {}
        self._tracker_host = self.network.host("tracker")

    @property
    def address(self) -> str:
        return f"{self.network.hosts['master'].address}:5050"

    def agent(self, name: str, resources: str = "", **flags: str) -> HostDaemon:
        own = {"master": self.address, "hostname": name, "resources": resources}
        own |= {"tasks_on_exit": "end", **flags}
        daemon = HostDaemon("agent", self.network.host(name), self.directory, own)
        daemon.disk = self.disks[name] = Disk(daemon.work_dir, _DISK)
        self._stack.callback(daemon.disk.close)
        self.agents.append(daemon)
        return daemon

    def tracker(self, name: str = "tracker", **flags: str) -> HostTracker:
        own = {"master": self.address, "state": str(self.directory / "state")}
        daemon = HostTracker("tracker", name, self.directory, own | flags)
        daemon.host = self._tracker_host
        self.trackers.append(daemon)
        daemon.start()
        return daemon

    def on_tracker(self, work: Callable[[], T]) -> T:
        """Call `work` on the tracker's host, where the tracker listens on loopback."""
        return self._tracker_host.inside(work)

    def cut(self, name: str, *others: str) -> list[Drop]:
        """Return the rules that partition a host from `others`, by default from all hosts."""
        hosts = self.network.hosts
        return [
            drop
            for other in others or hosts.keys() - {name}
            for drop in both_ways(hosts[name], hosts[other])
        ]

    def published(self, job: str = JOB) -> list[Path]:
        """Return the job's published directories on the agents' private disks."""
        runs = "frameworks/*/executors/*/runs/*/published"
        disks = [disk.path for disk in self.disks.values()]
        found = [path for each in disks for path in each.glob(f"agents/*/{runs}/{job}")]
        return [path for path in found if path.parts[-3] != "latest"]

    def outputs_on(self, name: str, job: str = JOB) -> list[str]:
        """Return the file names of the map outputs on an agent."""
        runs = "frameworks/*/executors/*/runs/*/published"
        found = self.disks[name].path.glob(f"agents/*/{runs}/{job}/*_m_*.out")
        return sorted({path.name for path in found})


@contextmanager
def on_hosts(directory: Path, **agents: str) -> Iterator[HostMapReduce]:
    """Start a cluster with `agents` as name=resources. Raise PermissionError if unprivileged."""
    with ExitStack() as stack:
        cluster = HostMapReduce(directory, stack)
        with cluster:
            for name, resources in agents.items():
                cluster.agent(name, resources).launch()
            for agent in cluster.agents:
                agent.ready()
            yield cluster


__all__ = ["HostMapReduce", "on_hosts"]
