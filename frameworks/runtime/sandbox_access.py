"""The credentials with which the tasks of one job read each other's sandboxes."""

from __future__ import annotations

import functools
import ssl
from collections.abc import MutableMapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from mesos_py.errors import InvalidValue
from mesos_py.security import tokens
from mesos_py.security.tls.contexts import new_context

if TYPE_CHECKING:
    from mesos_py.security.identity import Identity

TOKEN_VARIABLE: Final = "MESOS_PY_SHUFFLE_TOKEN"
CA_VARIABLE: Final = "MESOS_PY_SHUFFLE_CA"
# The kernel limits a variable to 128 KiB.
_MAX_CA_BYTES: Final = 100_000


@dataclass(frozen=True, slots=True)
class SandboxAccess:
    """A job's credentials for agents' /files URLs. The default is for an unsecured cluster.

    Attributes:
        token: The bearer token, or "".
        ca: The PEM authorities that verify agents, or "" for the system's.
    """

    token: str = field(default="", repr=False)
    ca: str = field(default="", repr=False)

    @classmethod
    def take(cls, environment: MutableMapping[str, str]) -> SandboxAccess:
        """Read the credentials and remove them, so that user programs do not inherit them."""
        return cls(environment.pop(TOKEN_VARIABLE, ""), environment.pop(CA_VARIABLE, ""))

    def share(self, sandbox: Path) -> None:
        """Let the bearers of the token read `sandbox` from its agent. Raises OSError."""
        if self.token:
            (sandbox / tokens.SANDBOX_READERS).write_text(f"{tokens.digest_of(self.token).hex()}\n")

    def headers(self) -> dict[str, str]:
        return {"Authorization": f"Bearer {self.token}"} if self.token else {}

    def ssl_context(self) -> ssl.SSLContext:
        """Return a context that verifies an agent's certificate and host name."""
        return _context(self.ca)


def authorities_of(identity: Identity) -> str:
    """Return the value of CA_VARIABLE for a client's cluster. Raises InvalidValue."""
    tls = identity.tls()
    if tls is None or tls.ca is None:
        return ""
    from mesos_py.security.tls import certificates

    # The file may also hold comments or a private key.
    found = certificates.parse_certificates("ca-file", str(tls.files.ca), tls.ca)
    pem = b"".join(map(certificates.pem_of, found))
    if len(pem) > _MAX_CA_BYTES:
        reason = f"exceeds {_MAX_CA_BYTES} bytes; keep only the cluster's authorities in it"
        raise InvalidValue("ca-file", str(tls.files.ca), reason)
    return pem.decode()


@functools.cache
def _context(ca: str) -> ssl.SSLContext:
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    if ca:
        context.load_verify_locations(cadata=ca)
    else:
        context.load_default_certs()
    return context
