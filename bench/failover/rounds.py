"""Failover rounds, each of which kills the leader and starts a replacement."""

from __future__ import annotations

import itertools
import json
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from dataclasses import asdict
from pathlib import Path
from typing import Any, Final

import psutil

from bench.failover.shards import Shards
from bench.failover.workload import Load
from bench.kit.http2 import allow_connections
from bench.kit.security import issue_peers, secure_flags
from bench.processes import LOOPBACK, Processes, tree_cpu_seconds, tree_memory_bytes
from mesos_py.base.atomic_files import write_atomically

PACKAGE: Final = "bench.failover"


class Servers(ABC):
    """A leader and its standbys."""

    # True for the stateless baseline server.
    bare = False
    # The servers' security directory. Set it before `start`.
    identity: Path | None = None

    def security_flags(self) -> list[str]:
        return [] if self.identity is None else secure_flags(self.identity)

    @abstractmethod
    def start(self, running: Processes) -> str:
        """Start the servers and return the ZooKeeper URL or file that identifies the leader."""

    @abstractmethod
    def kill(self, leader: str) -> float:
        """Kill the leader at this address with SIGKILL and return the time of the kill."""

    @abstractmethod
    def pid_of(self, address: str) -> int:
        """Return the process ID of a running server."""

    @abstractmethod
    def leader_cpu_s(self, leader: str) -> float:
        """Return the CPU seconds that the new leader has used since the kill."""

    @abstractmethod
    def restore(self) -> None:
        """Restart the killed server as a standby."""


class MasterPair(Servers):
    """Two servers whose leader is announced through a file, without an election.

    Detection is immediate, so only re-registration is measured.
    """

    def __init__(self, prefix: tuple[str, ...] = ()) -> None:
        self._prefix = prefix
        self._names = itertools.count(1)
        self._ports = ["0", "0"]
        self._processes: list[subprocess.Popen[bytes]] = []
        self._leader_index = 0
        self._cpu_at_kill_s = 0.0

    def start(self, running: Processes) -> str:
        self._running = running
        self._leader_file = running.directory / "leader"
        self._processes = [self._serve(index) for index in range(2)]
        self._announce_leader()
        return str(self._leader_file)

    def kill(self, leader: str) -> float:
        killed = self._processes[self._leader_index]
        self._leader_index = 1 - self._leader_index
        self._cpu_at_kill_s = tree_cpu_seconds(self._processes[self._leader_index].pid)
        killed_s = time.monotonic()
        self._running.kill(killed)
        self._announce_leader()
        return killed_s

    def pid_of(self, address: str) -> int:
        return self._processes[self._ports.index(address.rpartition(":")[2])].pid

    def leader_cpu_s(self, leader: str) -> float:
        return tree_cpu_seconds(self._processes[self._leader_index].pid) - self._cpu_at_kill_s

    def restore(self) -> None:
        index = 1 - self._leader_index
        self._processes[index] = self._serve(index)

    def _announce_leader(self) -> None:
        ports = self._ports[self._leader_index], self._ports[1 - self._leader_index]
        write_atomically(self._leader_file, " ".join(f"{LOOPBACK}:{port}" for port in ports))

    def _serve(self, index: int) -> subprocess.Popen[bytes]:
        process, port = self._spawn(next(self._names), self._ports[index])
        self._ports[index] = port
        return process

    def _spawn(self, number: int, port: str) -> tuple[subprocess.Popen[bytes], str]:
        name = f"master-{number}"
        process, address = self._running.daemon(
            name, "--port", port, *self.security_flags(), prefix=self._prefix
        )
        return process, address.rpartition(":")[2]


class BaselinePair(MasterPair):
    bare = True

    def _spawn(self, number: int, port: str) -> tuple[subprocess.Popen[bytes], str]:
        name = f"bare-{number}"
        port_file = self._running.directory / f"{name}.port"
        argv = [sys.executable, "-m", f"{PACKAGE}.baseline", "--port", port]
        if self.identity is not None:
            argv += ["--security-dir", str(self.identity)]
        process = self._running.start(name, [*argv, "--port-file", str(port_file)])
        return process, self._running.wait_for(port_file, process, name)


def measure(running: Processes, servers: Servers, load: Load) -> list[dict[str, Any]]:
    """Run all failover rounds and return the measurements of each."""
    # Raise the open file limit in this process, so that the baseline server inherits it.
    allow_connections(load.agents + load.frameworks)
    if load.tls:
        roles = [f"role-{number}" for number in range(load.roles)]
        servers.identity = issue_peers(running, roles, load.agents) / "master"
    argv = [sys.executable, "-m", f"{PACKAGE}.load", "--master", servers.start(running)]
    argv += ["--load", json.dumps(asdict(load)), "--directory", str(running.directory)]
    argv += ["--bare"] if servers.bare else []
    shards = Shards(running, argv, load.shards, load.stall_s)
    rounds = []
    for number in range(load.rounds + load.cold_rounds):
        if number:
            servers.restore()
        (running.directory / f"ready-{number}").touch()
        before = shards.wait_for(f"steady-{number}")
        time.sleep(load.rest_s)
        standby = psutil.Process(servers.pid_of(before["successor"]))
        results = {
            "standby_bytes": tree_memory_bytes(standby.pid),
            "load_average": psutil.getloadavg()[0],
        }
        killed = {"killed_s": servers.kill(before["leader"])}
        write_atomically(running.directory / f"killed-{number}", json.dumps(killed))
        seen = shards.wait_for(f"round-{number}")
        rounds.append({**results, **seen, "server_cpu_s": servers.leader_cpu_s(seen["leader"])})
    return rounds
