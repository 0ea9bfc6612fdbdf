"""The directory that `mesos-py security` manages.

```text
ca/        the authority; see `directory.ca`
policy/    acls.json, tokens.json and crl.pem, which every daemon needs
NAME/      one identity; a daemon's also has a config file and a link to policy/
```
"""

from __future__ import annotations

import contextlib
import datetime
import json
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from cryptography import x509

from mesos_py.base.atomic_files import write_durably
from mesos_py.config import textfiles
from mesos_py.errors import AlreadyExists, InvalidValue, NotFound
from mesos_py.formats import FORMAT_KEY
from mesos_py.security import known_masters, tokens
from mesos_py.security.authorization import grants, rights
from mesos_py.security.authorization.acl_file import PUBLIC_QUEUE
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.defaults import DEFAULTS_FILE, Defaults
from mesos_py.security.directory import configs
from mesos_py.security.directory.ca import CaFiles, entry_of, new_authority, now, read_certificate
from mesos_py.security.directory.names import (
    CA_DIR,
    check_wildcards,
    checked_hosts,
    checked_master,
    checked_name,
)
from mesos_py.security.directory.state import State
from mesos_py.security.flags import ACLS_FILE, CRL_FILE, POLICY_DIR, TOKENS_FILE
from mesos_py.security.identity import CA_FILE, CERT_FILE, KEY_FILE, TOKEN_FILE
from mesos_py.security.joining import members
from mesos_py.security.logins import admission
from mesos_py.security.tls import certificates
from mesos_py.security.tls.revocation import Revocations

ADMIN: Final = "admin"
MASTER: Final = members.MASTER
LIFETIME: Final = datetime.timedelta(days=365)
CA_LIFETIME: Final = datetime.timedelta(days=3650)
LOCAL_HOSTS: Final = known_masters.LOCAL_HOSTS


class Issued(NamedTuple):
    """A certificate or token. `id` is the serial number or the start of the token's hash."""

    principal: str
    kind: str
    id: str
    expires: datetime.datetime | None
    hosts: tuple[str, ...] = ()
    revoked: bool = False

    @property
    def is_valid(self) -> bool:
        return not self.revoked and (self.expires is None or self.expires >= now())


class Authority:
    """A security directory. Methods raise InvalidValue for bad arguments or damaged files."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory.absolute()
        self.policy = self.directory / POLICY_DIR
        self.ca = CaFiles(self.directory / CA_DIR, self.policy / CRL_FILE)
        if not (self.ca.path / CERT_FILE).is_file():
            reason = "was not created by `mesos-py security init`"
            raise InvalidValue("directory", str(directory), reason)
        # Read the state now, to reject a directory in a newer format before changing anything.
        self.ca.state()

    @classmethod
    def create(
        cls,
        directory: Path,
        hosts: Sequence[str],
        lifetime: datetime.timedelta = LIFETIME,
        master: str | None = None,
    ) -> Authority:
        """Create a CA, a default-deny policy, and the master and admin identities.

        `master` is the address at which agents and clients find the masters. By default, it is
        built from `hosts`. Raises AlreadyExists unless `directory` is missing or empty.
        """
        hosts = checked_hosts(hosts)
        check_wildcards(hosts)
        master = configs.master_at(hosts) if master is None else checked_master(master)
        authority = cls.create_for_admin(directory, State(master), lifetime)
        authority.issue_daemon(MASTER, MASTER, hosts, lifetime)
        return authority

    @classmethod
    def create_for_admin(
        cls, directory: Path, state: State, lifetime: datetime.timedelta = LIFETIME
    ) -> Authority:
        """Create a directory like `create`, but without an identity for the masters."""
        if lifetime >= CA_LIFETIME:
            raise InvalidValue("days", lifetime.days, f"must be less than {CA_LIFETIME.days}")
        if directory.exists() and any(directory.iterdir()):
            raise AlreadyExists(f"directory {directory} is not empty; nothing was changed")
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o700)
        policy = directory / POLICY_DIR
        ca = CaFiles(directory / CA_DIR, policy / CRL_FILE)
        (ca.path / "issued").mkdir(parents=True)
        ca.path.chmod(0o700)
        policy.mkdir()
        pair = new_authority(CA_LIFETIME, has_issuers=bool(state.master_ids))
        acls = {"permissive": False} | ({PUBLIC_QUEUE: True} if state.master_ids else {})
        write_durably(policy / ACLS_FILE, grants.format_acls(acls).encode())
        crl = certificates.revocation_list(pair, (), now())
        write_durably(policy / CRL_FILE, certificates.pem_of(crl))
        ca.save(state)
        ca.install(pair)
        authority = cls(directory)
        authority._write_tokens([])
        authority.issue_certificate(ADMIN, (), lifetime)
        authority.grant(ADMIN, grants.ADMIN)
        return authority

    # --- Issuing ---------------------------------------------------------------------------------

    def check_lifetime(self, lifetime: datetime.timedelta) -> None:
        """Raise InvalidValue if a new certificate would expire after the CA."""
        left = self.ca.signer().certificate.not_valid_after_utc - now()
        if lifetime > left:
            reason = f"exceeds the {left.days} days until the authority expires"
            raise InvalidValue("days", lifetime.days, reason)

    def longest_lifetime(self) -> datetime.timedelta:
        """Return the default lifetime, or less if the CA expires before that."""
        left = self.ca.signer().certificate.not_valid_after_utc - now()
        return min(LIFETIME, left - datetime.timedelta(hours=1))

    def has_certificate(self, name: str, *, lasting: datetime.timedelta) -> bool:
        """Return whether an identity's directory has a certificate that stays valid that long."""
        found = read_certificate(self.directory / checked_name(name) / CERT_FILE)
        return (
            found is not None
            and found.issuer == self.ca.signer().certificate.subject
            and found.not_valid_after_utc > now() + lasting
            and not _is_revoked(found, self.ca.revocations())
        )

    def refresh_identity(self, name: str) -> None:
        """Write the current CAs and masters into an identity's directory."""
        self._identity_directory(name)

    def issue_certificate(
        self, name: str, hosts: Sequence[str] = (), lifetime: datetime.timedelta = LIFETIME
    ) -> Path:
        """Write a new key and certificate, and return the identity's directory.

        With `hosts`, the directory can be a server's --security-dir. Earlier certificates of the
        principal stay valid.
        """
        hosts = list(dict.fromkeys((*checked_hosts(hosts), *LOCAL_HOSTS))) if hosts else []
        with self.ca.locked():
            self.check_lifetime(lifetime)
            directory = self._identity_directory(name)
            self._remove_invalid_token(directory)
            membership = self._membership_of(name)
            pair = certificates.issue(self.ca.signer(), name, hosts, now(), lifetime, membership)
            # Recorded first, so that every certificate in use can be revoked.
            self.ca.record(pair.certificate)
            write_durably(directory / KEY_FILE, pair.key_pem, private=True)
            if hosts and not (directory / POLICY_DIR).exists():
                (directory / POLICY_DIR).symlink_to(Path("..") / POLICY_DIR)
            write_durably(directory / CERT_FILE, certificates.pem_of(pair.certificate))
        return directory

    def issue_daemon(
        self, kind: str, name: str, hosts: Sequence[str], lifetime: datetime.timedelta = LIFETIME
    ) -> Path:
        """Issue the identity of a "master" or an "agent", with a config file if it has none."""
        directory = self.issue_certificate(name, hosts, lifetime)
        config = directory / f"{kind}.conf"
        if not config.exists():
            write_durably(
                config, configs.daemon_config(kind, checked_hosts(hosts), self.master).encode()
            )
        return directory

    def issue_token(self, name: str, lifetime: datetime.timedelta = LIFETIME) -> Path:
        """Write a new token, and return the identity's directory. Earlier tokens stay valid."""
        token = tokens.new_token()
        with self.ca.locked():
            rows = self._read_tokens()
            directory = self._identity_directory(name)
            self._remove_invalid_certificate(directory)
            expires = f"{now() + lifetime:%Y-%m-%dT%H:%M:%SZ}"
            row = {"principal": name, "sha256": tokens.digest_of(token).hex(), "expires": expires}
            self._write_tokens([*rows, row])
            write_durably(directory / TOKEN_FILE, f"{token}\n".encode(), private=True)
        return directory

    def hosts_of(self, name: str) -> tuple[str, ...]:
        """Return the hosts that were requested for an identity's certificate, if it has one."""
        certificate = read_certificate(self.directory / checked_name(name) / CERT_FILE)
        hosts = () if certificate is None else certificates.hosts_of(certificate)
        return tuple(host for host in hosts if host not in LOCAL_HOSTS) or hosts[:1]

    # --- Defaults --------------------------------------------------------------------------------

    @property
    def master(self) -> str:
        """The address of the masters, or "" if it is unknown."""
        return self.ca.state().master or configs.master_at(self.hosts_of(MASTER))

    def set_master(self, master: str) -> None:
        """Set the default master address for identities that are issued from now on."""
        with self.ca.locked():
            self.ca.save(self.ca.state()._replace(master=checked_master(master)))

    def defaults_of(self, name: str) -> Defaults:
        """Return the default master, role and user of an identity."""
        return Defaults.from_directory(self.directory / checked_name(name))

    def set_defaults(self, name: str, defaults: Defaults) -> None:
        """Replace the default master, role and user of an identity."""
        write_durably(self.directory / checked_name(name) / DEFAULTS_FILE, defaults.encode())

    # --- Rights ----------------------------------------------------------------------------------

    def acls(self) -> dict[str, Any]:
        """Return the validated ACL document."""
        path = self.policy / ACLS_FILE
        text = textfiles.read_text("acls", path)
        rights.parse_once(text, str(path))
        return dict(json.loads(text))

    @contextlib.contextmanager
    def editing_acls(self) -> Iterator[dict[str, Any]]:
        """Yield the ACL document, and write it back unless the block raises."""
        with self.ca.locked():
            acls = self.acls()
            yield acls
            rights.authorizer_of(acls)
            write_durably(self.policy / ACLS_FILE, grants.format_acls(acls).encode())

    def grant(self, name: str, wanted: grants.Grants) -> list[str]:
        """Add rules to the policy. Return the earlier rules that override any of them."""
        if not wanted:
            return []
        with self.editing_acls() as acls:
            grants.add_grants(acls, name, wanted)
        authorizer = rights.authorizer_of(acls)
        decisions = (
            authorizer.decide(name, action, target)
            for action, objects in wanted.items()
            for target in ((None,) if objects is None else objects)
        )
        return [decision.rule for decision in decisions if not decision.allowed]

    def set_admission(self, new: admission.Admission) -> None:
        """Replace the policy's settings for Unix logins."""
        with self.editing_acls() as acls:
            if not self.ca.state().master_ids:
                reason = "is not from `mesos-py setup`, so its masters cannot sign for accounts"
                raise InvalidValue("directory", str(self.directory), reason)
            acls[admission.KEY] = new.as_json()

    def authorizer(self) -> Authorizer:
        """Parse the current policy."""
        path = self.policy / ACLS_FILE
        return rights.parse_once(textfiles.read_text("acls", path), str(path))

    def administrators(self) -> set[str]:
        """Return the administrators that have a valid certificate or token."""
        valid = {each.principal for each in self.issued() if each.is_valid}
        return set(filter(self.authorizer().is_administrator, valid))

    # --- Listing and revoking --------------------------------------------------------------------

    def issued(self) -> list[Issued]:
        """List all certificates and current tokens."""
        lists, found = self.ca.revocations(), []
        for each in self.ca.issued():
            name, hosts = certificates.common_name(each), certificates.hosts_of(each)
            serial, expires = f"{each.serial_number:x}", each.not_valid_after_utc
            found.append(
                Issued(name, "certificate", serial, expires, hosts, _is_revoked(each, lists))
            )
        for row in self._read_tokens():
            until = datetime.datetime.fromisoformat(row["expires"]) if "expires" in row else None
            found.append(Issued(row["principal"], "token", _token_id(row), until))
        return sorted(found, key=lambda each: (each.principal, each.kind, str(each.expires)))

    def revoke(self, name: str, only: str | None = None) -> list[Issued]:
        """Revoke a principal's certificates and tokens, or only the one with the ID `only`.

        Raises NotFound if nothing matches.
        """
        with self.ca.locked():
            found = [
                each
                for each in self.issued()
                if each.principal == name and (only is None or each.id == only.lower())
            ]
            # Another copy of the directory may have issued certificates that this one lacks.
            membership = self._membership_of(name) if only is None else None
            if not found and not (membership and rights.is_named(self.acls(), name)):
                what = (
                    "certificate or token" if only is None else f"credential with the ID {only!r}"
                )
                raise NotFound("principal", name, f"has no {what}")
            ids, state = {each.id for each in found}, self.ca.state()
            self.ca.save(state._replace(revoked=tuple(sorted({*state.revoked, name}))))
            # Increase the CRL number even if only tokens are revoked, so that earlier copies of the
            # policy are recognized as outdated.
            entries = [entry_of(e) for e in self.ca.issued() if f"{e.serial_number:x}" in ids]
            if membership is not None:
                entries.append((self.ca.signer().certificate.subject.rfc4514_string(), membership))
            self.ca.revoke_entries(entries)
            self._write_tokens([row for row in self._read_tokens() if _token_id(row) not in ids])
        return found

    def is_revoked(self, name: str) -> bool:
        """Return whether the principal had credentials, and all of them were revoked."""
        if found := [each for each in self.issued() if each.principal == name]:
            return all(each.revoked for each in found)
        # In a version 1 directory, a leftover token file is the only trace of a revoked token.
        token = self.directory / checked_name(name) / TOKEN_FILE
        return name in self.ca.state().revoked or token.exists()

    def _membership_of(self, name: str) -> int | None:
        """Return the number that revokes all certificates of a user in a cluster from `setup`."""
        if "/" in name or not self.ca.state().master_ids:
            return None
        return members.current_membership(name, self.ca.revocations().own_serials)

    # --- Files -----------------------------------------------------------------------------------

    def _identity_directory(self, name: str) -> Path:
        directory, defaults = self.directory / checked_name(name), self.defaults_of(name)
        directory.mkdir(mode=0o700, exist_ok=True)
        write_durably(directory / CA_FILE, self.ca.trusted_pem())
        self.set_defaults(name, defaults._replace(master=self.master or defaults.master))
        return directory

    def _remove_invalid_token(self, directory: Path) -> None:
        """Remove a revoked or expired token, which would override a new certificate."""
        path = directory / TOKEN_FILE
        if path.exists():
            digest = tokens.digest_of(textfiles.read_text("token", path).strip()).hex()
            valid = (each.id for each in self.issued() if each.kind == "token" and each.is_valid)
            if not digest.startswith(tuple(valid)):
                path.unlink()

    def _remove_invalid_certificate(self, directory: Path) -> None:
        """Remove a revoked or expired certificate, which would get even a valid token rejected."""
        found = read_certificate(directory / CERT_FILE)
        if found is not None and (
            found.not_valid_after_utc < now() or _is_revoked(found, self.ca.revocations())
        ):
            for name in (KEY_FILE, CERT_FILE):
                (directory / name).unlink(missing_ok=True)

    def _read_tokens(self) -> list[dict[str, Any]]:
        path = self.policy / TOKENS_FILE
        text = textfiles.read_text("tokens", path)
        tokens.parse_tokens(text, str(path))
        return list(json.loads(text)["tokens"])

    def _write_tokens(self, rows: list[dict[str, Any]]) -> None:
        content = {FORMAT_KEY: tokens.FORMAT, "tokens": rows}
        write_durably(self.policy / TOKENS_FILE, (json.dumps(content, indent=2) + "\n").encode())


def _is_revoked(certificate: x509.Certificate, lists: Revocations) -> bool:
    membership = certificates.membership_of(certificate)
    return entry_of(certificate) in lists.entries or membership in lists.own_serials


def _token_id(row: dict[str, Any]) -> str:
    return str(row["sha256"][:16].lower())
