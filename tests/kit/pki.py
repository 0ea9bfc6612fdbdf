"""Certificates and revocation lists as an outside certificate authority issues them."""

from __future__ import annotations

import datetime
import ipaddress
from pathlib import Path
from typing import Any, NamedTuple

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519

PEM = serialization.Encoding.PEM
LOOPBACK = x509.IPAddress(ipaddress.ip_address("127.0.0.1"))


class Pair(NamedTuple):
    certificate: x509.Certificate
    key: Any


def in_days(days: float) -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=days)


def issue(
    name, issuer=None, *, ca=False, days=90, serial=None, key=None, names=(LOOPBACK,)
) -> Pair:
    """Issue a certificate, which is self-signed without an `issuer`."""
    key = key or ec.generate_private_key(ec.SECP256R1())
    subject = x509.Name.from_rfc4514_string(f"CN={name}" if name else "O=unnamed")
    builder = x509.CertificateBuilder(
        issuer.certificate.subject if issuer else subject,
        subject,
        key.public_key(),
        serial or x509.random_serial_number(),
        in_days(-10),
        in_days(days),
    ).add_extension(x509.BasicConstraints(ca, None), critical=True)
    if not ca:
        builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    signer = issuer.key if issuer else key
    digest = None if isinstance(signer, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    return Pair(builder.sign(signer, digest), key)


def crl(issuer: Pair, *revoked: Pair, days=7, number=None) -> bytes:
    entries = [
        x509.RevokedCertificateBuilder(each.certificate.serial_number, in_days(-9)).build()
        for each in revoked
    ]
    builder = x509.CertificateRevocationListBuilder(
        issuer.certificate.subject, in_days(-9), in_days(days), [], entries
    )
    if number is not None:
        builder = builder.add_extension(x509.CRLNumber(number), critical=False)
    return builder.sign(issuer.key, hashes.SHA256()).public_bytes(PEM)


def pem(*pairs: Pair) -> bytes:
    return b"".join(each.certificate.public_bytes(PEM) for each in pairs)


def write_identity(directory: Path, trusted: list[Pair], *chain: Pair) -> Path:
    directory.mkdir(mode=0o700, exist_ok=True)
    (directory / "ca.pem").write_bytes(pem(*trusted))
    (directory / "cert.pem").write_bytes(pem(*chain))
    form, plain = serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    (directory / "key.pem").write_bytes(chain[0].key.private_bytes(PEM, form, plain))
    return directory
