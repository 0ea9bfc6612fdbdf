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
from mesos_py.security.joining.members import ISSUER_UNIT
from mesos_py.security.tls.revocation import OWN_AUTHORITY, parse_revocations

# Certificates are backdated to tolerate clock skew.
_SKEW: Final = datetime.timedelta(hours=1)
_BEGIN: Final = b"-----BEGIN CERTIFICATE-----"
_ISSUER_MARK: Final = x509.NameAttribute(NameOID.ORGANIZATIONAL_UNIT_NAME, ISSUER_UNIT)
# The extended key usage of join keys: id-kp-cmcRA (RFC 6402), for signing certificate requests.
_JOIN_USAGE: Final = x509.ObjectIdentifier("1.3.6.1.5.5.7.3.28")


class KeyPair(NamedTuple):
    """A certificate and its private key."""

    certificate: x509.Certificate
    key: ec.EllipticCurvePrivateKey

    @property
    def key_pem(self) -> bytes:
        return pem_of_key(self.key)

    @property
    def pem(self) -> bytes:
        """The key, followed by the certificate."""
        return self.key_pem + pem_of(self.certificate)


def pem_of_key(key: ec.EllipticCurvePrivateKey) -> bytes:
    """Encode a private key without encryption."""
    return key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def pem_of_public_key(key: ec.EllipticCurvePublicKey) -> bytes:
    """Encode a public key."""
    return key.public_bytes(
        serialization.Encoding.PEM, serialization.PublicFormat.SubjectPublicKeyInfo
    )


def pem_of(item: x509.Certificate | x509.CertificateRevocationList) -> bytes:
    """Encode a certificate or revocation list."""
    return item.public_bytes(serialization.Encoding.PEM)


# --- Issuing -------------------------------------------------------------------------------------


def new_key() -> ec.EllipticCurvePrivateKey:
    """Generate a P-256 key."""
    return ec.generate_private_key(ec.SECP256R1())


def create_authority(
    name: str, now: datetime.datetime, lifetime: datetime.timedelta, *, has_issuers: bool = False
) -> KeyPair:
    """Create a self-signed CA. With `has_issuers`, it may sign one level of intermediate CAs."""
    key = new_key()
    builder = _builder(_name(name), key.public_key(), now, lifetime, int(has_issuers))
    return KeyPair(builder.issuer_name(_name(name)).sign(key, hashes.SHA256()), key)


def create_issuer(authority: KeyPair, name: str, now: datetime.datetime) -> KeyPair:
    """Create a master's intermediate CA, which expires together with `authority`."""
    key, lifetime = new_key(), authority.certificate.not_valid_after_utc - now
    builder = _builder(_name(name, _ISSUER_MARK), key.public_key(), now, lifetime, 0)
    return KeyPair(_signed(builder, authority), key)


def create_join_key(
    authority: KeyPair,
    name: str,
    now: datetime.datetime,
    lifetime: datetime.timedelta,
    hosts: Sequence[str] = (),
) -> KeyPair:
    """Create the key pair of a join token, for `hosts` or any host. It is not valid for TLS."""
    key, usage = new_key(), x509.ExtendedKeyUsage([_JOIN_USAGE])
    builder = _builder(_name(name), key.public_key(), now, lifetime)
    if hosts:
        names = x509.SubjectAlternativeName([_general_name(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    return KeyPair(_signed(builder.add_extension(usage, critical=True), authority), key)


def issue(
    authority: KeyPair,
    principal: str,
    hosts: Sequence[str],
    now: datetime.datetime,
    lifetime: datetime.timedelta,
    membership: int | None = None,
) -> KeyPair:
    """Issue a client certificate, which is also a server certificate if it has `hosts`."""
    key = new_key()
    issued = certify(authority, key.public_key(), principal, hosts, now, lifetime, membership)
    return KeyPair(issued, key)


def certify(
    authority: KeyPair,
    key: ec.EllipticCurvePublicKey,
    principal: str,
    hosts: Sequence[str],
    now: datetime.datetime,
    lifetime: datetime.timedelta,
    membership: int | None = None,
    *,
    workplace: str = "",
) -> x509.Certificate:
    """Issue a certificate like `issue`, but for an existing key."""
    subject, usages = _name(principal), [ExtendedKeyUsageOID.CLIENT_AUTH]
    if membership is not None:
        subject = _name(principal, x509.NameAttribute(NameOID.SERIAL_NUMBER, f"{membership:x}"))
    elif workplace:
        subject = _name(principal, x509.NameAttribute(NameOID.LOCALITY_NAME, workplace))
    builder = _builder(subject, key, now, lifetime)
    if hosts:
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
        names = x509.SubjectAlternativeName([_general_name(host) for host in hosts])
        builder = builder.add_extension(names, critical=False)
    return _signed(builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False), authority)


def revocation_list(
    authority: KeyPair, serials: Iterable[int], now: datetime.datetime, number: int = 1
) -> x509.CertificateRevocationList:
    """Sign a certificate revocation list (CRL) that stays valid until the CA expires.

    `number` must be greater than the number of the CA's previous CRL.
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
    subject: x509.Name,
    key: ec.EllipticCurvePublicKey,
    now: datetime.datetime,
    lifetime: datetime.timedelta,
    path_length: int | None = None,
) -> x509.CertificateBuilder:
    is_authority = path_length is not None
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
    constraints = x509.BasicConstraints(ca=is_authority, path_length=path_length)
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _SKEW)
        .not_valid_after(now + lifetime)
        .add_extension(constraints, critical=True)
        .add_extension(usage, critical=True)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _signed(builder: x509.CertificateBuilder, authority: KeyPair) -> x509.Certificate:
    return (
        builder.issuer_name(authority.certificate.subject)
        .add_extension(_key_identifier(authority), critical=False)
        .sign(authority.key, hashes.SHA256())
    )


def _name(common_name: str, *others: x509.NameAttribute[str]) -> x509.Name:
    return x509.Name([*others, x509.NameAttribute(NameOID.COMMON_NAME, common_name)])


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
    """Suppress warnings about the invalid serial numbers of several public CA certificates."""
    with warnings.catch_warnings():
        warnings.filterwarnings("ignore", ".*serial number")
        yield


def parse_certificates(field: str, source: str, pem: bytes) -> list[x509.Certificate]:
    """Parse one or more PEM certificates. Raises InvalidValue."""
    try:
        with lenient_parsing():
            return x509.load_pem_x509_certificates(pem)
    except ValueError, x509.InvalidVersion:
        raise InvalidValue(field, source, "is not a PEM certificate") from None


def parse_bundle(field: str, source: str, pem: bytes) -> list[x509.Certificate]:
    """Parse a CA bundle, skipping certificates that only OpenSSL's more lenient parser accepts."""
    found = []
    for block in pem.split(_BEGIN)[1:]:
        with contextlib.suppress(InvalidValue):
            found += parse_certificates(field, source, _BEGIN + block)
    return found or parse_certificates(field, source, pem)


def parse_pair(source: str, certificate_pem: bytes, key_pem: bytes) -> KeyPair:
    """Parse a pair that this module created. Raises InvalidValue."""
    key = parse_key(source, key_pem)
    return KeyPair(parse_certificates("certificate", source, certificate_pem)[0], key)


def parse_key(source: str, key_pem: bytes) -> ec.EllipticCurvePrivateKey:
    """Parse a key that this module created. Raises InvalidValue."""
    try:
        key = serialization.load_pem_private_key(key_pem, None)
    except ValueError, TypeError, UnsupportedAlgorithm:
        key = None
    if not isinstance(key, ec.EllipticCurvePrivateKey):
        raise InvalidValue("key", source, "is not an unencrypted elliptic-curve key")
    return key


def is_daemon_issuer(name: x509.Name) -> bool:
    """Return whether an X.509 name belongs to a master's intermediate CA."""
    return _ISSUER_MARK in name


def membership_of(certificate: x509.Certificate) -> int | None:
    """Return the number that all certificates of one principal share; see `joining.members`.

    Returns None for other certificates. Raises ValueError.
    """
    # Other CAs use the attribute for their own purposes.
    is_own = certificate.issuer.rfc4514_string().startswith(f"CN={OWN_AUTHORITY} ")
    if not (is_own or is_daemon_issuer(certificate.issuer)):
        return None
    found = certificate.subject.get_attributes_for_oid(NameOID.SERIAL_NUMBER)
    return int(found[0].value, 16) if found else None


def workplace_of(certificate: x509.Certificate) -> str:
    """Return the ID of the agent for whose tasks an account's certificate was issued, or ""."""
    if not is_daemon_issuer(certificate.issuer):
        return ""
    found = certificate.subject.get_attributes_for_oid(NameOID.LOCALITY_NAME)
    return str(found[0].value) if found else ""


def lifetime_of(certificate: x509.Certificate) -> datetime.timedelta:
    """Return a certificate's lifetime, excluding the backdating that allows for clock skew."""
    return certificate.not_valid_after_utc - certificate.not_valid_before_utc - _SKEW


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
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def common_name(certificate: x509.Certificate) -> str:
    """Return the subject's common name, or "" unless it has exactly one."""
    names = certificate.subject.get_attributes_for_oid(NameOID.COMMON_NAME)
    return str(names[0].value) if len(names) == 1 else ""


def principal_of(certificate: x509.Certificate) -> str:
    """Return a certificate's principal: its common name, or else its URI or DNS name.

    Returns "" if the name is missing or ambiguous.
    """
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
    except ValueError, UnsupportedAlgorithm:
        return "unknown"
    if isinstance(key, ec.EllipticCurvePublicKey):
        name = key.curve.name
        return f"P-{key.key_size}" if name == f"secp{key.key_size}r1" else name
    if isinstance(key, rsa.RSAPublicKey):
        return "RSA"
    return type(key).__name__.removesuffix("PublicKey")


@functools.lru_cache(maxsize=1024)
def parse_peer(encoded: bytes) -> PeerCertificate:
    """Parse a verified PEM or DER certificate, without building its certification path.

    Servers use `TrustStore.peer` instead.
    """
    is_pem = encoded.startswith(b"-----")
    load = x509.load_pem_x509_certificate if is_pem else x509.load_der_x509_certificate
    certificate = load(encoded)
    expires_s = certificate.not_valid_after_utc.timestamp()
    return PeerCertificate(principal_of(certificate), certificate.serial_number, expires_s)


def parse_revoked(field: str, source: str, pem: bytes) -> frozenset[int]:
    """Return the serial numbers in PEM revocation lists, of any issuer. Raises InvalidValue."""
    return frozenset(serial for _, serial in parse_revocations(field, source, pem).entries)
