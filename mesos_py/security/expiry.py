"""Find the certificate of a chain that expires first."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

from mesos_py.security.guard import peer_chain
from mesos_py.security.tls.contexts import Tls

if TYPE_CHECKING:
    from cryptography import x509

_X509_V_ERR_CERT_HAS_EXPIRED: Final = 10


class Expiry(NamedTuple):
    """The time at which a certificate chain expires.

    `authority` is the subject of the CA that expires first, or "" if the leaf expires first.
    """

    expires_s: float
    authority: str = ""


def own_expiry(tls: Tls) -> Expiry:
    """Return the earliest expiry in an identity's own certificate chain.

    For an identity without a certificate, use the trusted CA that expires last.
    """
    return Expiry(
        tls.expires_s, _authority([*tls.chain[1:], *tls.trust.authorities], tls.expires_s)
    )


def server_expiry(tls: Tls, connection: ssl.SSLSocket | ssl.SSLObject) -> Expiry:
    """Return the earliest expiry in a server's certificate chain. Raises InvalidValue."""
    from mesos_py.security.tls import certificates, chains

    pem = peer_chain(asyncio.BaseTransport({"ssl_object": connection})) or b""
    sent = certificates.parse_certificates("certificate", "the server's", pem)
    # If no trusted path is found, use only the leaf. The other certificates may be obsolete.
    path = tls.trust.path(sent) or sent[:1]
    expires_s = chains.expiry_s(path)
    return Expiry(expires_s, _authority(path[1:], expires_s))


def is_expiry_error(error: BaseException) -> bool:
    """Return whether a handshake failed because the server's chain has expired."""
    return getattr(error, "verify_code", None) == _X509_V_ERR_CERT_HAS_EXPIRED


def _authority(authorities: Sequence[x509.Certificate], expires_s: float) -> str:
    for each in authorities:
        if each.not_valid_after_utc.timestamp() == expires_s:
            return each.subject.rfc4514_string()
    return ""
