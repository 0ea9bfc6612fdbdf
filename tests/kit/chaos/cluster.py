"""A cluster in which each master, agent and scheduler has its own host.

::

    with ChaosCluster(tmp_path, Plan(short=100)) as cluster:
        cluster.agents[0].kill()
        ...
        cluster.verify()
"""

from __future__ import annotations

import getpass
import math
import os
import signal
import time
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import ExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any, Final, Self

from agent.isolation.network import namespaces
from mesos_py.security.authority import Authority
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.actions import Action
from tests.kit.chaos import checker, jobs, leaders, ledger, marks, probe, service, writer
from tests.kit.chaos.checker import View
from tests.kit.chaos.daemons import (
    AnyDaemon,
    CloneDaemon,
    Disk,
    HostDaemon,
    JobsDaemon,
    SchedulerDaemon,
    ServiceDaemon,
    WriterDaemon,
    ZooKeeperDaemon,
)
from tests.kit.chaos.hosts import Host, Network
from tests.kit.chaos.ledger import Entry
from tests.kit.chaos.wires import Wires
from tests.kit.chaos.workload import Plan
from tests.kit.cluster import internal_errors
from tests.kit.zookeeper import Ensemble, ServerLocation

MASTER_PORT: Final = "5050"
ZOOKEEPER_PORT: Final = 2181
SESSION_S: Final = 4.0
# Short timeouts, so that a partition of a few seconds is detected.
MASTER_FLAGS: Final = {
    "port": MASTER_PORT,
    "heartbeat": "1s",
    "agent_ping_interval": "1s",
    "max_agent_ping_timeouts": "5",
    "agent_reregister_timeout": "8s",
    "offer_timeout": "10s",
}
AGENT_FLAGS: Final = {
    "resources": "cpus:4;mem:1024;disk:0;ports:[21000-21099]",
    "registration_backoff": "200ms",
    "executor_shutdown_grace_period": "1s",
    "health_interval": "1s",
    "health_timeout": "6s",
}
DISK_SIZE: Final = "32m"
# The time allowed for recovery after all faults are healed.
DONE_S: Final = 120.0
REST_S: Final = 90.0
_POLL_S: Final = 0.2


class ChaosCluster:
    """A cluster under load. Entering waits for all daemons, and leaving checks clean exits."""

    def __init__(
        self,
        directory: Path,
        plan: Plan | None = None,
        *,
        masters: int = 1,
        zookeepers: int = 0,
        agents: int = 2,
        disks: Collection[str] = (),
        start_scheduler: bool = True,
        master_flags: dict[str, str] | None = None,
        secure: bool = False,
    ) -> None:
        self.directory = directory
        # Tasks may run as other users: they must reach their sandboxes.
        directory.chmod(0o755)
        self._start_scheduler = start_scheduler
        self._stack = ExitStack()
        self.network = self._stack.enter_context(Network())
        self.wires = Wires(self.network)
        self._ensemble, self.zookeepers = self._zookeepers(zookeepers)
        self.masters = [self._master(f"master{n}", master_flags or {}) for n in range(masters)]
        self._addresses = ",".join(map(_address_of, self.masters))
        # The master address for agents and schedulers.
        self.address = self._url() if zookeepers else self._addresses
        self.agents = [self._agent(f"agent{n}", disks) for n in range(agents)]
        given = plan or Plan("", "")
        self.plan = replace(given, master=self.address, directory=str(directory))
        host = self.network.host("scheduler0")
        self.scheduler = SchedulerDaemon(host, directory, self.plan)
        (directory / "shared").mkdir()
        own = str(directory / "shared")
        self.shared_plan = replace(self.plan, directory=own, long=1, shared=True)
        self.shared = SchedulerDaemon(self.network.host("scheduler1"), directory, self.shared_plan)
        self._writer = WriterDaemon(self.network.host("operator"), directory, self._addresses)
        # These run only if a test starts them.
        self.jobs = JobsDaemon(self.network.host("jobs"), self.plan, self.agents[-1])
        self.service = ServiceDaemon(self.network.host("service"), self.plan)
        self.clone = CloneDaemon("agent", self.network.host("clone"), directory, {})
        if secure:
            self._secure()
        # Daemons that are down on purpose, and unexpected exits.
        self._down: set[str] = set()
        self.ended: list[str] = []

    def _secure(self) -> None:
        """Turn on mutual TLS, a default-deny policy and the audit logs."""
        masters = [master.host.address for master in self.masters]
        authority = Authority.create(self.directory / "security", masters)
        for daemon in (*self.masters, *self.agents):
            identity = authority.directory / "master"
            if daemon in self.agents:
                hosts = [daemon.host.address, daemon.name]
                identity = authority.issue_daemon("agent", daemon.name, hosts)
                authority.grant(daemon.name, grants.AGENT)
            daemon.flags |= {"security_dir": str(identity), "audit_log": "audit.log"}
        for scheduler in (self.scheduler, self.shared, self.jobs, self.service):
            scheduler.identity = authority.issue_certificate(scheduler.name)
            allowed = grants.user_grants(scheduler.name, ["*"], [getpass.getuser()])
            authority.grant(scheduler.name, {**allowed, Action.USE_PRECEDENCE: ["*"]})
        self._writer.identity = authority.directory / "admin"

    def _zookeepers(self, count: int) -> tuple[Ensemble, list[ZooKeeperDaemon]]:
        hosts = [self.network.host(f"zookeeper{n}") for n in range(count)]
        places = [
            ServerLocation(host.address, ("nsenter", f"--net={namespaces.path_of(host.namespace)}"))
            for host in hosts
        ]
        ensemble = Ensemble(self.directory / "zookeeper", places=places)
        return ensemble, [ZooKeeperDaemon(each, ensemble, n) for n, each in enumerate(hosts)]

    def _url(self) -> str:
        addresses = [f"{each.host.address}:{ZOOKEEPER_PORT}" for each in self.zookeepers]
        return f"zk://{','.join(addresses)}/mesos"

    def _master(self, name: str, given: dict[str, str]) -> HostDaemon:
        flags = dict(MASTER_FLAGS)
        if self.zookeepers:
            flags |= {"zk": self._url(), "zk_session_timeout": f"{SESSION_S:g}s"}
        return self._daemon("master", name, {**flags, **given})

    def _daemon(self, kind: str, name: str, flags: dict[str, str]) -> HostDaemon:
        return HostDaemon(kind, self.network.host(name), self.directory, flags)

    def _agent(self, name: str, disks: Collection[str]) -> HostDaemon:
        script = self.directory / f"{name}.check"
        script.write_text(f"#!/bin/sh\ntest ! -e '{self.sick_file(name)}'\n")
        script.chmod(0o755)
        flags = {**AGENT_FLAGS, "master": self.address, "hostname": name}
        flags["health_script"] = str(script)
        agent = self._daemon("agent", name, flags)
        if name in disks:
            agent.disk = Disk(agent.work_dir, DISK_SIZE)
            self._stack.callback(agent.disk.close)
        return agent

    @property
    def daemons(self) -> list[AnyDaemon]:
        return [*self.zookeepers, *self.masters, *self.agents, self.scheduler, self.shared]

    @property
    def hosts(self) -> dict[str, Host]:
        return self.network.hosts

    def daemon(self, name: str) -> AnyDaemon:
        (found,) = [daemon for daemon in self.daemons if daemon.name == name]
        return found

    def sick_file(self, name: str) -> Path:
        """Return the file that makes the agent's health script fail."""
        return self.directory / f"{name}.sick"

    def disk(self, name: str) -> Disk:
        disk = self.daemon(name).disk
        assert disk is not None, f"{name} has no disk of its own"
        return disk

    # ---- Lifecycle ---------------------------------------------------------------

    def __enter__(self) -> Self:
        try:
            if self.zookeepers:
                self._stack.enter_context(self._ensemble)
            for group in (self.masters, self.agents):
                for daemon in group:
                    daemon.launch()
                for daemon in group:
                    daemon.ready()
            self._writer.launch()
            if self._start_scheduler:
                self.shared.launch()
                self.scheduler.start()
                self.shared.ready()
            self.wait_until(lambda: any(write.accepted for write in self.writes()))
        except BaseException:
            self._kill_all()
            raise
        return self

    def __exit__(self, kind: type[BaseException] | None, *_: object) -> None:
        try:
            codes = self._end() if kind is None else {}
        finally:
            self._kill_all()
        assert set(codes.values()) <= {0}, codes

    def _end(self) -> dict[str, int]:
        codes = {each.name: each.stop() for each in (self.scheduler, self.shared) if each.started}
        codes |= {agent.name: agent.end() for agent in self.agents}
        return codes | {master.name: master.stop() for master in self.masters}

    def _kill_all(self) -> None:
        """Kill every process that was started, including tasks."""
        clients = self._writer, self.jobs, self.service, self.scheduler, self.shared
        for daemon in (*clients, self.clone, *self.agents, *self.masters):
            if daemon.alive:
                daemon.kill()
        end = time.monotonic() + REST_S
        # Repeat, because a process may start another one before it is killed.
        while (strays := self._strays()) and time.monotonic() < end:
            for pid in strays:
                _kill(pid)
            time.sleep(0.01)
        self._stack.close()

    def _strays(self) -> list[int]:
        """Return the processes whose working directory is in this cluster's directory."""
        found = []
        for process in Path("/proc").glob("[0-9]*"):
            try:
                here = process.joinpath("cwd").readlink().is_relative_to(self.directory)
            except OSError:
                continue
            if here and not _is_zombie(process):
                found.append(int(process.name))
        return found

    # ---- Faults ---------------------------------------------------------------------

    def take_down(self, name: str, how: str) -> None:
        """Take a daemon down with SIGKILL ("kill") or SIGTERM ("stop") until `bring_up`."""
        self._down.add(name)
        daemon = self.daemon(name)
        if not daemon.alive:
            return
        if how == "kill":
            daemon.kill()
        else:
            # A daemon that is still starting has no signal handlers yet.
            expected_codes = {0} if _is_up(daemon) else {0, -signal.SIGTERM}
            code = daemon.stop()
            assert code in expected_codes, f"{name} exited with {code} after SIGTERM"

    def bring_up(self, name: str) -> None:
        """Restart a daemon without waiting for it."""
        self._down.discard(name)
        self.daemon(name).launch()

    def supervise(self) -> None:
        """Restart the daemons that exited unexpectedly, as a supervisor does."""
        for daemon in self.daemons:
            if daemon.started and not daemon.alive and daemon.name not in self._down:
                self.ended.append(f"{daemon.name} exited unexpectedly")
                daemon.launch()

    # ---- Results -------------------------------------------------------------------

    def ledger(self) -> list[Entry]:
        return ledger.read(self.plan.ledger)

    def shared_ledger(self) -> list[Entry]:
        return ledger.read(self.shared_plan.ledger)

    def count(self, kind: str, **fields: Any) -> int:
        """Return the number of ledger entries of this kind with these fields."""
        wanted = {"kind": kind, **fields}.items()
        return sum(wanted <= entry.items() for entry in self.ledger())

    def wait_for(self, kind: str, count: int = 1, limit_s: float = REST_S, **fields: Any) -> None:
        self.wait_until(lambda: self.count(kind, **fields) >= count, limit_s)

    def wait_until(self, done: Callable[[], object], limit_s: float = REST_S) -> None:
        assert self._supervise_until(done, limit_s), f"not within {limit_s:g} s; {self.summary()}"

    def sleep(self, seconds: float) -> None:
        """Let the cluster run while supervising its daemons."""
        self._supervise_until(lambda: False, seconds)

    def finished_on(self, host: str, since_s: float) -> bool:
        """Return whether a task launched on `host` after `since_s` has finished."""
        entries = [entry for entry in self.ledger() if entry["at"] > since_s]
        there = {e["task"] for e in entries if e["kind"] == "launch" and e["host"] == host}
        return any(
            e["kind"] == "update" and e["state"] == "FINISHED" and e["task"] in there
            for e in entries
        )

    def runs(self) -> list[marks.Run]:
        return marks.read(self.plan.marks)

    def summary(self) -> str:
        """Summarize the number of ledger entries by task state or kind."""
        counts = Counter(entry.get("state", entry["kind"]) for entry in self.ledger())
        counts.update(f"shared {e.get('state', e['kind'])}" for e in self.shared_ledger())
        return ", ".join(f"{name} {count}" for name, count in sorted(counts.items()))

    def runs_since(self, since_s: float) -> list[marks.Run]:
        """Return the runs that started after this time on the `boottime_s` clock."""
        return [run for run in self.runs() if run.begun > since_s]

    def view(self) -> View | None:
        return probe.ask(self._writer, self._addresses)

    def finish(self, limit_s: float = DONE_S) -> None:
        """Stop new work, and wait until the frameworks have seen all their tasks end."""
        for plan in (self.plan, self.shared_plan):
            plan.release.touch()
            plan.enough.touch()
        self._supervise_until(lambda: self.count("enough") and self.count("done"), limit_s)
        if self.shared.started:
            ends = {"enough", "done"}
            self._supervise_until(
                lambda: ends <= {e["kind"] for e in self.shared_ledger()}, limit_s
            )

    def findings(self, limit_s: float = DONE_S) -> list[str]:
        """Return the violations after all faults are healed; see `checker`."""
        self.finish(limit_s)
        self._writer.stop()
        self._supervise_until(lambda: not (self.jobs.alive or self.service.alive), limit_s)
        view, found = self._at_rest()
        if self.jobs.started:
            found += jobs.findings(self.jobs.results)
        if self.service.started:
            found += service.findings(self.service.results)
        if self.clone.started and leaders.epochs_obeyed(self.clone.log):
            found.append("the clone was registered")
        found += self._leader_findings(view)
        plan = self.plan
        # A task is expected to fail if the disk is too full for its sandbox.
        may_fail = [agent.name for agent in self.agents if agent.disk is not None]
        found += self.ended
        found += checker.findings(
            plan.short, plan.long, self.ledger(), self.runs(), may_fail=may_fail
        )
        if self.shared.started:
            plan, entries = self.shared_plan, self.shared_ledger()
            runs = marks.read(plan.marks)
            shared = checker.findings(plan.short, plan.long, entries, runs, may_fail=may_fail)
            found += [f"shared: {text}" for text in shared]
        return found + [
            f"{daemon.name} failed: {record}"
            for daemon in self.daemons
            if daemon is not self.shared or self.shared.started
            for record in internal_errors(daemon.log)
        ]

    def verify(self, limit_s: float = DONE_S) -> None:
        found = self.findings(limit_s)
        assert not found, "\n".join(found)

    def _at_rest(self) -> tuple[View | None, list[str]]:
        """Wait for the cluster to become idle, and return its last view and any violations."""
        view: View | None = None
        found: list[str] = []

        def at_rest() -> bool:
            nonlocal view
            view = self.view()
            found[:] = ["no master responds"]
            if view is not None:
                found[:] = checker.idle_findings(view, len(self.agents))
            return not found

        self._supervise_until(at_rest, REST_S)
        return view, found

    def terms(self) -> list[leaders.Term]:
        """Return all leader terms, in order for each master."""
        return [term for m in self.masters for term in leaders.terms(_address_of(m), m.log)]

    def leader(self) -> HostDaemon:
        """Return the master that became leader most recently."""
        last = max(self.terms(), key=lambda term: term.epoch)
        (found,) = [master for master in self.masters if _address_of(master) == last.master]
        return found

    def offers_between(self, begin_s: float, end_s: float) -> list[Entry]:
        """Return the offer entries between two times on the monotonic clock."""
        # Unlike the boot time clock, the monotonic clock stops during suspend.
        ahead_s = ledger.boottime_s() - time.monotonic()
        return [
            entry
            for entry in self.ledger()
            if entry["kind"] == "offers" and begin_s < entry["at"] - ahead_s < end_s
        ]

    def writes(self) -> list[leaders.Write]:
        return writer.read(self._writer.file)

    def last_write_s(self, master: HostDaemon) -> float:
        """Return when the last write that the master accepted was sent."""
        taken = [
            each.sent_s
            for each in self.writes()
            if each.accepted and each.master == _address_of(master)
        ]
        return max(taken, default=-math.inf)

    def _leader_findings(self, view: View | None) -> list[str]:
        obeyed = {agent.name: leaders.epochs_obeyed(agent.log) for agent in self.agents}
        stored = None if view is None else view.stored
        return leaders.findings(self.terms(), self.writes(), stored, obeyed)

    def _supervise_until(self, done: Callable[[], object], limit_s: float) -> bool:
        """Wait up to `limit_s` for `done` while supervising, and return whether it became true."""
        end = time.monotonic() + limit_s
        while not (is_done := bool(done())) and time.monotonic() < end:
            self.supervise()
            time.sleep(_POLL_S)
        return is_done


def _address_of(master: HostDaemon) -> str:
    return f"{master.host.address}:{MASTER_PORT}"


def _is_up(daemon: AnyDaemon) -> bool:
    return isinstance(daemon, ZooKeeperDaemon) or daemon.is_ready


def _is_zombie(process: Path) -> bool:
    try:
        return process.joinpath("stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def _kill(pid: int) -> None:
    try:
        os.kill(pid, signal.SIGKILL)
    except ProcessLookupError:
        pass
