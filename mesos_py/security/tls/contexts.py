"""Load certificates and keys into the TLS objects of `ssl` and gRPC."""

from __future__ import annotations

import contextlib
import datetime
import functools
import ipaddress
import os
import re
import ssl
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NamedTuple, NoReturn

from mesos_py.config import textfiles
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.transport import json_calls

if TYPE_CHECKING:
    import grpc
    from cryptography import x509

    from mesos_py.security.tls.chains import TrustStore

CA_FIELD: Final = "tls-ca-file"
CERT_FIELD: Final = "tls-cert-file"
KEY_FIELD: Final = "tls-key-file"
# OpenSSL matches a wildcard name only if two or more labels follow the "*", and none has an
# underscore.
WILDCARD: Final = re.compile(r"\*(\.[A-Za-z0-9-]+){2,}")
_WEAK: Final = {
    "EE_KEY_TOO_SMALL": "has a key that is too small; RSA needs at least 2048 bits",
    "CA_KEY_TOO_SMALL": "has an authority whose key is too small; RSA needs at least 2048 bits",
    "CA_MD_TOO_WEAK": "is signed with a weak hash such as SHA-1; use SHA-256",
}


class TlsFiles(NamedTuple):
    """Paths of PEM files. Without `ca`, servers are verified against the system's authorities."""

    ca: Path | None = None
    cert: Path | None = None
    key: Path | None = None
    may_be_expired: bool = False


def read_pem(field: str, path: Path) -> bytes:
    """Read a PEM file in any text encoding. Raises InvalidValue."""
    return textfiles.read_text(field, path).encode()


def new_context(protocol: ssl._SSLMethod) -> ssl.SSLContext:
    """Create an SSL context with the settings that all connections share, but no certificates."""
    context = ssl.SSLContext(protocol)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION
    # Allow trusting an intermediate CA without its root, as grpcio does.
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN
    # Otherwise a client certificate whose principal looks like a host name could match.
    context.hostname_checks_common_name = False
    return context


class Tls:
    """A validated snapshot of `TlsFiles`. Creating it raises InvalidValue."""

    def __init__(self, files: TlsFiles) -> None:
        if (files.cert is None) != (files.key is None):
            missing, given = (CERT_FIELD, KEY_FIELD) if files.key else (KEY_FIELD, CERT_FIELD)
            raise InvalidValue(missing, "", f"is required with {given}")
        self.files = files
        self.ca = read_pem(CA_FIELD, files.ca) if files.ca else None
        self.cert = read_pem(CERT_FIELD, files.cert) if files.cert else None
        self.key = read_pem(KEY_FIELD, files.key) if files.key else None
        # Importing cryptography costs more than a short command does, so ask OpenSSL first.
        if not self._is_plainly_current():
            needed = [*self._latest_authority, *(self._path or self.chain[:1])]
            if not files.may_be_expired:
                self._require_current(needed)
        # Verifies the server's certificate and host name.
        self.client_context = self._client_context()

    @functools.cached_property
    def json_context(self) -> ssl.SSLContext:
        """The client context for JSON calls. Raises InvalidValue if the files are now unusable."""
        context = self._client_context()
        context.set_alpn_protocols([json_calls.PROTOCOL])
        return context

    @functools.cached_property
    def chain(self) -> list[x509.Certificate]:
        """The own certificate, followed by its intermediate CAs."""
        from mesos_py.security.tls.certificates import parse_certificates

        if self.cert is None:
            return []
        return parse_certificates(CERT_FIELD, str(self.files.cert), self.cert)

    @functools.cached_property
    def trust(self) -> TrustStore:
        from mesos_py.security.tls.chains import TrustStore

        return TrustStore(self._authorities)

    @functools.cached_property
    def hosts(self) -> tuple[str, ...]:
        from mesos_py.security.tls.certificates import hosts_of

        return hosts_of(self.chain[0]) if self.chain else ()

    @functools.cached_property
    def expires_s(self) -> float:
        """The earliest expiry time of the certificate and the CAs in its chain."""
        from mesos_py.security.tls.chains import expiry_s

        needed = self._path or [*self._latest_authority, *self.chain]
        return expiry_s(needed) if needed else float("inf")

    @functools.cached_property
    def _authorities(self) -> list[x509.Certificate]:
        from mesos_py.security.tls.certificates import parse_bundle

        return [] if self.ca is None else parse_bundle(CA_FIELD, str(self.files.ca), self.ca)

    @property
    def _latest_authority(self) -> list[x509.Certificate]:
        return sorted(self._authorities, key=lambda each: each.not_valid_after_utc)[-1:]

    @functools.cached_property
    def _path(self) -> list[x509.Certificate] | None:
        return self.trust.path(self.chain) if self.chain else None

    def _is_plainly_current(self) -> bool:
        """Return whether OpenSSL can read every certificate and finds all within their dates."""
        try:
            verifier = self._context(ssl.PROTOCOL_TLS_SERVER)
            if self.cert is not None:
                # `ssl` shows only the dates of authorities, so a handshake checks the own
                # certificate. Trust that certificate, because another authority may have issued it.
                verifier.load_verify_locations(cadata=self.cert.decode("ascii"))
                _present_certificate(self._context(ssl.PROTOCOL_TLS_CLIENT), verifier)
        except OSError, ValueError, InvalidValue:
            return False
        authorities: list[dict[str, Any]] = verifier.get_ca_certs()
        checked = len(authorities) + (self.cert is not None)
        return checked == verifier.cert_store_stats()["x509"] and all(
            _parse_time(each["notBefore"]) <= time.time() <= _parse_time(each["notAfter"])
            for each in authorities
        )

    def server_context(self, clients: ssl.VerifyMode, protocol: str = "http/1.1") -> ssl.SSLContext:
        """Create a server context that verifies client certificates according to `clients`."""
        context = self._context(ssl.PROTOCOL_TLS_SERVER)
        context.verify_mode = clients if self.ca is not None else ssl.CERT_NONE
        context.set_alpn_protocols([protocol])
        # Connections are long-lived, so session tickets would only cost handshake time.
        context.num_tickets = 0
        # Disable TLS 1.2 tickets too. A resumed session loses the client's intermediate
        # certificates.
        context.options |= ssl.OP_NO_TICKET
        return context

    def channel_credentials(self) -> grpc.ChannelCredentials:
        """Create gRPC client credentials."""
        import grpc

        return grpc.ssl_channel_credentials(self._grpc_authorities, self.key, self.cert)

    def covers(self, host: str) -> bool:
        """Return whether clients that connect to `host` will accept the certificate."""
        try:
            return str(ipaddress.ip_address(host)) in self.hosts
        except ValueError:
            name = host.lower().removesuffix(".")
            label, _, parent = name.partition(".")
            names = [name]
            if "_" not in label and WILDCARD.fullmatch(f"*.{parent}"):
                names.append(f"*.{parent}")
            return any(each.lower() in names for each in self.hosts)

    @functools.cached_property
    def _grpc_authorities(self) -> bytes | None:
        # Pass the system's CAs explicitly, because grpcio defaults to the CAs bundled in its wheel.
        return self.ca or _system_authorities() or None

    def _require_current(self, needed: list[x509.Certificate]) -> None:
        from mesos_py.security.tls import certificates

        now = datetime.datetime.now(datetime.UTC)
        for each in needed:
            if (reason := certificates.why_not_current(each, now)) is None:
                continue
            if each not in self.chain[:1]:
                reason = f"{each.subject.rfc4514_string()}: {reason}"
            if each in self.chain:
                raise HostNotReady(CERT_FIELD, str(self.files.cert), reason)
            raise HostNotReady(CA_FIELD, str(self.files.ca), reason)

    def _client_context(self) -> ssl.SSLContext:
        context = self._context(ssl.PROTOCOL_TLS_CLIENT)
        if self.ca is None:
            context.load_default_certs()
        return context

    def _context(self, protocol: ssl._SSLMethod) -> ssl.SSLContext:
        context = new_context(protocol)
        files = self.files
        try:
            if files.ca is not None:
                context.load_verify_locations(files.ca)
        except OSError as error:
            raise InvalidValue(CA_FIELD, str(files.ca), f"cannot be loaded: {error}") from None
        try:
            if files.cert is not None:
                context.load_cert_chain(files.cert, files.key, self._reject_encrypted_key)
        except OSError as error:
            if (weakness := _WEAK.get(getattr(error, "reason", ""))) is not None:
                raise InvalidValue(CERT_FIELD, str(files.cert), weakness) from None
            mismatch = "MISMATCH" in str(error) or "NO_CERTIFICATE_ASSIGNED" in str(error)
            reason = f"does not match {files.cert}" if mismatch else "is not a PEM private key"
            raise (HostNotReady if mismatch else InvalidValue)(
                KEY_FIELD, str(files.key), reason
            ) from None
        return context

    def _reject_encrypted_key(self) -> NoReturn:
        raise InvalidValue(KEY_FIELD, str(self.files.key), "is encrypted; remove its passphrase")


def _present_certificate(client_context: ssl.SSLContext, verifier: ssl.SSLContext) -> None:
    """Shake hands in memory. Raises SSLError if `verifier` refuses the client's certificate."""
    client_context.check_hostname, client_context.verify_mode = False, ssl.CERT_NONE
    verifier.verify_mode, verifier.num_tickets = ssl.CERT_REQUIRED, 0
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server)
    server = verifier.wrap_bio(to_server, to_client, server_side=True)
    for side in (client, server, client):
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
    server.do_handshake()


def _parse_time(text: str) -> float:
    import email.utils

    # `ssl.cert_time_to_seconds` would import `_strptime`, which takes several milliseconds.
    return email.utils.parsedate_to_datetime(text).timestamp()


def _system_authorities() -> bytes:
    """Read the CA certificates that `ssl` trusts by default, plus any configured for grpcio."""
    defaults = ssl.get_default_verify_paths()
    files = [Path(defaults.cafile)] if defaults.cafile else []
    if defaults.capath:
        # OpenSSL reads only the files that are named after the hash of a subject.
        files += sorted(Path(defaults.capath).glob("[0-9a-f]" * 8 + ".[0-9]*"))
    if configured := os.environ.get("GRPC_DEFAULT_SSL_ROOTS_FILE_PATH"):
        files.append(Path(configured))
    found = []
    for each in files:
        with contextlib.suppress(OSError):
            found.append(each.read_bytes())
    return b"\n".join(found)
