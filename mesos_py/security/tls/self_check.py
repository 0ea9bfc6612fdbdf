"""Checks that clients can use a server's certificate, before it is put into service."""

from __future__ import annotations

import contextlib
import ssl
from typing import Final

from mesos_py.errors import InvalidValue
from mesos_py.security.tls import certificates
from mesos_py.security.tls.contexts import CERT_FIELD, Tls, new_context

# X509_V_ERR_* codes of OpenSSL.
_UNKNOWN_ISSUER: Final = (2, 20, 21)
_INVALID_PURPOSE: Final = 26


def check_grpc_key(tls: Tls) -> None:
    """Raise InvalidValue unless gRPC clients accept the type of the server's key."""
    kind = certificates.key_type(tls.chain[0])
    if kind not in ("RSA", "P-256", "P-384"):
        reason = f"has a key of type {kind}, which gRPC does not support; use RSA, P-256 or P-384"
        raise InvalidValue(CERT_FIELD, str(tls.files.cert), reason)


def check_handshake(tls: Tls) -> None:
    """Run an in-memory TLS handshake, and raise InvalidValue if the server's chain is rejected."""
    client = new_context(ssl.PROTOCOL_TLS_CLIENT)
    client.check_hostname = False
    last = tls.chain[-1]
    if tls.files.ca is not None:
        client.load_verify_locations(tls.files.ca)
    if tls.trust.path(tls.chain) is None:
        # Also try the system's CAs, because clients may trust CAs that the server does not.
        client.load_default_certs()
        if tls.ca is None or certificates.is_issued_by(last, last):
            client.load_verify_locations(cadata=certificates.pem_of(last).decode())
    try:
        _shake_hands(client, tls.server_context(ssl.CERT_NONE))
    except ssl.SSLError as error:
        code = getattr(error, "verify_code", None)
        if code in _UNKNOWN_ISSUER:
            reason = (
                f"does not lead to an authority in {tls.files.ca}; append the certificate of "
                f"{last.issuer.rfc4514_string()} and those of its issuers"
            )
        elif code == _INVALID_PURPOSE:
            reason = "does not allow server authentication (serverAuth)"
        else:
            reason = f"would be rejected by clients: {getattr(error, 'verify_message', error)}"
        raise InvalidValue(CERT_FIELD, str(tls.files.cert), reason) from None


def _shake_hands(client_context: ssl.SSLContext, server_context: ssl.SSLContext) -> None:
    to_client, to_server = ssl.MemoryBIO(), ssl.MemoryBIO()
    client = client_context.wrap_bio(to_client, to_server)
    server = server_context.wrap_bio(to_server, to_client, server_side=True)
    # The client has verified the chain after at most two round trips.
    for side in (client, server, client, server, client):
        with contextlib.suppress(ssl.SSLWantReadError):
            side.do_handshake()
