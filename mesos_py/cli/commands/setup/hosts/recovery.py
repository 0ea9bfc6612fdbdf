"""`setup hosts --new-keys`: put a cluster under a new CA without the help of the old one."""

from __future__ import annotations

import base64
import datetime
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

import click

from mesos_py.base.atomic_files import write_durably
from mesos_py.cli.commands.setup.hosts.survey import Target
from mesos_py.security.authority import ADMIN
from mesos_py.security.authorization import grants
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.directory.places import ON_MASTER
from mesos_py.security.flags import ACLS_FILE
from mesos_py.security.policy import contents
from mesos_py.security.policy.keeper import CACHE_NAME
from mesos_py.v1.security_pb2 import Revision

_READ: Final = 'echo; if [ -f "$0" ]; then printf "data "; base64 -w0 "$0"; fi'
# Without these files, `setup` takes the daemon's next token although it is from another CA.
_FORGET: Final = (
    'cd "/etc/mesos-py/$0" 2>/dev/null || exit 0; rm -rf ca.pem cert.pem join.token policy'
)
_SET_ASIDE: Final = 'if [ -e "$0" ]; then mv -T "$0" "$0.old-$(date +%s)"; fi'


def replace_directory(
    directory: Path, master_ids: Mapping[str, int], targets: Sequence[Target]
) -> None:
    """Create a security directory with a new CA, and with the access rules that are in force.

    Tokens are dropped, because a holder of the old keys may have made some. Raises Unavailable.
    """
    master = next((each for each in targets if each.facts.settings("master")), None)
    # Agents cache the policy too, which helps if the master is lost.
    acls = _acls_of(master, "master") if master else _acls_of(targets[0], "agent")
    if master is not None:
        master.ssh.run_as_root("sh", "-ec", _SET_ASIDE, str(ON_MASTER))
    if directory.exists():
        time = f"{datetime.datetime.now(datetime.UTC):%s}"
        click.echo(f"The old directory is now {directory.rename(f'{directory}.old-{time}')}.")
    authority = ClusterDirectory.ensure(directory, master_ids).authority
    if acls:
        write_durably(authority.policy / ACLS_FILE, f"{acls}\n".encode())
        authority.grant(ADMIN, grants.ADMIN)
    if master is None and (admission := authority.authorizer().admission).hosts:
        # The lost master was a login host, and the new one takes its place.
        agents = (each for each in targets if "agent" in each.kinds)
        hosts = [e.agent_name for e in agents if "master" in e.kinds or e.name in admission.hosts]
        authority.set_admission(replace(admission, hosts=hosts))


def forget_cluster(target: Target, kind: str) -> None:
    """Remove the old CA from a daemon's files. The daemon and its tasks keep running."""
    target.ssh.run_as_root("sh", "-ec", _FORGET, kind)


def _acls_of(target: Target, kind: str) -> str:
    def read(path: str) -> bytes:
        output = target.ssh.run_as_root("sh", "-ec", _READ, path)
        return base64.b64decode("".join(re.findall(r"^data (\S+)$", output, re.M)))

    if cache := read(f"{target.facts.settings(kind).get('work-dir')}/{CACHE_NAME}"):
        revision = Revision.FromString(base64.b64decode(json.loads(cache)["revision"]))
        if revision.version:
            return contents.unpack(revision).acls
    return read(f"/etc/mesos-py/{kind}/policy/{ACLS_FILE}").decode().strip()
