"""Sign and verify the list of a cluster's masters. No I/O.

TLS does not prove that a server is a master: gRPC checks only the host name, and an agent can join
under the name of a former master. The leader therefore signs the list with its intermediate CA.
"""

from __future__ import annotations

import contextlib
import json
from collections.abc import Mapping
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from mesos_py.errors import InvalidValue
from mesos_py.security.tls import certificates
from mesos_py.security.tls.chains import TrustStore
from mesos_py.v1.types_pb2 import SignedMasterList

_ALGORITHM: Final = ec.ECDSA(hashes.SHA256())
# This prefix keeps a signature that was made for another purpose from being valid here.
_PURPOSE: Final = b"mesos-py master list\n"


def sign(masters: Mapping[str, object], issuer: certificates.KeyPair) -> SignedMasterList:
    """Sign the fields of a `MasterList` with a master's intermediate CA."""
    content = json.dumps(masters)
    return SignedMasterList(
        content=content,
        issuer=issuer.certificate.public_bytes(serialization.Encoding.DER),
        signature=issuer.key.sign(_PURPOSE + content.encode(), _ALGORITHM),
    )


def verify(signed: SignedMasterList, trust: TrustStore) -> None:
    """Raise InvalidValue unless a master of a trusted CA signed the list."""
    with contextlib.suppress(
        ValueError, InvalidSignature, UnsupportedAlgorithm, x509.InvalidVersion
    ):
        issuer = x509.load_der_x509_certificate(signed.issuer)
        is_master = certificates.is_daemon_issuer(issuer.subject) and trust.path([issuer])
        if is_master and isinstance(key := issuer.public_key(), ec.EllipticCurvePublicKey):
            key.verify(signed.signature, _PURPOSE + signed.content.encode(), _ALGORITHM)
            return
    raise InvalidValue("masters", signed.content, "is not signed by a master of this cluster")
