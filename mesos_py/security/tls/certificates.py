"""Create and inspect X.509 certificates and revocation lists.

Importing `cryptography` is slow, so import this module only when TLS is in use.
"""

from __future__ import annotations

import contextlib
import datetime
import functools
import ipaddress
import warnings
from collections.abc import Iterable, Iterator, Sequence
from typing import Final, NamedTuple

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from mesos_py.errors import InvalidValue
from mesos_py.security.authenticator import PeerCertificate
from mesos_py.security.tls.revocation import parse_revocations

# Certificates are backdated to tolerate clock skew.
_SKEW: Final = datetime.timedelta(hours=1)
_BEGIN: Final = b"-----BEGIN CERTIFICATE-----"


class KeyPair(NamedTuple):
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def key_pem(self) -> bytes:
        return self.key.private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.PKCS8,
            serialization.NoEncryption(),
        )


def pem_of(item: x509.Certificate | x509.CertificateRevocationList) -> bytes:
    """Encode a certificate or revocation list."""
    return item.public_bytes(serialization.Encoding.PEM)


# --- Issuing -------------------------------------------------------------------------------------


def create_authority(name: str, now: datetime.datetime, lifetime: datetime.timedelta) -> KeyPair:
    """Create a self-signed certificate authority."""
    key = ec.generate_private_key(ec.SECP256R1())
    builder = _builder(name, key, now, lifetime, is_authority=True).issuer_name(_name(name))
    return KeyPair(builder.sign(key, hashes.SHA256()), key)


def issue(
    authority: KeyPair,
    principal: str,
    hosts: Sequence[str],
    now: datetime.datetime,
    lifetime: datetime.timedelta,
) -> KeyPair:
    """Issue a client certificate, which is also a server certificate if it has `hosts`."""
    key = ec.generate_private_key(ec.SECP256R1())
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    builder = (
        _builder(principal, key, now, lifetime, is_authority=False)
        .issuer_name(authority.certificate.subject)
        .add_extension(_key_identifier(authority), critical=False)
    )
    if hosts:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
        names = x509.SubjectAlternativeName([_general_name(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    return KeyPair(builder.sign(authority.key, hashes.SHA256()), key)


def revocation_list(
    authority: KeyPair, serials: Iterable[int], now: datetime.datetime, number: int = 1
) -> x509.CertificateRevocationList:
    """Sign a list of revoked serial numbers that is valid for as long as the authority.

    `number` must be greater than that of the authority's previous list.
    """
    entries = [
        x509.RevokedCertificateBuilder().serial_number(serial).revocation_date(now).build()
        for serial in sorted(serials)
    ]
    return (
        x509.CertificateRevocationListBuilder(revoked_certificates=entries)
        .issuer_name(authority.certificate.subject)
        .last_update(now - _SKEW)
        .next_update(max(now, authority.certificate.not_valid_after_utc))
        .add_extension(_key_identifier(authority), critical=False)
        .add_extension(x509.CRLNumber(number), critical=False)
        .sign(authority.key, hashes.SHA256())
    )


def _builder(
    name: str,
    key: ec.EllipticCurvePrivateKey,
    now: datetime.datetime,
    lifetime: datetime.timedelta,
    *,
    is_authority: bool,
) -> x509.CertificateBuilder:
    usage = x509.KeyUsage(
        digital_signature=True,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=is_authority,
        crl_sign=is_authority,
        encipher_only=False,
        decipher_only=False,
    )
    constraints = x509.BasicConstraints(ca=is_authority, path_length=0 if is_authority else None)
    return (
        x509.CertificateBuilder()
        .subject_name(_name(name))
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _SKEW)
        .not_valid_after(now + lifetime)
        .add_extension(constraints, critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
    )


def _name(common_name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


def _key_identifier(authority: KeyPair) -> x509.AuthorityKeyIdentifier:
    return x509.AuthorityKeyIdentifier.from_issuer_public_key(authority.key.public_key())


def _general_name(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ipaddress.ip_address(host))
    except ValueError:
        return x509.DNSName(host)


# --- Reading -------------------------------------------------------------------------------------


@contextlib.contextmanager
def lenient_parsing() -> Iterator[None]:
    """Hide the warnings about serial numbers that several public authorities cause."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*serial number")
        yield


def parse_certificates(field: str, source: str, pem: bytes) -> list[x509.Certificate]:
    """Parse one or more PEM certificates. Raises InvalidValue."""
    try:
        with lenient_parsing():
            return x509.load_pem_x509_certificates(pem)
    except (ValueError, x509.InvalidVersion):
        raise InvalidValue(field, source, "is not a PEM certificate") from None


def parse_bundle(field: str, source: str, pem: bytes) -> list[x509.Certificate]:
    """Like `parse_certificates`, but skip those that only OpenSSL's laxer parser accepts."""
    found = []
    for block in pem.split(_BEGIN)[1:]:
        with contextlib.suppress(InvalidValue):
            found += parse_certificates(field, source, _BEGIN + block)
    return found or parse_certificates(field, source, pem)


def parse_pair(source: str, certificate_pem: bytes, key_pem: bytes) -> KeyPair:
    """Parse a pair that this module created. Raises InvalidValue."""
    try:
        key = serialization.load_pem_private_key(key_pem, None)
    except (ValueError, TypeError, UnsupportedAlgorithm):
        key = None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise InvalidValue("key", source, "is not an unencrypted elliptic-curve key")
    return KeyPair(parse_certificates("certificate", source, certificate_pem)[0], key)


def why_not_current(certificate: x509.Certificate, now: datetime.datetime) -> str | None:
    """Return why the certificate is outside its validity period, or None."""
    if now > certificate.not_valid_after_utc:
        return f"the certificate expired on {certificate.not_valid_after_utc:%Y-%m-%d %H:%M} UTC"
    if now < certificate.not_valid_before_utc:
        start = certificate.not_valid_before_utc
        return f"the certificate is not valid until {start:%Y-%m-%d %H:%M} UTC; check the clock"
    return None


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    """Return whether `issuer` signed `certificate`."""
    try:
        certificate.verify_directly_issued_by(issuer)
    except (ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm):
        return False
    return True


def common_name(certificate: x509.Certificate) -> str:
    """Return the subject's common name, or "" unless it has exactly one."""
    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(names[0].value) if len(names) == 1 else ""


def principal_of(certificate: x509.Certificate) -> str:
    """Return the common name, or else the URI, or else the DNS name. Return "" if ambiguous."""
    if certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME):
        return common_name(certificate)
    if (alternatives := _alternative_names(certificate)) is None:
        return ""
    names = alternatives.get_values_for_type(x509.UniformResourceIdentifier)
    names = names or alternatives.get_values_for_type(x509.DNSName)
    return names[0] if len(names) == 1 else ""


def hosts_of(certificate: x509.Certificate) -> tuple[str, ...]:
    """Return the DNS names and IP addresses that the certificate is valid for."""
    if (names := _alternative_names(certificate)) is None:
        return ()
    addresses = names.get_values_for_type(x509.IPAddress)
    return (*names.get_values_for_type(x509.DNSName), *map(str, addresses))


def _alternative_names(certificate: x509.Certificate) -> x509.SubjectAlternativeName | None:
    try:
        return certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None


def key_type(certificate: x509.Certificate) -> str:
    """Return the type of the certificate's key, such as "RSA", "P-256" or "Ed25519"."""
    try:
        key = certificate.public_key()
    except (ValueError, UnsupportedAlgorithm):
        return "unknown"
    if isinstance(key, ec.EllipticCurvePublicKey):
        name = key.curve.name
        return f"P-{key.key_size}" if name == f"secp{key.key_size}r1" else name
    if isinstance(key, rsa.RSAPublicKey):
        return "RSA"
    return type(key).__name__.removesuffix("PublicKey")


@functools.lru_cache(maxsize=1024)
def parse_peer(encoded: bytes) -> PeerCertificate:
    """Read a verified PEM or DER certificate, without its path. Servers use `TrustStore.peer`."""
    is_pem = encoded.startswith(b"-----")
    load = x509.load_pem_x509_certificate if is_pem else x509.load_der_x509_certificate
    certificate = load(encoded)
    expires_s = certificate.not_valid_after_utc.timestamp()
    return PeerCertificate(principal_of(certificate), certificate.serial_number, expires_s)


def parse_revoked(field: str, source: str, pem: bytes) -> frozenset[int]:
    """Return the serial numbers in PEM revocation lists, of any issuer. Raises InvalidValue."""
    return frozenset(serial for _, serial in parse_revocations(field, source, pem).entries)
