"""Build certification paths, which lead from a certificate to a trusted CA.

A TLS handshake verifies a path once, but grpcio and resumed sessions do not report that path. A
connection can also stay open after a certificate in the path becomes invalid. This module therefore
rebuilds the path from the certificates that the peer sent.
"""

from __future__ import annotations

import collections
import functools
import hashlib
from collections.abc import Iterable, Sequence
from typing import Final

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization

from mesos_py.errors import Unauthenticated
from mesos_py.security.authenticator import PeerCertificate
from mesos_py.security.caller import PathEntry
from mesos_py.security.joining import members
from mesos_py.security.logins.names import ROOT, account_of
from mesos_py.security.tls import certificates

# The maximum chain length, which limits the signature checks that one client can cause.
MAX_CHAIN: Final = 10
_CACHED_PEERS: Final = 4096
_CACHED_AUTHORITIES: Final = 256


class _ReadChain(bytes):
    """A client's encoded certificate chain, with the cached result of verifying the chain.

    Attributes:
        authorities: The CAs that were trusted at the time of the verification.
        peer: The result of the verification.
    """

    authorities: tuple[x509.Certificate, ...]
    peer: PeerCertificate


class TrustStore:
    """The trusted CAs. Each CA is a trust anchor, whether or not it is self-signed."""

    def __init__(self, authorities: Iterable[x509.Certificate]) -> None:
        self.authorities = tuple(authorities)
        self._cached_peer = functools.lru_cache(_CACHED_PEERS)(self._read_peer)

    def peer(self, encoded: bytes) -> PeerCertificate:
        """Read the PEM chain or DER certificate that a client sent. Raises Unauthenticated."""
        if isinstance(encoded, _ReadChain) and encoded.authorities == self.authorities:
            return encoded.peer
        return self._cached_peer(encoded)

    def read_ahead(self, encoded: bytes) -> bytes:
        """Verify a chain in advance, and return a copy of `encoded` that carries the result.

        Unlike an entry in the LRU cache, that result cannot be evicted.
        """
        chain = _ReadChain(encoded)
        try:
            chain.authorities, chain.peer = self.authorities, self.peer(encoded)
        except Unauthenticated:
            return encoded  # `peer` raises the error again when the client authenticates.
        return chain

    @functools.cached_property
    def keys(self) -> frozenset[bytes]:
        """A digest of the subject and public key (`PathEntry.key`) of each trusted CA."""
        return frozenset(map(_key_of, self.authorities))

    def path(self, chain: Sequence[x509.Certificate]) -> list[x509.Certificate] | None:
        """Return the certification path from `chain[0]` to its topmost trusted CA, or None."""
        # A renewed CA has several certificates. Prefer a trusted certificate, and then the latest
        # expiry.
        unused = [*_latest_first(self.authorities), *_latest_first(filter(_is_ca, chain[1:]))]
        paths = collections.deque([[chain[0]]])
        found = None
        while paths:
            path = paths.popleft()
            if path[-1] in self.authorities:
                # Continue towards the root, because a trusted intermediate CA can itself be
                # revoked.
                found = path
                paths.clear()
                if _is_authority_issued_by(path[-1], path[-1]):
                    break
                unused = [each for each in unused if each in self.authorities]
            is_issued_by = _is_authority_issued_by if len(path) > 1 else certificates.is_issued_by
            issuers = [each for each in unused if is_issued_by(path[-1], each)]
            unused = [each for each in unused if each not in issuers]
            paths.extend([*path, each] for each in issuers)
        return found

    def _read_peer(self, encoded: bytes) -> PeerCertificate:
        try:
            with certificates.lenient_parsing():
                if encoded.startswith(b"-----"):
                    chain = x509.load_pem_x509_certificates(encoded)
                else:
                    chain = [x509.load_der_x509_certificate(encoded)]
                if len(chain) > MAX_CHAIN:
                    raise Unauthenticated(f"the client sent more than {MAX_CHAIN} certificates")
                path = self.path(chain) or chain[:1]
                entries = (_entry_of(path[0]), *map(_entry_of_authority, path[1:]))
                principal = certificates.principal_of(chain[0])
                serial = certificates.membership_of(chain[0]) or entries[0].serial
                workplace = certificates.workplace_of(chain[0])
                _require_within_issuer_rights(principal, path)
        except (ValueError, x509.InvalidVersion, x509.DuplicateExtension) as error:
            raise Unauthenticated(f"the client certificate cannot be parsed: {error}") from None
        return PeerCertificate(principal, serial, expiry_s(path), entries, workplace)


def _entry_of(certificate: x509.Certificate) -> PathEntry:
    issuer = certificate.issuer.rfc4514_string()
    return PathEntry(issuer, certificate.serial_number, _key_of(certificate))


# Cache these results, because thousands of clients share a few CAs. The results depend only on
# certificate contents, so trust changes and revocations do not invalidate them.
_entry_of_authority: Final = functools.lru_cache(_CACHED_AUTHORITIES)(_entry_of)
_is_authority_issued_by: Final = functools.lru_cache(_CACHED_AUTHORITIES)(certificates.is_issued_by)


def _require_within_issuer_rights(principal: str, path: Sequence[x509.Certificate]) -> None:
    """Raise Unauthenticated if a master's intermediate CA has signed for an issued principal.

    The holder of an intermediate CA therefore cannot act in the name of an issued identity. X.509
    name constraints cannot prevent that, because they cannot match part of a common name.
    """
    is_from_master = any(certificates.is_daemon_issuer(each.issuer) for each in path)
    is_unix_login = principal == ROOT or account_of(principal)
    if is_from_master and not (members.is_daemon(principal) or is_unix_login):
        raise Unauthenticated(f"a master's issuer cannot sign for the principal {principal!r}")


def expiry_s(path: Iterable[x509.Certificate]) -> float:
    """Return the earliest expiry among the certificates of a path, as a Unix time."""
    return min(each.not_valid_after_utc for each in path).timestamp()


def _latest_first(found: Iterable[x509.Certificate]) -> list[x509.Certificate]:
    return sorted(found, key=lambda each: each.not_valid_after_utc, reverse=True)


def _is_ca(certificate: x509.Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except x509.ExtensionNotFound, ValueError:
        return False


def _key_of(certificate: x509.Certificate) -> bytes:
    """Hash the subject and public key, which stay the same when a CA is renewed."""
    try:
        content = certificate.subject.public_bytes() + certificate.public_key().public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )
    except ValueError, UnsupportedAlgorithm:
        content = certificate.tbs_certificate_bytes
    return hashlib.sha256(content).digest()
