"""Masters, agents and the workload's scheduler as daemons on separate hosts."""

from __future__ import annotations

import contextlib
import itertools
import shutil
import signal
import subprocess
import sys
from dataclasses import replace
from pathlib import Path
from typing import Final, Self

from agent.checkpoint import store
from agent.core.recovery import agent_record
from agent.core.state.journal import AGENT_KEY, Change, Kind
from tests.kit.chaos.hosts import Host
from tests.kit.chaos.workload import ROOT, Plan
from tests.kit.cluster import Daemon
from tests.kit.zookeeper import Ensemble, Server

_MOUNT: Final = (
    'mount -t tmpfs -o "size=$2,nr_inodes=20k" tmpfs "$1" && echo mounted && exec sleep infinity'
)
_BLOCK: Final = b"\0" * 65_536


class HostDaemon(Daemon):
    """A daemon that runs on a host and has the host's name."""

    def __init__(self, kind: str, host: Host, directory: Path, flags: dict[str, str]) -> None:
        super().__init__(kind, host.name, directory, {"ip": host.address, **flags})
        self.host = host
        self.disk: Disk | None = None
        # The identity directory of a client, in a secure cluster.
        self.identity: Path | None = None

    def launch(self) -> Self:
        self.host.inside(super().launch)
        return self

    def argv(self) -> list[str]:
        prefix = [] if self.disk is None else self.disk.prefix
        return [*prefix, *super().argv()]

    def module(self, name: str, *arguments: str) -> list[str]:
        """Return the command that runs a module of this package with the client's identity."""
        variables = [f"PYTHONPATH={ROOT}", f"MESOS_PY_IDENTITY={self.identity or ''}"]
        return ["env", *variables, sys.executable, "-m", f"tests.kit.chaos.{name}", *arguments]

    def end(self) -> int:
        """Stop the daemon and its tasks with SIGINT, and return its exit code."""
        self.resume()
        self.process.send_signal(signal.SIGINT)
        return self.wait()


class SchedulerDaemon(HostDaemon):
    """The scheduler of the workload."""

    def __init__(self, host: Host, directory: Path, plan: Plan) -> None:
        super().__init__("scheduler", host, directory, {})
        self.plan = replace(plan, port_file=str(self._port_file))

    def argv(self) -> list[str]:
        return self.module("workload", str(self.plan.write()))


class WriterDaemon(HostDaemon):
    """A process that continuously asks every master to store a value."""

    def __init__(self, host: Host, directory: Path, masters: str) -> None:
        super().__init__("writer", host, directory, {})
        self.file = directory / "writes"
        self._masters = masters

    def argv(self) -> list[str]:
        return self.module("writer", str(self.file), self._masters)


class JobsDaemon(HostDaemon):
    """A user who runs one job after another. All their tasks fail on the agent `broken`."""

    def __init__(self, host: Host, plan: Plan, broken: HostDaemon) -> None:
        super().__init__("jobs", host, Path(plan.directory), {})
        self.results = plan.path("job-results")
        self._arguments = [plan.master, *map(str, (self.results, plan.enough, broken.work_dir))]

    def argv(self) -> list[str]:
        return self.module("jobs", *self._arguments)


class ServiceDaemon(HostDaemon):
    """A user who keeps updating a service, beside a scheduled job."""

    def __init__(self, host: Host, plan: Plan) -> None:
        super().__init__("service", host, Path(plan.directory), {})
        self.results = plan.path("service-results")
        self._arguments = [plan.master, str(self.results), str(plan.enough)]

    def argv(self) -> list[str]:
        return self.module("service", *self._arguments)


class CloneDaemon(HostDaemon):
    """An agent on another machine with the name, identity and checkpoint of a running one."""

    def copy(self, original: HostDaemon) -> None:
        own = {name: self.flags[name] for name in self.flags if name in ("ip", "work_dir")}
        self.flags |= {**original.flags, **own}
        copy_checkpoint(original.disk.path if original.disk else original.work_dir, self.work_dir)


def copy_checkpoint(source: Path, target: Path) -> None:
    """Copy a running agent's checkpoint so that it appears to come from another machine."""
    target.mkdir()
    # The log goes last, so that it is at least as new as the database.
    for suffix in ("", "-wal"):
        shutil.copy(source / f"{store.NAME}{suffix}", target)
    with contextlib.closing(store.Checkpoint(target)) as checkpoint:
        record = agent_record(checkpoint.read())
        record.boot_id = record.origin = "template"
        checkpoint.write([Change(Kind.AGENT, AGENT_KEY, record.SerializeToString())])


class ZooKeeperDaemon:
    """A ZooKeeper server on a host, with the part of `HostDaemon` that faults use."""

    disk = None

    def __init__(self, host: Host, ensemble: Ensemble, number: int) -> None:
        self.name = host.name
        self.host = host
        self._ensemble = ensemble
        self._number = number

    @property
    def server(self) -> Server:
        return self._ensemble.servers[self._number]

    @property
    def started(self) -> bool:
        return bool(self._ensemble.servers)

    @property
    def alive(self) -> bool:
        return self.server.alive

    @property
    def log(self) -> str:
        return self.server.log

    def launch(self) -> Self:
        self.server.launch()
        return self

    def kill(self) -> None:
        self.server.kill()

    def stop(self) -> int:
        self.server.stop()
        return 0

    def pause(self) -> None:
        self.server.pause()

    def resume(self) -> None:
        if self.alive:
            self.server.cont()


type AnyDaemon = HostDaemon | ZooKeeperDaemon


class Disk:
    """A small disk that only the processes of one host see.

    It is mounted in a mount namespace that a holder process keeps alive.
    """

    def __init__(self, directory: Path, size: str) -> None:
        directory.mkdir(exist_ok=True)
        script = ["sh", "-c", _MOUNT, "sh", str(directory), size]
        self._holder = subprocess.Popen(
            ["unshare", "--mount", "--propagation=private", *script], stdout=subprocess.PIPE
        )
        assert self._holder.stdout is not None
        assert self._holder.stdout.readline() == b"mounted\n"
        self.prefix = ["nsenter", f"--mount=/proc/{self._holder.pid}/ns/mnt"]
        # The disk's contents as seen from the test process.
        self.path = Path(f"/proc/{self._holder.pid}/root{directory}")

    def fill(self) -> None:
        """Fill the disk to the last byte."""
        with contextlib.suppress(OSError), self._filler.open("ab", buffering=0) as filler:
            while True:
                filler.write(_BLOCK)
        with contextlib.suppress(OSError), self._filler.open("ab", buffering=0) as filler:
            while True:
                filler.write(b"\0")

    def use_up_inodes(self) -> None:
        """Create empty files until no inode is left."""
        with contextlib.suppress(OSError):
            (self.path / "fillers").mkdir()
            for number in itertools.count():
                (self.path / "fillers" / str(number)).touch()

    def free(self) -> None:
        shutil.rmtree(self.path / "fillers", ignore_errors=True)
        self._filler.unlink(missing_ok=True)

    @property
    def _filler(self) -> Path:
        return self.path / "filler"

    def close(self) -> None:
        self._holder.kill()
        self._holder.wait()
        if self._holder.stdout is not None:
            self._holder.stdout.close()
