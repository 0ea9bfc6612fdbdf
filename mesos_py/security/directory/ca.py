"""The `ca/` directory: the authority's keys and its record of issued certificates.

```text
cert.pem, key.pem   the authority that signs
issued/             a copy of each issued certificate
state.json          see `state`
generation          the number of changes of the masters and of the rotation's stage; see `copies`
old.pem, new.pem    the key and certificate of both authorities, during a rotation
zookeeper*          see `cluster`
```
"""

from __future__ import annotations

import contextlib
import datetime
import fcntl
import os
import threading
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Final

from cryptography import x509

from mesos_py.base.atomic_files import write_durably
from mesos_py.security.directory.state import FILE, Stage, State, read_state, write_state
from mesos_py.security.identity import CERT_FILE, KEY_FILE
from mesos_py.security.tls import certificates
from mesos_py.security.tls.certificates import KeyPair
from mesos_py.security.tls.contexts import read_pem
from mesos_py.security.tls.revocation import OWN_AUTHORITY, Revocations, parse_revocations

OLD_FILE: Final = "old.pem"
NEW_FILE: Final = "new.pem"
LOCK_FILE: Final = "lock"
_GENERATION_FILE: Final = "generation"


def now() -> datetime.datetime:
    """Return the current time in UTC."""
    return datetime.datetime.now(datetime.UTC)


def new_authority(lifetime: datetime.timedelta, *, has_issuers: bool = False) -> KeyPair:
    """Create a certificate authority with a unique name."""
    name = f"{OWN_AUTHORITY} {os.urandom(4).hex()}"
    return certificates.create_authority(name, now(), lifetime, has_issuers=has_issuers)


def read_pair(field: str, path: Path) -> KeyPair:
    """Read a file that has both a key and its certificate. Raises InvalidValue."""
    pem = read_pem(field, path)
    return certificates.parse_pair(str(path), pem, pem)


def read_certificate(path: Path) -> x509.Certificate | None:
    """Read the first certificate of a file, if the file exists. Raises InvalidValue."""
    if not path.is_file():
        return None
    return certificates.parse_certificates("cert", str(path), read_pem("cert", path))[0]


def entry_of(certificate: x509.Certificate) -> tuple[str, int]:
    """Return the issuer and serial number, which identify a certificate in revocation lists."""
    return certificate.issuer.rfc4514_string(), certificate.serial_number


class CaFiles:
    """The files of the certificate authority (CA), and its revocation lists in the file `crl`."""

    def __init__(self, path: Path, crl: Path) -> None:
        self.path = path
        self._crl = crl
        self._thread_lock = threading.RLock()
        self._is_locked = False

    @contextlib.contextmanager
    def locked(self) -> Iterator[None]:
        """Lock the whole security directory against other commands. Reentrant."""
        with self._thread_lock:
            if self._is_locked:
                yield
                return
            with (self.path / LOCK_FILE).open("w") as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                self._is_locked = True
                try:
                    yield
                finally:
                    self._is_locked = False

    def state(self) -> State:
        return read_state(self.path / FILE)

    def save(self, state: State) -> None:
        # A revocation does not count, so that it cannot make an outdated copy look like the newest.
        if state._replace(revoked=()) != self.state()._replace(revoked=()):
            write_durably(self.path / _GENERATION_FILE, f"{self.generation() + 1}\n".encode())
        write_state(self.path / FILE, state)

    def generation(self) -> int:
        """Return a number that is higher in a more recent copy of the directory."""
        with contextlib.suppress(FileNotFoundError, ValueError):
            return int((self.path / _GENERATION_FILE).read_bytes())
        return 0

    # --- Authorities -----------------------------------------------------------------------------

    def pair(self, name: str) -> KeyPair:
        """Read a CA's key and certificate during a rotation. `name` is OLD_FILE or NEW_FILE."""
        return read_pair("ca", self.path / name)

    def signer(self) -> KeyPair:
        """Return the CA that signs new certificates."""
        state = self.state()
        # During a rotation, read NEW_FILE. A crash in `install` can leave key.pem from one CA and
        # cert.pem from the other.
        if state.is_rotating and state.stage is not Stage.TRUST:
            return self.pair(NEW_FILE)
        certificate, key = (read_pem("ca", self.path / name) for name in (CERT_FILE, KEY_FILE))
        return certificates.parse_pair(str(self.path), certificate, key)

    def install(self, pair: KeyPair) -> None:
        """Write `pair` as the CA that signs new certificates."""
        write_durably(self.path / KEY_FILE, pair.key_pem, private=True)
        write_durably(self.path / CERT_FILE, certificates.pem_of(pair.certificate))

    def trusted(self) -> list[KeyPair]:
        """Return the CAs that belong in each identity's ca.pem."""
        if self.state().stage in (Stage.TRUST, Stage.REISSUE):
            return [self.pair(OLD_FILE), self.pair(NEW_FILE)]
        return [self.signer()]

    def trusted_pem(self) -> bytes:
        return b"".join(certificates.pem_of(each.certificate) for each in self.trusted())

    # --- Issued and revoked certificates ---------------------------------------------------------

    def record(self, certificate: x509.Certificate) -> None:
        path = self.path / "issued" / f"{certificate.serial_number:x}.pem"
        write_durably(path, certificates.pem_of(certificate))

    def issued(self) -> list[x509.Certificate]:
        found = map(read_certificate, (self.path / "issued").glob("*.pem"))
        return [each for each in found if each is not None]

    def revocations(self) -> Revocations:
        return parse_revocations("crl", str(self._crl), read_pem("crl", self._crl))

    def revoke(self, revoked: Iterable[x509.Certificate], *also: KeyPair) -> None:
        """Revoke certificates, and increase the CRL number.

        This rewrites the revocation lists of the trusted CAs and of the CAs in `also`.
        """
        self.revoke_entries(map(entry_of, revoked), *also)

    def revoke_entries(self, revoked: Iterable[tuple[str, int]], *also: KeyPair) -> None:
        """Revoke like `revoke`, by issuer and serial number."""
        current, moment = self.revocations(), now()
        entries = current.entries | set(revoked)
        number = max(each.number for each in current.lists) + 1
        signers = {
            each.certificate.subject.rfc4514_string(): each for each in (*also, *self.trusted())
        }
        # Keep the revocation list of a replaced CA until that CA expires.
        expired = [
            each
            for each in current.overdue(moment.timestamp())
            if each.startswith(f"CN={OWN_AUTHORITY} ")
        ]
        lists = [each.pem for each in current.lists if each.issuer not in (*signers, *expired)]
        for name, pair in signers.items():
            serials = [serial for issuer, serial in entries if issuer == name]
            signed = certificates.revocation_list(pair, serials, moment, number)
            lists.append(certificates.pem_of(signed))
        write_durably(self._crl, b"".join(lists))
