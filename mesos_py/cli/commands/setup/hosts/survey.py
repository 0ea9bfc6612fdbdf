"""Check all hosts and decide their names and daemons, without changing anything."""

from __future__ import annotations

import contextlib
import ipaddress
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import click

from mesos_py.cli.commands.setup.hosts.facts import KINDS, Facts
from mesos_py.cli.commands.setup.hosts.inventory import Inventory, without_user
from mesos_py.cli.commands.setup.hosts.release import RELEASES, Release
from mesos_py.cli.commands.setup.hosts.ssh import (
    THIS_HOST,
    Connection,
    Local,
    is_this_host,
    resolve_here,
)
from mesos_py.cli.commands.setup.service import MARK, shipped
from mesos_py.cli.output import printable
from mesos_py.errors import InvalidValue, MesosPyError, Refused, Unavailable
from mesos_py.security.directory.cluster import ClusterDirectory, assign_ids
from mesos_py.security.directory.configs import is_loopback
from mesos_py.security.directory.names import checked_host

LOST_MASTER: Final = (
    'if the master is lost, see "Replace a lost master" in docs/operations/administrators.md'
)


@dataclass(frozen=True, kw_only=True)
class Request:
    """The arguments of `setup hosts`. `assignments` has each kind of daemon's FLAG=VALUE."""

    hosts: Sequence[str]
    masters: Sequence[str]
    groups: Sequence[str] = ()
    login_hosts: Sequence[str] = ()
    directory: Path
    release: Release
    assignments: Mapping[str, Sequence[str]]
    zookeeper: str
    rollback: bool
    accept_loss: bool = False
    new_keys: bool = False
    wait_s: float


@dataclass
class Target:
    """A host to set up. `address` is where other hosts reach it, and `kinds` are its daemons."""

    ssh: Connection
    facts: Facts
    name: str = ""
    address: str = ""
    kinds: tuple[str, ...] = ()
    # The FLAG=VALUE settings that a new master copies from an existing master.
    inherited: tuple[str, ...] = ()

    @property
    def agent_name(self) -> str:
        """The name of the host's agent, which can differ from the name of its master."""
        return str(self.facts.settings("agent").get("hostname", self.name))


@dataclass(frozen=True)
class Plan:
    """The checked hosts, and all masters that the cluster will have."""

    targets: Sequence[Target]
    master_ids: Mapping[str, int]
    # The host from which the only master moves away.
    old_master: Target | None = None


def report(host: str, text: str) -> None:
    """Print text about a host to standard error, with the name of the host on each line."""
    for line in text.splitlines():
        click.echo(printable(f"{host}: {line}"), err=True)


class Survey:
    """The checks of one run. `connect` returns the connection to an SSH destination."""

    def __init__(
        self, request: Request, inventory: Inventory, connect: Callable[[str], Connection]
    ) -> None:
        self._request, self._inventory, self._connect = request, inventory, connect
        self._failed: list[str] = []
        self._ca: str | None = None if request.new_keys else ""
        self._master_ids: Mapping[str, int] = {}
        if ClusterDirectory.exists(request.directory) and not request.new_keys:
            cluster = ClusterDirectory(request.directory)
            self._master_ids = cluster.master_ids
            self._ca = cluster.authority.ca.trusted_pem().decode()

    def plan(self) -> Plan:
        """Print every host's problems. Raises MesosPyError if there are any."""
        request, recorded = self._request, self._inventory.hosts
        destinations: dict[str, str] = {}
        masters = [self._key(each) for each in request.masters]
        is_move = len(masters) == len(self._master_ids) == 1 and masters[0] not in self._master_ids
        # All agents must hear of a move.
        others = [*recorded, *self._master_ids] if is_move else []
        for given in (*(request.hosts or recorded), *request.masters, *others):
            destinations.setdefault(self._key(given), self._inventory.destination(given))
        if not destinations:
            reason = f"is required, because {request.directory} (--security-dir) lists no hosts"
            raise InvalidValue("HOST", "", reason)
        targets = {key: found for key, each in destinations.items() if (found := self._probe(each))}
        if is_move and not self._master_ids.keys() <= targets.keys():
            click.echo(LOST_MASTER, err=True)
        self._stop_after_failures()

        if not masters and not self._master_ids:
            installed = [key for key, each in targets.items() if each.facts.settings("master")]
            masters = installed or list(targets)[:1]
        peers = [each.ssh for each in targets.values()]
        peers += (self._connect(recorded[n].ssh) for n in self._master_ids if n in recorded)
        for key, target in targets.items():
            self._name(target, list(dict.fromkeys(peers)), is_master=key in masters)
        self._stop_after_failures()

        master_ids = self._choose_masters([targets[key].name for key in masters])
        old = (t for t in targets.values() if t.name in self._master_ids.keys() - master_ids.keys())
        plan = Plan(list(targets.values()), master_ids, next(old, None))
        for key, target in targets.items():
            wanted = {"master": target.name in master_ids, "agent": self._is_agent(key, target)}
            target.kinds = tuple(kind for kind in KINDS if wanted[kind])
            self._fail(
                target.ssh.destination, *self._conflicts(target, plan), *self._inherit(target, plan)
            )
        self._stop_after_failures()
        self._check_options(plan)
        self._check_releases(plan)
        return plan

    def _key(self, given: str) -> str:
        if given == THIS_HOST:
            known = (name for name in self._inventory.hosts if is_this_host(name))
            return next(known, THIS_HOST)
        return self._inventory.name_of(given) or without_user(given)

    def _fail(self, host: str, *problems: str) -> None:
        if problems:
            report(host, "\n".join(problems))
            self._failed.append(host)

    def _stop_after_failures(self) -> None:
        if self._failed:
            raise Refused(f"the checks failed on {', '.join(self._failed)}, so nothing was changed")

    def _probe(self, destination: str) -> Target | None:
        click.echo(f"{destination}: checking")
        ssh, request = self._connect(destination), self._request
        try:
            ssh.become_root()
            command = ("sh", "-s", RELEASES, request.zookeeper, MARK)
            facts = Facts.parse(ssh.run_as_root(*command, data=shipped("probe.sh").encode()))
            self._fail(destination, *facts.problems(request.release, self._ca, time.time()))
            name = facts.settings("master").get("hostname") or facts.settings("agent").get(
                "hostname"
            )
        except MesosPyError as error:
            self._fail(destination, error.message)
            return None
        return Target(ssh, facts, name or self._inventory.name_of(destination))

    def _name(self, target: Target, peers: Sequence[Connection], *, is_master: bool) -> None:
        """Give a new host its first name that the other hosts resolve, or else its address."""
        if target.name and any(map(target.facts.settings, KINDS)):
            return
        names = target.ssh.host_names()
        is_local = isinstance(target.ssh, Local)
        own = {*target.facts["addresses"].split(), *filter(_is_address, names[1:])}
        own = {each for each in own if not is_loopback(each)}
        # An SSH alias may exist only on the caller's machine, so also try the host's own name.
        names = [target.name] if target.name else [*names, target.facts["hostname"], *sorted(own)]
        for name in sorted(names, key=lambda n: (n not in self._master_ids, _is_address(n))):
            if is_loopback(name):
                continue
            answers = [resolve_here(name)] if is_master or is_local or _is_address(name) else []
            for peer in () if _is_address(name) else peers:
                # A master that is down must not keep a host from joining.
                with contextlib.suppress(Unavailable):
                    found = peer.resolve(name)
                    if not (peer is target.ssh and any(map(is_loopback, found))):
                        answers.append(found)
            if all(each & own for each in answers or [set()]):
                with contextlib.suppress(InvalidValue):
                    target.name = checked_host("HOST", name)
                    # If no other host has chosen among several addresses, the agent does.
                    shared = sorted(ip for ip in answers[-1] & own if "." in ip)
                    if shared and (len(shared) == 1 or len(answers) > 1 or not is_local):
                        target.address = shared[0]
                    return
        self._fail(target.ssh.destination, f"other hosts cannot find it as {' or '.join(names)}")

    def _choose_masters(self, names: Sequence[str]) -> Mapping[str, int]:
        if len(names) == len(self._master_ids) == 1:
            return assign_ids(names, self._master_ids)
        if names and (dropped := [each for each in self._master_ids if each not in names]):
            reason = f"omits {dropped[0]}; to remove a master, see docs/operations/zookeeper.md"
            raise InvalidValue("--masters", ",".join(names), reason)
        return assign_ids(names, self._master_ids) if names else self._master_ids

    def _is_agent(self, key: str, target: Target) -> bool:
        entry = self._inventory.hosts.get(target.name)
        if target.facts.settings("agent") or (entry and entry.is_agent):
            return True
        # Naming a master that has no agent, as for an upgrade, must not put tasks on its host.
        is_dedicated = target.name in self._master_ids and (
            entry or target.facts.settings("master")
        )
        is_named = key in map(self._key, self._request.hosts)
        return is_named and bool(self._request.masters or not is_dedicated)

    def _conflicts(self, target: Target, plan: Plan) -> Iterator[str]:
        facts, request = target.facts, self._request
        if sum(each.name == target.name for each in plan.targets) > 1:
            yield f"the host {target.name} is named twice"
        if (newer := facts.newer_release(request.release)) and not request.rollback:
            yield f"it runs the newer release {newer}; use that archive, or add --rollback"
        if "agent" in target.kinds and not facts.is_agent_of(plan.master_ids):
            for name in plan.master_ids:
                if not (_is_address(name) or name == target.name or target.ssh.resolve(name)):
                    yield f"it cannot find the master {name}; add that name to its /etc/hosts"
        yield from self._master_conflicts(target, plan)

    def _master_conflicts(self, target: Target, plan: Plan) -> Iterator[str]:
        facts, request = target.facts, self._request
        if request.new_keys and "zk" in facts.settings("master"):
            yield "--new-keys needs a single master; for several, use `mesos-py security rotate-ca`"
        if target is plan.old_master:
            if not facts.settings("master"):
                yield f"it has no master to move; {LOST_MASTER}"
            elif facts.other_program("master", request.release):
                yield "it runs another release; upgrade the cluster before you move its master"
        elif facts.settings("master") and "master" not in target.kinds:
            yield "its master is no longer in the cluster; run `mesos-py setup master --undo` there"
        if "master" in target.kinds and len(plan.master_ids) > 1:
            absent = sorted(plan.master_ids.keys() - {each.name for each in plan.targets})
            if absent and not facts.settings("master"):
                # New masters alone could form a majority with an empty registry.
                yield f"a new master must start after the others; also name {' '.join(absent)}"
            is_new = "zk" not in facts.settings("master")
            if is_new and "java" not in facts["tools"]:
                yield "several masters need Java; install default-jre-headless"
            if (is_new or request.zookeeper) and "zookeeper-" not in facts["zookeeper"]:
                yield "several masters need --zookeeper DIR, with ZooKeeper unpacked in DIR there"

    def _inherit(self, target: Target, plan: Plan) -> list[str]:
        """Give a new master the others' flags, so that a failover changes nothing.

        Return a problem for each file that these flags name and the new master lacks.
        """
        source = next((each for each in plan.targets if each.facts.settings("master")), None)
        if source is None or "master" not in target.kinds or target.facts.settings("master"):
            return []
        given = {each.partition("=")[0] for each in self._request.assignments["master"]}
        flags = {k: v for k, v in source.facts.shared_flags().items() if k not in given}
        target.inherited = tuple(f"{name}={value}" for name, value in flags.items())
        paths = {name: value.removeprefix("file://") for name, value in flags.items()}
        return [
            f"it lacks {path}, which is the --{name} of the master {source.name}"
            for name, path in paths.items()
            if path.startswith("/") and source.ssh.has_file(path) and not target.ssh.has_file(path)
        ]

    def _check_options(self, plan: Plan) -> None:
        request = self._request
        kinds = {kind for each in plan.targets for kind in each.kinds}
        for kind in KINDS:
            if request.assignments[kind] and kind not in kinds:
                given = f"{kind}.{request.assignments[kind][0]}"
                raise InvalidValue(
                    "--set", given, f"has no effect, because these hosts have no {kind}"
                )
        if request.zookeeper and (len(plan.master_ids) == 1 or "master" not in kinds):
            raise InvalidValue("--zookeeper", request.zookeeper, "is only for several masters")

    def _check_releases(self, plan: Plan) -> None:
        """Refuse a run that would leave an agent on a newer release than a master."""
        wanted, recorded = self._request.release, self._inventory.hosts
        covered = {each.name for each in plan.targets}
        covered |= {name for name, entry in recorded.items() if entry.release == wanted.name}
        if not self._request.rollback:
            for name in sorted(plan.master_ids.keys() - covered):
                raise Refused(
                    f"the master {name} was not set up with release {wanted.name}; use the "
                    f"master's archive, or also name {name} to upgrade it first"
                )
            return
        for each in plan.targets:
            is_changed = any(each.facts.other_program(kind, wanted) for kind in KINDS)
            if is_changed and not each.facts.newer_release(wanted):
                raise Refused(
                    f"{each.name} runs no archive newer than this one, so it cannot roll back"
                )
            if "master" in each.kinds and (left := sorted(recorded.keys() - covered)):
                raise Refused(
                    f"no agent may stay newer than the masters, so also name {' '.join(left)}"
                )


def _is_address(name: str) -> bool:
    with contextlib.suppress(ValueError):
        return bool(ipaddress.ip_address(name))
    return False
