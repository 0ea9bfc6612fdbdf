"""The certificates of `mesos-py local --secure`."""

from __future__ import annotations

import datetime
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from mesos_py.base.local_hosts import LOOPBACK, local_hostname
from mesos_py.security.authority import ADMIN, MASTER, Authority
from mesos_py.security.authorization import grants
from mesos_py.security.defaults import DEFAULTS_FILE, Defaults
from mesos_py.security.flags import CRL_FILE
from mesos_py.security.identity import CERT_FILE
from mesos_py.security.tls import certificates
from mesos_py.security.tls.contexts import read_pem

# Longer than the period in which daemons warn about expiry.
RENEW_BEFORE: Final = datetime.timedelta(days=60)


def prepare(directory: Path, agents: int) -> None:
    """Ensure that `directory` has valid identities for the admin, the master and each agent.

    An existing authority and policy are kept. Raises InvalidValue if they are damaged.
    """
    if directory.is_dir() and any(directory.iterdir()):
        authority = Authority(directory)
    else:
        authority = Authority.create(directory, [LOOPBACK])
    crl = authority.policy / CRL_FILE
    revoked = certificates.parse_revoked("crl", str(crl), read_pem("crl", crl))
    agent_hosts = {f"agent-{n}": [local_hostname(n)] for n in range(1, agents + 1)}
    wanted: Mapping[str, list[str]] = {ADMIN: [], MASTER: [LOOPBACK], **agent_hosts}
    for name, hosts in wanted.items():
        path = directory / name / CERT_FILE
        if not path.exists():
            # Only once, so that later edits of the policy stay in effect.
            if name in agent_hosts:
                authority.grant(name, grants.AGENT)
        elif _is_usable(path, revoked):
            continue
        authority.issue_certificate(name, hosts)


def record_master(directory: Path, master: str) -> None:
    """Set the default master address of current and future identities in `directory`.

    Only a single loopback address is replaced. Any other value is kept, because the user chose it
    with `security issue --master`.
    """
    authority = Authority(directory)
    if _is_stale(authority.master, master):
        authority.set_master(master)
    for path in sorted(directory.glob(f"*/{DEFAULTS_FILE}")):
        defaults = Defaults.from_directory(path.parent)
        if _is_stale(defaults.master, master):
            authority.set_defaults(path.parent.name, defaults._replace(master=master))


def _is_stale(recorded: str, master: str) -> bool:
    return recorded != master and recorded.rpartition(":")[0] == LOOPBACK


def _is_usable(path: Path, revoked: frozenset[int]) -> bool:
    certificate = certificates.parse_certificates("cert", str(path), read_pem("cert", path))[0]
    left = certificate.not_valid_after_utc - datetime.datetime.now(datetime.UTC)
    return left > RENEW_BEFORE and certificate.serial_number not in revoked
