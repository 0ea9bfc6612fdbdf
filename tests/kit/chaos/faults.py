"""The faults to inject into a cluster.

Each fault lasts a limited time. Ending it removes the cause and leaves recovery to the cluster.
"""

from __future__ import annotations

import contextlib
import random
import re
import signal
from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import psutil

from tests.kit.chaos.cluster import ChaosCluster
from tests.kit.chaos.wires import Drop, both_ways, lossy, one_way

type Names = tuple[str, ...]


# A placeholder for the master that leads when the fault begins.
LEADER: Final = "leader"


@dataclass(frozen=True)
class Roster:
    """The hosts of a cluster by function."""

    # May include LEADER.
    masters: Names
    agents: Names
    schedulers: Names
    # Agents with a small disk of their own.
    disks: Names = ()
    zookeepers: Names = ()

    @property
    def daemons(self) -> Names:
        return self.masters + self.agents + self.schedulers + self.zookeepers

    @property
    def hosts(self) -> Names:
        return self.daemons

    @property
    def pairs(self) -> list[Names]:
        """The pairs of hosts that communicate, in both directions."""
        met = [(one, other) for one in self.masters for other in (*self.agents, *self.schedulers)]
        return [*met, *((other, one) for one, other in met)]


class Fault(ABC):
    """A kind of fault. `hosts` is one of the results of `targets`."""

    # The minimum and maximum duration.
    lasts_s: tuple[float, float] = (0.5, 10.0)
    # Whether the fault is exclusive: a host has at most one such fault at a time.
    occupies: bool = False

    @abstractmethod
    def targets(self, roster: Roster) -> Sequence[Names]:
        """Return the possible targets, or none if the fault does not apply to this cluster."""

    @abstractmethod
    def begin(self, cluster: ChaosCluster, hosts: Names) -> None: ...

    @abstractmethod
    def end(self, cluster: ChaosCluster, hosts: Names) -> None: ...


def _each(names: Names) -> list[Names]:
    return [(name,) for name in names]


class Kill(Fault):
    """SIGKILL followed by a restart."""

    occupies = True

    def targets(self, roster: Roster) -> Sequence[Names]:
        return _each(roster.daemons)

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.take_down(hosts[0], "kill")

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.bring_up(hosts[0])


class Restart(Kill):
    """SIGTERM followed by a restart, as in an upgrade.

    Schedulers are exempt, because SIGTERM tears down their framework.
    """

    lasts_s = (0.0, 3.0)

    def targets(self, roster: Roster) -> Sequence[Names]:
        return _each(roster.masters + roster.agents + roster.zookeepers)

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.take_down(hosts[0], "stop")


class Pause(Fault):
    """SIGSTOP followed by SIGCONT."""

    occupies = True
    lasts_s = (0.5, 15.0)

    def targets(self, roster: Roster) -> Sequence[Names]:
        return _each(roster.daemons)

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.daemon(hosts[0]).pause()

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.daemon(hosts[0]).resume()


class Wire(Fault):
    """A fault that drops packets."""

    lasts_s = (0.5, 12.0)

    @abstractmethod
    def drops(self, cluster: ChaosCluster, hosts: Names) -> list[Drop]: ...

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.wires.add(self.drops(cluster, hosts))

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.wires.remove(self.drops(cluster, hosts))


class Cut(Wire):
    """A partition between two hosts."""

    def targets(self, roster: Roster) -> Sequence[Names]:
        return roster.pairs

    def drops(self, cluster: ChaosCluster, hosts: Names) -> list[Drop]:
        return both_ways(*(cluster.hosts[name] for name in hosts))


class OneWayCut(Cut):
    """A one-way partition that drops packets from the first host to the second."""

    def drops(self, cluster: ChaosCluster, hosts: Names) -> list[Drop]:
        return one_way(*(cluster.hosts[name] for name in hosts))


class Isolate(Wire):
    """A partition between a host and all others except the operator's."""

    def targets(self, roster: Roster) -> Sequence[Names]:
        return _each(roster.hosts)

    def drops(self, cluster: ChaosCluster, hosts: Names) -> list[Drop]:
        host = cluster.hosts[hosts[0]]
        others = [each.host for each in cluster.daemons if each.host != host]
        return [drop for other in others for drop in both_ways(host, other)]


class NoZooKeeper(Wire):
    """A partition between a host and all ZooKeeper servers."""

    lasts_s = (0.5, 15.0)

    def targets(self, roster: Roster) -> Sequence[Names]:
        return (
            _each(roster.masters + roster.agents + roster.schedulers) if roster.zookeepers else []
        )

    def drops(self, cluster: ChaosCluster, hosts: Names) -> list[Drop]:
        host = cluster.hosts[hosts[0]]
        return [drop for each in cluster.zookeepers for drop in both_ways(host, each.host)]


class Lossy(Wire):
    """A packet loss of 5% on every link."""

    def targets(self, roster: Roster) -> Sequence[Names]:
        return [()]

    def drops(self, cluster: ChaosCluster, hosts: Names) -> list[Drop]:
        return lossy(50)


class Slow(Fault):
    """A limit of 16 KB/s to and from a host."""

    occupies = True
    bytes_s: Final = 16_000

    def targets(self, roster: Roster) -> Sequence[Names]:
        return _each(roster.hosts)

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.wires.slow(cluster.hosts[hosts[0]], self.bytes_s)

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.wires.fast(cluster.hosts[hosts[0]])


class FullDisk(Fault):
    """A full disk on an agent."""

    def targets(self, roster: Roster) -> Sequence[Names]:
        return _each(roster.disks)

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.disk(hosts[0]).fill()

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.disk(hosts[0]).free()


class NoInodes(FullDisk):
    """A disk without free inodes on an agent."""

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.disk(hosts[0]).use_up_inodes()


class Sick(Fault):
    """A failing health script on an agent."""

    lasts_s = (2.0, 20.0)

    def targets(self, roster: Roster) -> Sequence[Names]:
        return _each(roster.agents)

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.sick_file(hosts[0]).touch()

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.sick_file(hosts[0]).unlink(missing_ok=True)


class HungLauncher(Sick):
    """SIGSTOP followed by SIGCONT for an agent's warden."""

    occupies = True
    lasts_s = (2.0, 9.0)

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        self._signal(cluster, hosts[0], signal.SIGSTOP)

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        self._signal(cluster, hosts[0], signal.SIGCONT)

    def _signal(self, cluster: ChaosCluster, name: str, number: int) -> None:
        agent = cluster.daemon(name)
        for pid in set(re.findall(r"warden started\D+(\d+)", agent.log)):
            with contextlib.suppress(psutil.NoSuchProcess):
                warden = psutil.Process(int(pid))
                if str(agent.work_dir) in warden.cmdline():
                    warden.send_signal(number)


class CloneReturns(Fault):
    """Another start of the clone that was refused at the beginning of the round."""

    occupies = True
    lasts_s = (3.0, 10.0)

    def targets(self, roster: Roster) -> Sequence[Names]:
        return [("clone",)]

    def begin(self, cluster: ChaosCluster, hosts: Names) -> None:
        cluster.clone.launch()

    def end(self, cluster: ChaosCluster, hosts: Names) -> None:
        if cluster.clone.alive:
            cluster.clone.kill()


FAULTS: Final[dict[str, Fault]] = {
    "kill": Kill(),
    "restart": Restart(),
    "stand still": Pause(),
    "cut": Cut(),
    "deaf": OneWayCut(),
    "alone": Isolate(),
    "no zookeeper": NoZooKeeper(),
    "lossy": Lossy(),
    "slow": Slow(),
    "full disk": FullDisk(),
    "no inodes": NoInodes(),
    "sick": Sick(),
    "hung launcher": HungLauncher(),
    "clone": CloneReturns(),
}
# The range of the interval between the starts of faults. Some faults overlap.
_PAUSE_S: Final = (0.5, 6.0)


@dataclass(frozen=True)
class Step:
    """A scheduled fault, with times in seconds from the start of the round."""

    at_s: float
    until_s: float
    fault: str
    hosts: Names

    def __str__(self) -> str:
        return f"{self.at_s:6.1f} s to {self.until_s:6.1f} s  {self.fault} {' '.join(self.hosts)}"


def schedule(seed: int, roster: Roster, length_s: float) -> list[Step]:
    """Generate a fault schedule, which is deterministic for a seed and roster."""
    rng = random.Random(seed)
    kinds = {name: list(fault.targets(roster)) for name, fault in FAULTS.items()}
    possible = [name for name, targets in kinds.items() if targets]
    busy: dict[Names, float] = {}
    steps: list[Step] = []
    at_s = rng.uniform(1.0, 3.0)
    while at_s < length_s:
        name = rng.choice(possible)
        fault, hosts = FAULTS[name], rng.choice(kinds[name])
        begin_s, end_s = round(at_s, 1), at_s + rng.uniform(*fault.lasts_s)
        # `perform` handles ends before beginnings, so a fault without length would never end.
        step = Step(begin_s, round(max(end_s, begin_s + 0.1), 1), name, hosts)
        if not fault.occupies or busy.get(hosts, 0.0) < step.at_s:
            steps.append(step)
            if fault.occupies:
                busy[hosts] = step.until_s
        at_s += rng.uniform(*_PAUSE_S)
    return steps
