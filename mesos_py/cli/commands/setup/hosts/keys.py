"""Borrow the cluster's keys from its masters, and return the changes.

The masters keep the security directory, so root on any one of them controls the
cluster. A command on another machine works on a copy, and deletes the copy's keys when it ends.
"""

from __future__ import annotations

import base64
import contextlib
import datetime
import io
import re
import shutil
import tarfile
import tempfile
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

from mesos_py.cli.commands.setup.hosts.facts import LOST
from mesos_py.cli.commands.setup.hosts.inventory import Inventory, without_user
from mesos_py.cli.commands.setup.hosts.ssh import Connection, checked_destination
from mesos_py.config.flags import print_warning
from mesos_py.errors import Conflict, MesosPyError, Unavailable
from mesos_py.security.authority import ADMIN, Authority
from mesos_py.security.defaults import Defaults
from mesos_py.security.directory import configs, copies
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.directory.names import CA_DIR
from mesos_py.security.directory.places import HOSTS_FILE, ON_MASTER
from mesos_py.security.flags import POLICY_DIR
from mesos_py.security.policy.directory import HISTORY_FILE

# This file marks keys that a command has borrowed, so that the next one deletes them after a crash.
_BORROWED: Final = ".borrowed"
_RENEW_BEFORE: Final = datetime.timedelta(days=60)
# These scripts get the directory as $0. Each is one line, because the login shell may be csh.
_READ: Final = (
    'echo; sed -n "s/^master = /agent-of /p" /etc/mesos-py/agent.conf 2>/dev/null || true; '
    "if [ -f /etc/mesos-py/master.conf ]; then echo is-master; fi; "
    f'if [ -f "$0/{CA_DIR}/cert.pem" ]; then cd "$0"; printf "keys "; tar -cz --ignore-failed-read '
    f"{CA_DIR} {POLICY_DIR} {HOSTS_FILE} {HISTORY_FILE} 2>/dev/null | base64 -w0; echo; fi"
)
# The files are linked into place only when all of them are on disk, in case the disk is full.
_WRITE: Final = (
    'mkdir -p -m 755 "${0%/*}"; umask 077; rm -rf "$0.part"; mkdir -p "$0.part" "$0"; '
    'tar -xzmf - -C "$0.part" --no-same-owner --no-same-permissions; sync -f "$0.part"; '
    'cp -alf "$0.part/." "$0"; rm -r "$0.part"; cd "$0"; rm -f -- "$@"; sync -f .'
)


class Keys:
    """The security directory of one command. `given` are the SSH destinations that it names."""

    def __init__(
        self,
        directory: Path,
        connect: Callable[[str], Connection],
        given: Sequence[str] = (),
        *,
        is_new: bool = False,
    ) -> None:
        """With `is_new`, the command replaces the keys, so it borrows none."""
        self.directory, self._is_new = directory, is_new
        self._connect, self._given = connect, given
        self._marker = directory / _BORROWED
        self._is_borrowed = directory.absolute() != ON_MASTER and (
            is_new or self._marker.exists() or not ClusterDirectory.exists(directory)
        )
        # The hosts that get the changes, and the files of the last copy that one of them received.
        self._holders: dict[str, Connection] = {}
        self._saved: dict[str, bytes] = {}

    @property
    def is_permanent_copy(self) -> bool:
        """Whether the directory keeps keys of its own, although the masters have them."""
        return bool(self._holders) and not self._is_borrowed and self.directory != ON_MASTER

    def borrow(self, hints: Sequence[str] = ()) -> None:
        """Update the directory from the masters, if the cluster exists. Raises MesosPyError.

        A directory that knows no cluster yet asks `hints` and the given hosts for their masters.
        """
        if self._is_new:
            return
        inventory, failures = Inventory(self.directory), []
        is_known = bool(inventory.hosts) or ClusterDirectory.exists(self.directory)
        masters = self._masters()
        others = list(inventory.hosts) if is_known else [*hints, *self._given]
        visited, has_met_master, listed = set(), False, []
        while masters or (others and not has_met_master):
            name = (masters or others).pop(0)
            if (host := self._reach(name, inventory)).destination in visited:
                continue
            visited.add(host.destination)
            try:
                with _copy_from(host) as (copy, output):
                    has_keys = self._take(copy, host)
                    listed.append(Inventory(copy))
            except Conflict:
                raise
            except MesosPyError as error:
                failures.append(f"{host.destination}: {error.message}")
                continue
            has_met_master |= has_keys or "is-master" in output.split()
            if has_keys:
                masters += self._masters()
                self._holders[inventory.name_of(name) or without_user(name)] = host
            elif not has_met_master:
                masters += configs.hosts_at("".join(re.findall(r'^agent-of "(.*)"$', output, re.M)))
        if not ClusterDirectory.exists(self.directory):
            if is_known:
                why = "".join(f"{each}\n" for each in failures)
                raise Unavailable(f"{why}no master was found that has the cluster's keys; {LOST}")
            return
        if inventory.adopt(listed):
            inventory.save()
        self._saved = _files(self.directory)
        self._renew_admin()

    def save(self, name: str, host: Connection) -> None:
        """Give a master the directory, now and when the command ends. Raises Unavailable."""
        self._mark()
        with _copy_from(host) as (copy, _):
            before = _files(copy)
            self._require_same_cluster(copy, host)
            copies.update(copy, self.directory)
            Inventory(self.directory).save_for_master(copy)
            after = _files(copy)
            if after != before:
                changed = [each for each, data in after.items() if before.get(each) != data]
                removed = sorted(before.keys() - after.keys())
                data = _packed(copy, changed)
                host.run_as_root("sh", "-ec", _WRITE, str(ON_MASTER), *removed, data=data)
        self._holders[name], self._saved = host, _files(self.directory)

    def remove_from(self, name: str, host: Connection) -> None:
        """Delete the directory of a host that is not a master. Raises Unavailable."""
        self._holders.pop(name, None)
        host.run_as_root("rm", "-rf", str(ON_MASTER))

    def give_back(self) -> None:
        """Send the changes to the masters, and delete borrowed keys. Raises Unavailable."""
        if not self._holders or not ClusterDirectory.exists(self.directory):
            return
        if self._saved != _files(self.directory):
            self.save_everywhere()
        if self._is_borrowed:
            shutil.rmtree(self.directory / CA_DIR)
            self._marker.unlink(missing_ok=True)

    def save_everywhere(self) -> bool:
        """Update the masters that have a copy, and return whether any has. Raises Unavailable."""
        current, failures = ClusterDirectory(self.directory).master_ids, []
        for name in (holders := [each for each in self._holders if each in current]):
            try:
                self.save(name, self._holders[name])
            except Unavailable as error:
                failures.append(f"cannot update {ON_MASTER} on {name}: {error.message}")
        if failures and len(failures) == len(holders):
            raise Unavailable(f"{failures[0]}; fix the cause, and run `mesos-py setup hosts`")
        for each in failures:
            print_warning(each)
        return bool(holders)

    def _masters(self) -> list[str]:
        if ClusterDirectory.exists(self.directory):
            return list(ClusterDirectory(self.directory).master_ids)
        return configs.hosts_at(Defaults.from_directory(self.directory / ADMIN).master)

    def _reach(self, name: str, inventory: Inventory) -> Connection:
        named = (e for e in self._given if name in (without_user(e), inventory.name_of(e)))
        destination = inventory.destination(next(named, name))
        return self._connect(checked_destination("HOST", destination))

    def _take(self, copy: Path, host: Connection) -> bool:
        if not ClusterDirectory.exists(copy):
            return False
        self._require_same_cluster(copy, host)
        self.directory.mkdir(0o700, parents=True, exist_ok=True)
        self._mark()
        copies.update(self.directory, copy)
        return True

    def _mark(self) -> None:
        if self._is_borrowed:
            self._marker.touch()

    def _require_same_cluster(self, copy: Path, host: Connection) -> None:
        if not copies.is_same_cluster(self.directory, copy):
            raise Conflict(
                f"{host.destination} has other keys than {self.directory}; if the cluster got new "
                "keys, move that directory away, and otherwise pass another --security-dir"
            )

    def _renew_admin(self) -> None:
        authority = Authority(self.directory)
        if not authority.has_certificate(ADMIN, lasting=_RENEW_BEFORE):
            authority.issue_certificate(ADMIN, (), authority.longest_lifetime())
        authority.refresh_identity(ADMIN)


@contextlib.contextmanager
def borrowing(keys: Keys, hints: Sequence[str] = ()) -> Iterator[Keys]:
    """Borrow the keys for a block, and give them back however it ends. Raises MesosPyError."""
    try:
        keys.borrow(hints)
        yield keys
    except BaseException:
        # The first failure is the one to report.
        try:
            keys.give_back()
        except MesosPyError as error:
            print_warning(error.message)
        raise
    keys.give_back()


@contextlib.contextmanager
def _copy_from(host: Connection) -> Iterator[tuple[Path, str]]:
    """Yield a temporary copy of a host's directory, which may be empty, and what the host said."""
    host.become_root()
    output = host.run_as_root("sh", "-ec", _READ, str(ON_MASTER))
    with tempfile.TemporaryDirectory() as scratch:
        for encoded in re.findall(r"^keys (\S+)$", output, re.M):
            with tarfile.open(fileobj=io.BytesIO(base64.b64decode(encoded))) as tar:
                tar.extractall(scratch, filter="data")
        yield Path(scratch), output


def _files(directory: Path) -> dict[str, bytes]:
    """Return the files that the copies of a directory have in common."""
    paths = (
        *(each for name in (CA_DIR, POLICY_DIR) for each in (directory / name).rglob("*")),
        *(directory / name for name in (HOSTS_FILE, HISTORY_FILE)),
    )
    return {str(each.relative_to(directory)): each.read_bytes() for each in paths if each.is_file()}


def _packed(directory: Path, names: Iterable[str]) -> bytes:
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as tar:
        for name in names:
            tar.add(directory / name, name)
    return buffer.getvalue()
