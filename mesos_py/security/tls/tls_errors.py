"""Translate the TLS failures of OpenSSL and gRPC into messages that say what to fix."""

from __future__ import annotations

import re
from typing import Final

_EXPLANATIONS: Final = [
    (re.compile(pattern, re.IGNORECASE), text)
    for pattern, text in (
        (
            r"hostname verification|not in peer certificate|(hostname|ip address) mismatch",
            "its certificate is not valid for this host name or address",
        ),
        (r"alert.certificate.expired", "it rejected our certificate, which has expired"),
        (r"certificate has expired", "its certificate has expired"),
        (r"certificate is not yet valid", "its certificate is not valid yet; check the clocks"),
        (
            r"certificate.required|peer.did.not.return.a.certificate",
            "a client certificate is required",
        ),
        (
            r"alert.(unknown.ca|bad.certificate|certificate.unknown|decrypt.error)",
            "it does not trust our certificate",
        ),
        (
            r"unable to get local issuer|self.signed|signature failure",
            "its certificate was not issued by a trusted authority",
        ),
        (
            r"certificate.verify.failed",
            "its certificate has expired or was not issued by a trusted authority",
        ),
        (
            r"alert.handshake.failure|no.(shared|common|suitable).signature",
            "a certificate is missing or has an unsupported key; gRPC needs RSA, P-256 or P-384",
        ),
        (r"wrong.version.number|record layer failure|http.request", "it does not use TLS"),
    )
]


def explain(message: str) -> str | None:
    """Describe the TLS failure in an error message, or return None if it is not one."""
    for pattern, text in _EXPLANATIONS:
        if pattern.search(message):
            return f"TLS handshake failed: {text}"
    return None


def explain_client(message: str) -> str:
    """Describe why a server's handshake with a client failed."""
    return explain(message) or f"TLS handshake failed: {message}"
