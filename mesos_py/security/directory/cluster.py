"""The parts of a security directory that `mesos-py setup` adds: masters, tokens and joined agents.

ZooKeeper reads no revocation list and would accept every certificate of the cluster's CA. The
ensemble therefore has its own CA, in `ca/zookeeper.pem`, which signs only for masters.
"""

from __future__ import annotations

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final

from mesos_py.base.atomic_files import write_durably
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.security import tokens
from mesos_py.security.authority import LOCAL_HOSTS, Authority
from mesos_py.security.authorization import grants
from mesos_py.security.defaults import DEFAULTS_FILE
from mesos_py.security.directory import configs
from mesos_py.security.directory.ca import now, read_pair
from mesos_py.security.directory.names import CA_DIR, checked_host
from mesos_py.security.directory.state import MAX_SERVER_ID, State
from mesos_py.security.joining import members
from mesos_py.security.joining.token import JoinToken
from mesos_py.security.known_masters import MASTERS_FILE
from mesos_py.security.policy.directory import PolicyDirectory
from mesos_py.security.tls import certificates

# ZooKeeper certificates last 100 years: only masters hold them, and expiry would stop the cluster.
_ZOOKEEPER_LIFETIME: Final = datetime.timedelta(days=36500)
_ZOOKEEPER_CA: Final = "zookeeper.pem"


def assign_ids(
    hosts: Sequence[str], before: Mapping[str, int], *, replace_lost: bool = False
) -> dict[str, int]:
    """Assign each master a ZooKeeper server ID, keeping the IDs in `before`.

    A majority of the masters must stay, unless `replace_lost` is set. Raises InvalidValue.
    """
    hosts = [checked_host("MASTER", each) for each in hosts]
    shown, new = " ".join(hosts), [each for each in hosts if each not in before]
    if len(set(hosts)) != len(hosts):
        raise InvalidValue("MASTER", shown, "names a host twice")
    if len(hosts) not in (1, 3, 5, 7):
        raise InvalidValue("MASTER", shown, "must be 1, 3, 5 or 7 hosts, to have a clear majority")
    kept = len(hosts) - len(new)
    if replace_lost:
        if kept == len(before):
            raise InvalidValue("MASTER", shown, "leaves out no master; omit --replace-lost")
        if len(hosts) == kept == 1:
            reason = "has its registry in ZooKeeper, and cannot run alone; add two new masters"
            raise InvalidValue("MASTER", shown, reason)
    elif len(before) > 1 and 2 * kept <= max(len(hosts), len(before)):
        reason = (
            f"keeps too few of {' '.join(before)} to preserve the registry; the masters that stay "
            "must be a majority before and after the change. If the others are lost for good, add "
            "--replace-lost"
        )
        raise InvalidValue("MASTER", shown, reason)
    free = (each for each in range(1, MAX_SERVER_ID + 1) if each not in before.values())
    return {host: before.get(host) or next(free) for host in hosts}


class ClusterDirectory:
    """A security directory from `setup cluster`. Methods raise InvalidValue."""

    def __init__(self, directory: Path) -> None:
        if not self.exists(directory) or not Authority(directory).ca.state().master_ids:
            reason = "was not created by `mesos-py setup cluster`"
            raise InvalidValue("directory", str(directory), reason)
        self.authority = Authority(directory)
        self._ca = self.authority.ca

    @staticmethod
    def exists(directory: Path) -> bool:
        """Return whether the directory has a certificate authority."""
        return (directory / CA_DIR).exists()

    @classmethod
    def ensure(cls, directory: Path, master_ids: Mapping[str, int]) -> ClusterDirectory:
        """Create the security directory, or update its list of masters.

        An update also changes the default master of the directory's identities.
        """
        master = configs.master_at(list(master_ids))
        if not cls.exists(directory):
            Authority.create_for_admin(directory, State(master, master_ids=master_ids))
        cluster = cls(directory)
        authority = cluster.authority
        with authority.ca.locked():
            authority.grant(members.ALL_AGENTS, grants.AGENT)
            if master_ids != cluster.master_ids:
                for name in (each.parent.name for each in directory.glob(f"*/{DEFAULTS_FILE}")):
                    defaults = authority.defaults_of(name)
                    authority.set_defaults(name, defaults._replace(master=master))
                    (directory / name / MASTERS_FILE).unlink(missing_ok=True)
                state = authority.ca.state()
                authority.ca.save(state._replace(master=master, master_ids=master_ids))
        return cluster

    @property
    def master_ids(self) -> Mapping[str, int]:
        return self._ca.state().master_ids

    @property
    def aliases(self) -> tuple[str, ...]:
        """The further names in the certificate of every master."""
        return self._ca.state().aliases

    def set_aliases(self, aliases: Sequence[str]) -> None:
        """Set the aliases for the masters' tokens that are created from now on."""
        with self._ca.locked():
            self._ca.save(self._ca.state()._replace(aliases=tuple(aliases)))

    def discard_zookeeper_ca(self) -> None:
        """Give later tokens a new ZooKeeper CA, which shuts out the holders of earlier tokens."""
        with self._ca.locked():
            (self._ca.path / _ZOOKEEPER_CA).unlink(missing_ok=True)

    def former_issuers(self) -> list[str]:
        """Return the principals of former masters whose intermediate CAs are not revoked yet."""
        valid = {each.principal for each in self.authority.issued() if each.is_valid}
        valid -= {members.principal_for(members.ISSUER_PREFIX, each) for each in self.master_ids}
        return sorted(each for each in valid if each.startswith(members.ISSUER_PREFIX))

    def agent_token(
        self, lifetime: datetime.timedelta, *, may_replace: bool = False, hosts: Sequence[str] = ()
    ) -> JoinToken:
        """Create a token with which the agents in `hosts`, or else any agents, can join."""
        name = members.REPLACE if may_replace else members.JOIN
        with self._ca.locked():
            pair = certificates.create_join_key(self._ca.signer(), name, now(), lifetime, hosts)
            return self._token(pair, lifetime)

    def master_token(self, host: str, lifetime: datetime.timedelta) -> JoinToken:
        """Create a master's join token, with a new intermediate CA for that master."""
        host = checked_host("--master", host)
        if host not in self.master_ids:
            reason = f"is not one of {', '.join(self.master_ids)}; add it with `setup cluster`"
            raise InvalidValue("--master", host, reason)
        name = members.principal_for(members.ISSUER_PREFIX, host)
        with self._ca.locked():
            policy = PolicyDirectory(self.authority.directory).read()._asdict()
            issuer = certificates.create_issuer(self._ca.signer(), name, now())
            token = self._token(issuer, lifetime)
            token = replace(token, master=host, policy=policy, aliases=self.aliases)
            return self._with_zookeeper(token) if len(self.master_ids) > 1 else token

    def revoke_agent(self, host: str) -> None:
        """Revoke all certificates of an agent that joined with a token, including renewals."""
        principal = members.principal_for(members.AGENT_PREFIX, checked_host("name", host))
        with self._ca.locked():
            number = members.current_membership(principal, self._ca.revocations().own_serials)
            issuer = self._ca.signer().certificate.subject.rfc4514_string()
            self._ca.revoke_entries([(issuer, number)])

    def _token(self, pair: certificates.KeyPair, lifetime: datetime.timedelta) -> JoinToken:
        self._ca.record(pair.certificate)
        return JoinToken(
            master_ids=self.master_ids,
            ca=self._ca.trusted_pem().decode(),
            credential=pair.pem.decode(),
            created_s=now().timestamp(),
            expires_s=(now() + lifetime).timestamp(),
        )

    def _with_zookeeper(self, token: JoinToken) -> JoinToken:
        ca_file, password = self._ca.path / _ZOOKEEPER_CA, self._ca.path / "zookeeper-password"
        if not ca_file.exists():
            new = certificates.create_authority("mesos-py ZooKeeper CA", now(), _ZOOKEEPER_LIFETIME)
            write_durably(ca_file, new.pem, private=True)
        if not password.exists():
            write_durably(password, tokens.new_token().encode(), private=True)
        signer, hosts = read_pair("ca", ca_file), list(dict.fromkeys((token.master, *LOCAL_HOSTS)))
        name = members.principal_for("zookeeper/", token.master)
        pair = certificates.issue(signer, name, hosts, now(), _ZOOKEEPER_LIFETIME)
        return replace(
            token,
            zookeeper_ca=certificates.pem_of(signer.certificate).decode(),
            zookeeper_credential=pair.pem.decode(),
            zookeeper_password=textfiles.read_text("directory", password).strip(),
        )
