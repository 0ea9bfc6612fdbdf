"""An agent's request for a certificate. No I/O.

The request is authenticated by a signature instead of a TLS client certificate, because TLS would
reject an agent whose certificate expired while the host was off. A replayed request gains nothing:
the answer is a certificate for a key that only the original sender has.
"""

from __future__ import annotations

import json
from collections.abc import Sequence
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue, Unauthenticated
from mesos_py.security.directory.names import checked_host
from mesos_py.security.tls import certificates

PATH: Final = "/certificates/v1"
MAX_BYTES: Final = 16 * 1024
_KEYS: Final = ("host", "key", "credential", "signature")
_ALGORITHM: Final = ec.ECDSA(hashes.SHA256())


class Request(NamedTuple):
    """A request whose signature has been verified."""

    host: str
    key: ec.EllipticCurvePublicKey
    # The certificate chain of the key that signed the request. The chain has not yet been verified
    # against the trusted CAs.
    credential: Sequence[x509.Certificate]


def sign(request: Request, credential_key: ec.EllipticCurvePrivateKey) -> bytes:
    """Encode a request, signed with the key of its credential."""
    key = certificates.pem_of_public_key(request.key).decode()
    chain = b"".join(map(certificates.pem_of, request.credential)).decode()
    signature = credential_key.sign(_signed_part(request.host, key), _ALGORITHM).hex()
    return json.dumps(dict(zip(_KEYS, (request.host, key, chain, signature), strict=True))).encode()


def verify(body: bytes) -> Request:
    """Decode a request and check its signature. Raises InvalidValue or Unauthenticated."""
    document = textfiles.parse_strict_json("body", body.decode(errors="replace"), source="request")
    content = fields.json_object("body", document, _KEYS, _KEYS)
    host, key, chain, signature = (fields.text(name, content[name]) for name in _KEYS)
    credential = certificates.parse_certificates("credential", "request", chain.encode())
    if len(credential) > 2:
        raise InvalidValue("credential", len(credential), "must have at most 2 certificates")
    try:
        signer = _require_p256("credential", credential[0].public_key())
        signer.verify(bytes.fromhex(signature), _signed_part(host, key), _ALGORITHM)
        wanted = _require_p256("key", serialization.load_pem_public_key(key.encode()))
    except ValueError, InvalidSignature, UnsupportedAlgorithm:
        raise Unauthenticated("the request has an invalid key or signature") from None
    return Request(checked_host("host", host), wanted, credential)


def parse_public_key(pem: str) -> ec.EllipticCurvePublicKey:
    """Parse a P-256 public key. Raises InvalidValue."""
    try:
        return _require_p256("key", serialization.load_pem_public_key(pem.encode()))
    except ValueError, UnsupportedAlgorithm:
        # Do not show the value, which may be a private key.
        raise InvalidValue("key", "***", "is not a PEM public key") from None


def _signed_part(host: str, key: str) -> bytes:
    # Sign the URL path too, so that a signature made for another purpose is not valid here.
    return json.dumps([PATH, host, key]).encode()


def _require_p256(field: str, key: object) -> ec.EllipticCurvePublicKey:
    if not isinstance(key, ec.EllipticCurvePublicKey) or key.curve.name != ec.SECP256R1.name:
        raise InvalidValue(field, type(key).__name__, "must be a P-256 key")
    return key
