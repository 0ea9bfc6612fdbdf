"""Certificate revocation lists (CRLs). No I/O."""

from __future__ import annotations

import math
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from cryptography import x509

# The name prefix of every CA that `mesos-py security` creates.
OWN_AUTHORITY: Final = "mesos-py CA"
_BEGIN: Final = b"-----BEGIN X509 CRL-----"


class RevocationList(NamedTuple):
    """One certificate revocation list. Names are RFC 4514 strings, and times are Unix times."""

    issuer: str
    # The CRL number, or 0 if the list has none.
    number: int
    this_update_s: float
    next_update_s: float
    # The issuer and serial number of each revoked certificate.
    entries: frozenset[tuple[str, int]]
    pem: bytes

    @property
    def is_own(self) -> bool:
        """Whether `mesos-py security` wrote the list."""
        return self.issuer.startswith(f"CN={OWN_AUTHORITY} ")

    @property
    def order(self) -> tuple[int, float]:
        """The sort key among the lists of one issuer, oldest first."""
        return self.number, self.this_update_s


class Revocations:
    """The union of several certificate revocation lists."""

    def __init__(self, lists: Iterable[RevocationList] = ()) -> None:
        self.lists = tuple(lists)
        self.entries = frozenset(entry for each in self.lists for entry in each.entries)
        # The serial numbers that any mesos-py CA has revoked. The issuer is ignored, so that a
        # revoked agent stays revoked after a CA rotation; see `joining.members`.
        self.own_serials = frozenset(
            serial for each in self.lists if each.is_own for _, serial in each.entries
        )
        # The latest list of each issuer.
        self.latest = {each.issuer: each for each in sorted(self.lists, key=lambda x: x.order)}

    def overdue(self, now_s: float) -> list[str]:
        """Return the issuers whose latest list is past its nextUpdate time."""
        return [issuer for issuer, each in self.latest.items() if each.next_update_s < now_s]


def parse_revocations(
    field: str, source: str, pem: bytes, authorities: Sequence[x509.Certificate] = ()
) -> Revocations:
    """Parse one or more concatenated PEM revocation lists. Raises InvalidValue.

    A list whose issuer is in `authorities` must have a valid signature. Other lists apply
    unverified, because the server may lack the certificate of an intermediate CA that only clients
    send.
    """
    from cryptography import x509

    try:
        found = [x509.load_pem_x509_crl(_BEGIN + block) for block in pem.split(_BEGIN)[1:]]
        lists = [_summarize(each) for each in found]
    except ValueError, x509.InvalidVersion, x509.DuplicateExtension:
        lists = []
    if not lists:
        raise InvalidValue(field, source, "is not a PEM certificate revocation list")
    for crl in found:
        keys: list[Any] = [each.public_key() for each in authorities if each.subject == crl.issuer]
        if keys and not any(map(crl.is_signature_valid, keys)):
            reason = f"has a list that its issuer, {crl.issuer.rfc4514_string()}, did not sign"
            raise InvalidValue(field, source, reason)
    return Revocations(lists)


def _summarize(crl: x509.CertificateRevocationList) -> RevocationList:
    from cryptography import x509
    from cryptography.hazmat.primitives.serialization import Encoding

    numbers = [each.value for each in crl.extensions if isinstance(each.value, x509.CRLNumber)]
    return RevocationList(
        crl.issuer.rfc4514_string(),
        numbers[0].crl_number if numbers else 0,
        crl.last_update_utc.timestamp(),
        math.inf if crl.next_update_utc is None else crl.next_update_utc.timestamp(),
        frozenset(_entries(crl)),
        crl.public_bytes(Encoding.PEM),
    )


def _entries(crl: x509.CertificateRevocationList) -> Iterator[tuple[str, int]]:
    from cryptography import x509

    issuer = crl.issuer.rfc4514_string()
    for entry in crl:
        # In an indirect CRL, a CertificateIssuer extension sets the issuer of this entry and the
        # following entries (RFC 5280, section 5.3.3).
        for extension in entry.extensions:
            if isinstance(extension.value, x509.CertificateIssuer):
                for name in extension.value.get_values_for_type(x509.DirectoryName):
                    issuer = name.rfc4514_string()
        yield issuer, entry.serial_number
