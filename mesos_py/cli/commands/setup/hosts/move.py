"""Move the only master, with its data, to another host."""

from __future__ import annotations

import contextlib
import re
import shlex
from collections.abc import Iterator
from typing import Final

from mesos_py.cli.commands.setup.hosts.keys import Keys
from mesos_py.cli.commands.setup.hosts.survey import Target, report
from mesos_py.errors import Refused, Unavailable
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.directory.places import ON_MASTER

_UNIT: Final = "mesos-py-master"
_DATA: Final = "/var/lib/mesos-py/master"
# The master takes a change of its policy files for an edit, so they move unchanged.
_POLICY: Final = "/etc/mesos-py/master/policy"
_PARTS: Final = (_DATA, _POLICY, str(ON_MASTER))
_SPARE_MB: Final = 100
_STAGING: Final = "/var/lib/mesos-py/.moving"
_SET_ASIDE: Final = f'if [ -e {_DATA} ]; then mv -T {_DATA} "{_DATA}.old-$(date +%s)"; fi'
# The certificate names the old host, and the master signs a new one when it finds none.
_SEND: Final = (
    f"tar -cS --ignore-failed-read --exclude={_DATA[1:]}/cert.pem -C / "
    f"{shlex.join(each[1:] for each in _PARTS)}"
)
# systemd gives the files to the master's account when it starts the master.
_RECEIVE: Final = (
    f"umask 022; rm -rf {_STAGING}; mkdir -p /etc/mesos-py/master {_STAGING}; "
    f"chmod 700 {_STAGING}; tar -x --no-same-owner -C {_STAGING}"
)
_INSTALL: Final = (
    f"sync -f {_STAGING}; {_SET_ASIDE}; rm -rf {_POLICY} {ON_MASTER}; "
    + "".join(f"if [ -e {_STAGING}{e} ]; then mv -T {_STAGING}{e} {e}; fi; " for e in _PARTS)
    + f"rm -r {_STAGING}"
)


def require_room(old: Target, new: Target) -> None:
    """Raise Refused if the master's data cannot go to `new`."""
    needed_mb = _number(old, f"du -sm {_DATA}") + _SPARE_MB
    free_mb = _number(new, "df --output=avail -m $(ls -d /var/lib /var/lib/mesos-py) | tail -1")
    if free_mb < needed_mb:
        raise Refused(f"{new.name} has {free_mb} MB free for {_DATA}, but needs {needed_mb} MB")
    for each in (old, new):
        if _number(each, f"mountpoint -q {_DATA} && echo 1"):
            raise Refused(f"{_DATA} is a mount point on {each.name}; mount its parent instead")


def _number(target: Target, script: str) -> int:
    output = target.ssh.run_as_root("sh", "-c", f"echo number $({{ {script}; }} 2>/dev/null)")
    return max(map(int, re.findall(r"number (\d+)", output)), default=0)


@contextlib.contextmanager
def moving(old: Target, new: Target, keys: Keys, program: str) -> Iterator[None]:
    """Stop the master on `old` and copy its data, for a block that sets up the master on `new`.

    No agent knows the new master yet, so after a failure the old one simply starts again.
    """
    before = ClusterDirectory(keys.directory).master_ids
    try:
        old.ssh.run_as_root("systemctl", "disable", "--now", _UNIT)
        new.ssh.run_as_root(program, "setup", "master", "--undo")
        old.ssh.pipe_as_root(_SEND, new.ssh, _RECEIVE)
        new.ssh.run_as_root("sh", "-ec", _INSTALL)
        ClusterDirectory.ensure(keys.directory, {new.name: 1})
        yield
    except BaseException:
        ClusterDirectory.ensure(keys.directory, before)
        _go_back(old, new, keys, program)
        raise
    old.ssh.run_as_root(program, "setup", "master", "--undo")
    old.ssh.run_as_root("sh", "-ec", _SET_ASIDE)


def _go_back(old: Target, new: Target, keys: Keys, program: str) -> None:
    try:
        new.ssh.run_as_root(program, "setup", "master", "--undo")
        new.ssh.run_as_root("rm", "-rf", _STAGING, _POLICY)
        keys.remove_from(new.name, new.ssh)
    except Unavailable as error:
        report(new.name, f"{error.message}\nrun `mesos-py setup master --undo` on this host")
    old.ssh.run_as_root("systemctl", "enable", "--now", _UNIT)
    report(old.name, "the master runs here again")
