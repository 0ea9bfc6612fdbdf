"""Copy a release to the checked hosts, and run its `setup master` and `setup agent` on each."""

from __future__ import annotations

import contextlib
import datetime
import tempfile
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

import click

from mesos_py.cli.commands.setup import own_name
from mesos_py.cli.commands.setup.hosts import move, recovery, release
from mesos_py.cli.commands.setup.hosts.admin import Admin
from mesos_py.cli.commands.setup.hosts.facts import KINDS
from mesos_py.cli.commands.setup.hosts.inventory import Entry, Inventory
from mesos_py.cli.commands.setup.hosts.keys import Keys
from mesos_py.cli.commands.setup.hosts.rollback import Rollback, undo_migration
from mesos_py.cli.commands.setup.hosts.ssh import Connection, Local
from mesos_py.cli.commands.setup.hosts.survey import Plan, Request, Target, report
from mesos_py.config.flags import print_warning
from mesos_py.errors import Refused, Unavailable
from mesos_py.security.directory.cluster import ClusterDirectory

_TOKEN_LIFETIME: Final = datetime.timedelta(hours=1)
_PARALLEL_COPIES: Final = 4
# These scripts get the release's directory as $0. Each is one line, because the user's login shell
# may be csh. The directory gets its final name only when it is complete and on disk.
_UNPACK: Final = (
    'umask 022; mkdir -p "${0%/*}"; exec 9>"${0%/*}/.lock"; flock 9; '
    'rm -rf "$0.part"; mkdir "$0.part"; tar -xzf - -C "$0.part" --strip-components=1; '
    'if command -v restorecon; then restorecon -R "$0.part"; fi; '
    '"$0.part/bin/mesos-py" --version; sync -f "$0.part"; mv -T "$0.part" "$0"'
)
_LINK: Final = (
    f'umask 022; ln -sfT "$0" {release.CURRENT}; mkdir -p /usr/local/bin; '
    f"ln -sfT {release.CURRENT}/bin/mesos-py /usr/local/bin/mesos-py"
)


class Rollout:
    """The changes of one run of `setup hosts`."""

    def __init__(
        self, request: Request, plan: Plan, inventory: Inventory, admin: Admin, keys: Keys
    ) -> None:
        self._keys = keys
        self._request, self._plan, self._inventory, self._admin = request, plan, inventory, admin
        self._release = request.release
        self._lacking = [
            t for t in plan.targets if self._release.name not in t.facts["releases"].split()
        ]
        self._steps = [
            (each, kind) for kind in KINDS for each in plan.targets if kind in each.kinds
        ]
        self._is_upgrade = any(
            t.facts.other_program(kind, self._release) for t, kind in self._steps
        )
        is_replicated = any("zk" in each.facts.settings("master") for each in plan.targets)
        leader = admin.leader(plan.master_ids) if is_replicated else None

        def order(step: tuple[Target, str]) -> tuple[bool, bool, bool]:
            # In an upgrade, no agent may be newer than a master. In a rollback, a newer master
            # would start again the tasks that the agents lose. Restarting the leader last costs
            # one failover.
            target, kind = step
            is_leader = kind == "master" and target.name == leader
            return kind != "master", not target.facts.settings(kind), is_leader

        self._steps.sort(key=order)

    @property
    def changes_release(self) -> bool:
        """Whether any daemon runs another release than the requested one."""
        return self._is_upgrade

    def describe(self) -> None:
        """Print what `run` would do."""
        if self._request.new_keys or not ClusterDirectory.exists(self._request.directory):
            click.echo(f"would create the cluster's keys on {', '.join(self._plan.master_ids)}")
        for target in self._lacking:
            click.echo(f"{target.name}: would copy release {self._release.name}")
        if self._request.rollback and self._lacking:
            click.echo("would then list what the rollback loses")
        elif self._request.rollback:
            Rollback(self._release, self._steps).describe()
        elif self._is_upgrade:
            self._admin.require_supported_agents()
        for target, kind in self._steps:
            click.echo(f"{target.name}: would {self._summary(target, kind)}")

    def run(self, source: Path) -> list[str]:
        """Set up the hosts from an archive or its directory, and return those that could not join.

        Raises MesosPyError at once if a master or a connected agent fails.
        """
        request = self._request
        if self._plan.old_master is not None:
            self._admin.require_only_agents([each.agent_name for each in self._plan.targets])
            new = next(each for each in self._plan.targets if "master" in each.kinds)
            move.require_room(self._plan.old_master, new)
        self._copy(source)
        rollback = Rollback(self._release, self._steps if request.rollback else ())
        rollback.describe()
        if rollback.loses_data and not request.accept_loss:
            raise Refused("no daemon was changed; to roll back anyway, add --accept-loss")
        if self._is_upgrade and not request.rollback:
            self._admin.require_supported_agents()
            self._back_up()
        elif rollback.restores_registry:
            self._back_up()
        cluster = self._prepare_directory()
        failed = []
        for number, (target, kind) in enumerate(self._steps, 1):
            click.echo(
                f"[{number}/{len(self._steps)}] {target.name}: {self._summary(target, kind)}"
            )
            try:
                rollback.prepare(target, kind, accept_loss=request.accept_loss)
                with self._moving(target, kind):
                    self._set_up(cluster, target, kind)
            except KeyboardInterrupt:
                print_warning(f"the {kind} on {target.name} may be stopped; repeat the command now")
                raise
            except Unavailable as error:
                report(target.name, error.message)
                self._revert(target, kind)
                # After a move or new keys, the remaining agents are cut off until their turn.
                if kind == "master" or not self._needs_agent_token(target):
                    raise Unavailable(
                        f"stopped at the {kind} on {target.name}; "
                        "fix the cause and repeat the command"
                    ) from None
                failed.append(target.name)
        return failed

    def publish_masters(self, connect: Callable[[str], Connection]) -> None:
        """Map the name of a server that was alone until now to its real address on that server."""
        names, recorded = {each.name for each in self._plan.targets}, self._inventory.hosts
        for name in self._plan.master_ids.keys() & recorded.keys() - names:
            if recorded[name].release != self._release.name:
                continue
            # `doctor` reports a master that is down.
            with contextlib.suppress(Refused, Unavailable):
                ssh = connect(recorded[name].ssh)
                if recorded[name].is_agent and own_name.ALIAS in ssh.resolve(name):
                    ssh.become_root()
                    seen = self._plan.targets[0].ssh.resolve(name)
                    own = sorted(seen.intersection(ssh.run("hostname", "-I").split()))
                    options = [f"--address={each}" for each in own if "." in each][:1]
                    ssh.run_as_root(self._release.program, "setup", "agent", *options)

    def _prepare_directory(self) -> ClusterDirectory:
        request, plan, recorded = self._request, self._plan, self._inventory.hosts
        if request.new_keys:
            recovery.replace_directory(request.directory, plan.master_ids, plan.targets)
            recorded.clear()
        elif plan.old_master is None:
            ClusterDirectory.ensure(request.directory, plan.master_ids)
        for each in plan.targets:
            before = recorded[each.name].release if each.name in recorded else ""
            destination = each.name if isinstance(each.ssh, Local) else each.ssh.destination
            recorded[each.name] = Entry(destination, "agent" in each.kinds, before)
        self._inventory.save()
        return ClusterDirectory(request.directory)

    def _moving(self, target: Target, kind: str) -> contextlib.AbstractContextManager[None]:
        if kind != "master" or self._plan.old_master is None:
            return contextlib.nullcontext()
        return move.moving(self._plan.old_master, target, self._keys, self._release.program)

    def _needs_agent_token(self, target: Target) -> bool:
        has_joined = target.facts["agent.joined"] and target.facts.is_agent_of(
            self._plan.master_ids
        )
        return self._request.new_keys or not has_joined

    def _summary(self, target: Target, kind: str) -> str:
        verb = "check" if target.facts.settings(kind) else "set up"
        if kind == "master" and self._plan.old_master is not None:
            return f"take over the master from {self._plan.old_master.name}"
        if verb == "check" and self._request.new_keys:
            verb = "replace the keys of"
        elif verb == "check" and kind == "agent" and self._needs_agent_token(target):
            verb = "reconnect"
        if target.facts.other_program(kind, self._release):
            verb = "roll back" if self._request.rollback else "upgrade"
        flags = ", ".join(self._flags(target, kind))
        return f"{verb} the {kind}" + (flags and f", and set {flags}")

    def _flags(self, target: Target, kind: str) -> list[str]:
        given = self._request.assignments[kind]
        return [*given, *(target.inherited if kind == "master" else ())]

    def _copy(self, source: Path) -> None:
        if not self._lacking:
            return
        names = ", ".join(each.name for each in self._lacking)
        click.echo(f"Copying release {self._release.name} to {names}")
        with tempfile.TemporaryDirectory() as scratch:
            archive = release.pack(source, Path(scratch, "archive")) if source.is_dir() else source
            data = archive.read_bytes()

        def copy(target: Target) -> bool:
            try:
                target.ssh.run_as_root("sh", "-ec", _UNPACK, self._release.directory, data=data)
            except Unavailable as error:
                report(target.name, error.message)
                if self._release.is_from_pip and "python3" in error.message:
                    report(target.name, "it lacks this Python; install that, or use the archive")
                return False
            click.echo(f"{target.name}: copied")
            return True

        with ThreadPoolExecutor(_PARALLEL_COPIES) as pool:
            if False in list(pool.map(copy, self._lacking)):
                raise Unavailable("the release could not be copied, so no daemon was changed")

    def _back_up(self) -> None:
        # Each attempt gets its own file, because a later one may already have the new formats.
        time = f"{datetime.datetime.now(datetime.UTC):%Y%m%dT%H%M%SZ}"
        change = "rollback" if self._request.rollback else "upgrade"
        path = self._request.directory.absolute() / f"before-{change}-{time}.backup"
        if (done := self._admin.run("registry", "backup", str(path))).returncode:
            # Continue, because the upgrade may be the repair of a master that does not start.
            print_warning(f"continuing without a new backup: {done.stderr.strip()}")
        click.echo(done.stdout, nl=False)

    def _set_up(self, cluster: ClusterDirectory, target: Target, kind: str) -> None:
        request, facts, entry = self._request, target.facts, self._inventory.hosts[target.name]
        flags, stored, token = self._flags(target, kind), facts.settings(kind), None
        if kind == "master":
            has_joined = stored and facts["master.joined"] and not request.new_keys
            options = [f"--zookeeper={request.zookeeper}"] if request.zookeeper else []
            if not has_joined or set(stored.get("issuer-masters", ())) != set(cluster.master_ids):
                token = cluster.master_token(target.name, _TOKEN_LIFETIME)
            # The master gets the keys first, so that no failure leaves them only on this machine.
            self._keys.save(target.name, target.ssh)
        else:
            name, address = target.agent_name, target.address
            if len(self._inventory.hosts) == 1 and own_name.ALIAS in target.ssh.resolve(name):
                # A lone workstation then keeps working when DHCP gives it another address.
                address = own_name.ALIAS
            options = [f"--address={address}"] if address else []
            options.append(f"--name={name}")
            if self._needs_agent_token(target):
                # A recorded host that has lost its certificate was reinstalled.
                may_replace = bool(entry.release) or request.new_keys
                token = cluster.agent_token(_TOKEN_LIFETIME, may_replace=may_replace, hosts=[name])
        if request.new_keys:
            recovery.forget_cluster(target, kind)
        options += [f"--set={each}" for each in flags] + ["--join=-"] * bool(token)
        command = (self._release.program, "setup", kind, f"--wait={request.wait_s:f}s", *options)
        output = target.ssh.run_as_root(*command, data=token.encode().encode() if token else b"")
        for line in output.splitlines():
            if "warning:" in line or line.startswith("map "):
                report(target.name, line.removeprefix("mesos-py: "))
        if kind == "master" and not token and facts.other_program(kind, self._release):
            # `setup master` succeeds without a quorum, but the next master must not stop then.
            self._admin.wait_for_agents(())
        target.ssh.run_as_root("sh", "-ec", _LINK, self._release.directory)
        if kind == target.kinds[0]:
            entry.release = self._release.name
            self._inventory.save()

    def _revert(self, target: Target, kind: str) -> None:
        """Start the daemon's previous release, because tasks end if their agent stays down."""
        if program := target.facts.other_program(kind, self._release):
            # Other masters may be serving a registry in ZooKeeper, so that one is never restored.
            is_shared = kind == "master" and "zk" in target.facts.settings(kind)
            try:
                if not self._request.rollback and not is_shared:
                    undo_migration(target, kind, self._release)
                target.ssh.run_as_root(program, "setup", kind, f"--wait={self._request.wait_s:f}s")
                report(target.name, f"the {kind} runs its previous release again")
            except Unavailable as error:
                report(target.name, f"the previous release failed too:\n{error.message}")
