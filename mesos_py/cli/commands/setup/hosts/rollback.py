"""Return daemons' data to the backups of their migrations, so that an older release can read it."""

from __future__ import annotations

import datetime
import json
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import PurePosixPath

from mesos_py.cli.commands.setup.hosts import release
from mesos_py.cli.commands.setup.hosts.release import Release
from mesos_py.cli.commands.setup.hosts.survey import Target, report
from mesos_py.errors import Refused, Unavailable


@dataclass(frozen=True)
class Store:
    """The data of one daemon, as the release in the directory `top` reports it.

    `is_migrated` says whether the data has that release's format. `backup_s` is the time of the
    migration's backup by the host's clock, or 0 if the host has no such backup.
    """

    target: Target
    kind: str
    top: str
    is_migrated: bool
    backup_s: float = 0.0
    losses: Sequence[str] = ()

    @classmethod
    def inspect(cls, target: Target, kind: str, top: str) -> Store:
        """Ask the host. Raises Unavailable."""
        output = _run(target, top, release.ROLL_BACK, kind, "show")
        return cls(target, kind, top, **json.loads(output.splitlines()[-1]))

    def stop(self) -> None:
        self.target.ssh.run_as_root("systemctl", "stop", f"mesos-py-{self.kind}")

    def restore(self) -> None:
        """Put the backup in place. All daemons that use the data must be stopped."""
        _run(self.target, self.top, release.ROLL_BACK, self.kind, "apply")
        report(self.target.name, f"restored the {self.kind}'s data of {self.time}")

    @property
    def time(self) -> str:
        return f"{datetime.datetime.fromtimestamp(self.backup_s, datetime.UTC):%Y-%m-%d %H:%M} UTC"


class Rollback:
    """The data that must be restored before the hosts can run the older release `wanted`."""

    def __init__(self, wanted: Release, steps: Sequence[tuple[Target, str]]) -> None:
        """Inspect the daemons without changing them. Raises Refused if a backup is missing."""
        found = [store for each in steps if (store := _unreadable_store(wanted, *each))]
        self._agents = {each.target.name: each for each in found if each.kind == "agent"}
        # The masters share one registry. Its backup is on the master that migrated it last.
        self._masters = [each for each in found if each.kind == "master"]
        newest = sorted(self._masters, key=lambda each: each.backup_s)[-1:]
        self._registry = newest[0] if newest else None
        self._stores = [*self._agents.values(), *newest]
        for each in self._stores:
            if not each.backup_s:
                raise Refused(
                    f"release {wanted.name} cannot read the data of the {each.kind} on "
                    f"{each.target.name}, which has no backup from before an upgrade, so no daemon "
                    "was changed; see Roll back in docs/operations/upgrade.md"
                )

    @property
    def loses_data(self) -> bool:
        return any(each.losses for each in self._stores)

    @property
    def restores_registry(self) -> bool:
        return self._registry is not None

    def describe(self) -> None:
        """Print which data goes back, and what that loses."""
        for each in self._stores:
            outcome = "loses:" if each.losses else "loses nothing"
            lines = [f"the {each.kind}'s data goes back to {each.time}, which {outcome}"]
            report(each.target.name, "\n  ".join([*lines, *each.losses]))

    def prepare(self, target: Target, kind: str, *, accept_loss: bool) -> None:
        """Restore the data of a daemon that is about to get the older release.

        Raises Unavailable, also for a loss that is not accepted.
        """
        if kind == "agent" and (store := self._agents.get(target.name)):
            store.stop()
            _check_again(store, accept_loss=accept_loss)
            store.restore()
        elif kind == "master" and (store := self._registry):
            self._registry = None
            # A newer master that kept running would migrate the registry again.
            for each in self._masters:
                each.stop()
            _check_again(store, accept_loss=accept_loss)
            store.restore()


def _check_again(listed: Store, *, accept_loss: bool) -> None:
    """Report what a daemon has added to its losses between the listing and its stop."""
    now = Store.inspect(listed.target, listed.kind, listed.top)
    added = [each for each in now.losses if each not in listed.losses]
    if added and not accept_loss:
        raise Unavailable("\n  ".join(["a rollback would now lose:", *added]))
    for each in added:
        report(listed.target.name, f"also lost: {each}")


def undo_migration(target: Target, kind: str, failed: Release) -> None:
    """Restore a daemon's data if the release `failed` has migrated it during this run.

    Raises Unavailable.
    """
    store = Store.inspect(target, kind, failed.directory)
    if store.is_migrated and store.backup_s >= int(target.facts["time"]):
        store.stop()
        store.restore()
        for loss in store.losses:
            report(target.name, f"lost: {loss}")


def _unreadable_store(wanted: Release, target: Target, kind: str) -> Store | None:
    """Return a daemon's data if it is too new for `wanted`. Raises Refused."""
    if not (program := target.facts.other_program(kind, wanted)):
        return None
    try:
        _run(target, wanted.directory, release.CHECK_FORMATS, kind)
    except Unavailable:
        pass
    else:
        return None
    try:
        store = Store.inspect(target, kind, str(PurePosixPath(program).parents[2]))
    except Unavailable as error:
        report(target.name, error.message)
        raise Refused(
            f"the data on {target.name} cannot be checked, so no daemon was changed"
        ) from None
    # An interrupted rollback may have restored the data already.
    return store if store.is_migrated else None


def _run(target: Target, top: str, script: str, *arguments: str) -> str:
    return target.ssh.run_as_root(f"{top}/python/bin/python3", "-I", f"{top}/{script}", *arguments)
