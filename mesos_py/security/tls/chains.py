"""Certification paths: the authorities on which a certificate depends.

A handshake verifies a path once, but grpcio and resumed sessions do not report which one, and a
connection can outlast it. So the path is rebuilt from the certificates that the peer sent.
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
from mesos_py.security.tls import certificates

# Bounds the signature checks that one client can cause.
MAX_CHAIN: Final = 10
_CACHED_PEERS: Final = 4096
_CACHED_AUTHORITIES: Final = 256


class _ReadChain(bytes):
    """A client's encoded chain, with the result of reading it under `authorities`."""

    authorities: tuple[x509.Certificate, ...]
    peer: PeerCertificate


class TrustStore:
    """The trusted authorities. Each is a trust anchor, whether or not it is self-signed."""

    def __init__(self, authorities: Iterable[x509.Certificate]) -> None:
        self.authorities = tuple(authorities)
        self._cached_peer = functools.lru_cache(_CACHED_PEERS)(self._read_peer)

    def peer(self, encoded: bytes) -> PeerCertificate:
        """Read the PEM chain or DER certificate that a client sent. Raises Unauthenticated."""
        if isinstance(encoded, _ReadChain) and encoded.authorities == self.authorities:
            return encoded.peer
        return self._cached_peer(encoded)

    def read_ahead(self, encoded: bytes) -> bytes:
        """Return a copy of `encoded` that keeps the result of `peer`, outside the cache."""
        chain = _ReadChain(encoded)
        try:
            chain.authorities, chain.peer = self.authorities, self.peer(encoded)
        except Unauthenticated:
            return encoded  # Each login reports the error.
        return chain

    @functools.cached_property
    def keys(self) -> frozenset[bytes]:
        """The `PathEntry.key` of each authority."""
        return frozenset(map(_key_of, self.authorities))

    def path(self, chain: Sequence[x509.Certificate]) -> list[x509.Certificate] | None:
        """Return the path from `chain[0]` to its topmost trusted authority, or None."""
        # Of a renewed authority's certificates, prefer a trusted one, and then the latest.
        unused = [*_latest_first(self.authorities), *_latest_first(filter(_is_ca, chain[1:]))]
        paths = collections.deque([[chain[0]]])
        found = None
        while paths:
            path = paths.popleft()
            if path[-1] in self.authorities:
                # Continue upwards, because a trusted intermediate can be revoked as well.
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
                _require_within_issuer_rights(principal, path)
        except (ValueError, x509.InvalidVersion, x509.DuplicateExtension) as error:
            raise Unauthenticated(f"the client certificate cannot be parsed: {error}") from None
        return PeerCertificate(principal, serial, expiry_s(path), entries)


def _entry_of(certificate: x509.Certificate) -> PathEntry:
    issuer = certificate.issuer.rfc4514_string()
    return PathEntry(issuer, certificate.serial_number, _key_of(certificate))


# Thousands of clients share a few authorities. These results depend only on the certificates'
# content, so a change of trust or a revocation does not outdate them.
_entry_of_authority: Final = functools.lru_cache(_CACHED_AUTHORITIES)(_entry_of)
_is_authority_issued_by: Final = functools.lru_cache(_CACHED_AUTHORITIES)(certificates.is_issued_by)


def _require_within_issuer_rights(principal: str, path: Sequence[x509.Certificate]) -> None:
    """Keep a stolen issuer from creating users. X.509 cannot constrain a part of a common name."""
    is_from_master = any(certificates.is_daemon_issuer(each.issuer) for each in path)
    if is_from_master and not members.is_daemon(principal):
        raise Unauthenticated(f"a master's issuer cannot sign for the principal {principal!r}")


def expiry_s(path: Iterable[x509.Certificate]) -> float:
    """Return the Unix time at which the first certificate of a path expires."""
    return min(each.not_valid_after_utc for each in path).timestamp()


def _latest_first(found: Iterable[x509.Certificate]) -> list[x509.Certificate]:
    return sorted(found, key=lambda each: each.not_valid_after_utc, reverse=True)


def _is_ca(certificate: x509.Certificate) -> bool:
    try:
        return certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    except (x509.ExtensionNotFound, ValueError):
        return False


def _key_of(certificate: x509.Certificate) -> bytes:
    """Hash the subject and public key, which stay the same when an authority is renewed."""
    try:
        content = certificate.subject.public_bytes() + certificate.public_key().public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )
    except (ValueError, UnsupportedAlgorithm):
        content = certificate.tbs_certificate_bytes
    return hashlib.sha256(content).digest()
