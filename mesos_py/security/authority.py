"""The directory that `mesos-py security` manages.

```text
ca/        the authority's certificate and key, and a copy of each issued certificate
policy/    acls.json, tokens.json and crl.pem, which every daemon needs
NAME/      one identity; a daemon's also has a config file and a link to policy/
```
"""

from __future__ import annotations

import contextlib
import datetime
import fcntl
import ipaddress
import json
import os
import re
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, Final, NamedTuple

from mesos_py.base.address import Address
from mesos_py.config import textfiles
from mesos_py.errors import AlreadyExists, InvalidValue, NotFound
from mesos_py.formats import FORMAT_KEY
from mesos_py.security import tokens
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.flags import ACLS_FILE, CRL_FILE, POLICY_DIR, TOKENS_FILE
from mesos_py.security.identity import CA_FILE, CERT_FILE, KEY_FILE, TOKEN_FILE
from mesos_py.security.tls import certificates
from mesos_py.security.tls.contexts import read_pem
from mesos_py.security.tls.revocation import parse_revocations

ADMIN: Final = "admin"
MASTER: Final = "master"
LIFETIME: Final = datetime.timedelta(days=365)
CA_LIFETIME: Final = datetime.timedelta(days=3650)
# Every server certificate is valid for clients on its own host.
LOCAL_HOSTS: Final = ("localhost", "127.0.0.1", "::1")

_CA_DIR: Final = "ca"
_MASTER_PORT: Final = 5060
# A name is also a directory name and a certificate's common name.
_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.@+-]{0,63}")
_LABEL: Final = r"[A-Za-z0-9_](?:[A-Za-z0-9_-]{0,61}[A-Za-z0-9_])?"
_HOST: Final = re.compile(rf"(\*\.)?{_LABEL}(\.{_LABEL})*")


class Issued(NamedTuple):
    """A certificate or token. `id` is the serial number or the start of the token's hash."""

    principal: str
    kind: str
    id: str
    expires: datetime.datetime | None
    hosts: tuple[str, ...] = ()
    revoked: bool = False


class Authority:
    """A security directory. Methods raise InvalidValue for bad arguments or damaged files."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory.absolute()
        self._ca = self.directory / _CA_DIR
        self.policy = self.directory / POLICY_DIR
        if not (self._ca / CERT_FILE).is_file():
            reason = "was not created by `mesos-py security init`"
            raise InvalidValue("directory", str(directory), reason)

    @classmethod
    def create(
        cls, directory: Path, hosts: Sequence[str], lifetime: datetime.timedelta = LIFETIME
    ) -> Authority:
        """Create an authority, a default-deny policy, and the master and admin identities.

        Raises AlreadyExists unless `directory` is missing or empty.
        """
        hosts = _checked_hosts(hosts)
        if lifetime >= CA_LIFETIME:
            raise InvalidValue("days", lifetime.days, f"must be less than {CA_LIFETIME.days}")
        if directory.exists() and any(directory.iterdir()):
            raise AlreadyExists(f"directory {directory} is not empty; nothing was changed")
        directory.mkdir(parents=True, exist_ok=True)
        directory.chmod(0o700)
        ca, policy = directory / _CA_DIR, directory / POLICY_DIR
        (ca / "issued").mkdir(parents=True)
        ca.chmod(0o700)
        policy.mkdir()
        pair = certificates.create_authority(
            f"mesos-py CA {os.urandom(4).hex()}", _now(), CA_LIFETIME
        )
        _write(ca / KEY_FILE, pair.key_pem, private=True)
        _write(policy / ACLS_FILE, grants.format_acls({"permissive": False}).encode())
        _write(
            policy / CRL_FILE, certificates.pem_of(certificates.revocation_list(pair, (), _now()))
        )
        _write(ca / CERT_FILE, certificates.pem_of(pair.certificate))
        authority = cls(directory)
        authority._write_tokens([])
        authority.issue_daemon(MASTER, MASTER, hosts, lifetime)
        authority.issue_certificate(ADMIN, (), lifetime)
        authority.grant(ADMIN, grants.ADMIN)
        return authority

    # --- Issuing ---------------------------------------------------------------------------------

    def issue_certificate(
        self, name: str, hosts: Sequence[str] = (), lifetime: datetime.timedelta = LIFETIME
    ) -> Path:
        """Write a new key and certificate, and return the identity's directory.

        With `hosts`, the directory can be a server's --security-dir. Earlier certificates of the
        principal stay valid.
        """
        hosts = list(dict.fromkeys((*_checked_hosts(hosts), *LOCAL_HOSTS))) if hosts else []
        with self._locked():
            authority = self._key_pair()
            left = authority.certificate.not_valid_after_utc - _now()
            if lifetime > left:
                reason = f"exceeds the {left.days} days until the authority expires"
                raise InvalidValue("days", lifetime.days, reason)
            directory = self._identity_directory(name)
            pair = certificates.issue(authority, name, hosts, _now(), lifetime)
            pem = certificates.pem_of(pair.certificate)
            # Recorded first, so that every certificate in use can be revoked.
            _write(self._ca / "issued" / f"{pair.certificate.serial_number:x}.pem", pem)
            _write(directory / KEY_FILE, pair.key_pem, private=True)
            _write(directory / CERT_FILE, pem)
            if hosts and not (directory / POLICY_DIR).exists():
                (directory / POLICY_DIR).symlink_to(Path("..") / POLICY_DIR)
        return directory

    def issue_daemon(
        self, kind: str, name: str, hosts: Sequence[str], lifetime: datetime.timedelta = LIFETIME
    ) -> Path:
        """Issue the identity of a "master" or an "agent", with a config file if it has none."""
        directory = self.issue_certificate(name, hosts, lifetime)
        config = directory / f"{kind}.conf"
        if not config.exists():
            _write(config, self._config(kind, hosts).encode())
        return directory

    def issue_token(self, name: str, lifetime: datetime.timedelta = LIFETIME) -> Path:
        """Write a new token, and return the identity's directory. Earlier tokens stay valid."""
        token = tokens.new_token()
        with self._locked():
            rows = self._read_tokens()
            directory = self._identity_directory(name)
            expires = f"{_now() + lifetime:%Y-%m-%dT%H:%M:%SZ}"
            row = {"principal": name, "sha256": tokens.digest_of(token).hex(), "expires": expires}
            self._write_tokens([*rows, row])
            _write(directory / TOKEN_FILE, f"{token}\n".encode(), private=True)
        return directory

    def grant(self, name: str, wanted: grants.Grants) -> list[str]:
        """Add rules to the policy. Return the earlier rules that override any of them."""
        if not wanted:
            return []
        path = self.policy / ACLS_FILE
        with self._locked():
            text = textfiles.read_text("acls", path)
            parse_acls(text, str(path))
            content = json.loads(text)
            grants.add_grants(content, name, wanted)
            text = grants.format_acls(content)
            authorizer = parse_acls(text, str(path))
            _write(path, text.encode())
        decisions = (
            authorizer.decide(name, action, target)
            for action, objects in wanted.items()
            for target in ((None,) if objects is None else objects)
        )
        return [decision.rule for decision in decisions if not decision.allowed]

    def authorizer(self) -> Authorizer:
        """Parse the current policy."""
        path = self.policy / ACLS_FILE
        return parse_acls(textfiles.read_text("acls", path), str(path))

    def hosts_of(self, name: str) -> tuple[str, ...]:
        """Return the hosts that were requested for an identity's certificate, if it has one."""
        path = self.directory / _checked_name(name) / CERT_FILE
        if not path.is_file():
            return ()
        certificate = certificates.parse_certificates("cert", str(path), read_pem("cert", path))[0]
        hosts = certificates.hosts_of(certificate)
        return tuple(host for host in hosts if host not in LOCAL_HOSTS) or hosts[:1]

    # --- Listing and revoking --------------------------------------------------------------------

    def issued(self) -> list[Issued]:
        """List all certificates and current tokens."""
        revoked, found = self._read_revoked(), []
        for path in (self._ca / "issued").glob("*.pem"):
            (each,) = certificates.parse_certificates("cert", str(path), read_pem("cert", path))
            name, hosts = certificates.common_name(each), certificates.hosts_of(each)
            serial, expires = each.serial_number, each.not_valid_after_utc
            found.append(
                Issued(name, "certificate", f"{serial:x}", expires, hosts, serial in revoked)
            )
        for row in self._read_tokens():
            until = datetime.datetime.fromisoformat(row["expires"]) if "expires" in row else None
            found.append(Issued(row["principal"], "token", _token_id(row), until))
        return sorted(found, key=lambda each: (each.principal, each.kind, str(each.expires)))

    def revoke(self, name: str, only: str | None = None) -> list[Issued]:
        """Revoke a principal's certificates and tokens, or only the one with the ID `only`.

        Raises NotFound if nothing matches.
        """
        with self._locked():
            found = [
                each
                for each in self.issued()
                if each.principal == name and (only is None or each.id == only.lower())
            ]
            if not found:
                what = (
                    "certificate or token" if only is None else f"credential with the ID {only!r}"
                )
                raise NotFound("principal", name, f"has no {what}")
            serials = {int(each.id, 16) for each in found if each.kind == "certificate"}
            path = self.policy / CRL_FILE
            lists = parse_revocations("crl", str(path), read_pem("crl", path)).lists
            number = max(each.number for each in lists) + 1
            crl = certificates.revocation_list(
                self._key_pair(), self._read_revoked() | serials, _now(), number
            )
            _write(self.policy / CRL_FILE, certificates.pem_of(crl))
            ids = {each.id for each in found}
            self._write_tokens([row for row in self._read_tokens() if _token_id(row) not in ids])
        return found

    # --- Files -----------------------------------------------------------------------------------

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        with (self._ca / "lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def _key_pair(self) -> certificates.KeyPair:
        certificate, key = (read_pem("ca", self._ca / name) for name in (CERT_FILE, KEY_FILE))
        return certificates.parse_pair(str(self._ca), certificate, key)

    def _identity_directory(self, name: str) -> Path:
        directory = self.directory / _checked_name(name)
        directory.mkdir(mode=0o700, exist_ok=True)
        _write(directory / CA_FILE, read_pem("ca", self._ca / CERT_FILE))
        return directory

    def _read_revoked(self) -> frozenset[int]:
        path = self.policy / CRL_FILE
        return certificates.parse_revoked("crl", str(path), read_pem("crl", path))

    def _read_tokens(self) -> list[dict[str, Any]]:
        path = self.policy / TOKENS_FILE
        text = textfiles.read_text("tokens", path)
        tokens.parse_tokens(text, str(path))
        return list(json.loads(text)["tokens"])

    def _write_tokens(self, rows: list[dict[str, Any]]) -> None:
        content = {FORMAT_KEY: tokens.FORMAT, "tokens": rows}
        _write(self.policy / TOKENS_FILE, (json.dumps(content, indent=2) + "\n").encode())

    def _config(self, kind: str, hosts: Sequence[str]) -> str:
        lines = [f"[{kind}]", "# Relative to this file.", 'security-dir = "."']
        lines.append(f'ip = "{"::" if all(":" in host for host in hosts) else "0.0.0.0"}"')
        if len(hosts) == 1 and "*" not in hosts[0]:
            lines.append(f'hostname = "{hosts[0]}"')
        if kind == "agent":
            masters = [host for host in self.hosts_of(MASTER) if "*" not in host]
            if masters:
                lines.append("# With several masters, use their zk:// URL.")
                lines.append(f'master = "{Address(masters[0], _MASTER_PORT)}"')
        lines.append(f'work-dir = "/var/lib/mesos-py/{kind}"')
        lines += ["# Relative to the work directory.", 'audit-log = "audit.log"']
        return "\n".join(lines) + "\n"


def _now() -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC)


def _token_id(row: dict[str, Any]) -> str:
    return str(row["sha256"][:16].lower())


def _checked_name(name: str) -> str:
    if not _NAME.fullmatch(name):
        reason = "must be 1 to 64 letters, digits or _.@+- and start with a letter or digit"
        raise InvalidValue("name", name, reason)
    if name.lower() in (_CA_DIR, POLICY_DIR):
        raise InvalidValue("name", name, "is reserved")
    return name


def _checked_hosts(hosts: Sequence[str]) -> list[str]:
    checked = []
    for host in hosts:
        try:
            address = ipaddress.ip_address(host)
        except ValueError:
            if len(host) > 253 or not _HOST.fullmatch(host):
                reason = "is not a valid host name or IP address; omit any scheme or port"
                raise InvalidValue("--host", host, reason) from None
            checked.append(host.lower())
        else:
            if address.is_unspecified:
                raise InvalidValue("--host", host, "must be an address that clients connect to")
            checked.append(str(address))
    return checked


def _write(path: Path, data: bytes, *, private: bool = False) -> None:
    """Replace a file atomically and durably. A private file is never readable by others."""
    path = path.resolve()
    temporary = path.with_name(f".{path.name}.{os.getpid()}")
    try:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        with os.fdopen(os.open(temporary, flags, 0o600 if private else 0o644), "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(path)
    finally:
        temporary.unlink(missing_ok=True)
