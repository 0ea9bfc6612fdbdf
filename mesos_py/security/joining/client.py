"""Ask the masters for a certificate, as an agent."""

from __future__ import annotations

import contextlib
import errno
import json
import ssl
from collections.abc import Callable, Sequence
from typing import Any, Final, NamedTuple

from cryptography import x509

from mesos_py.base.address import Address
from mesos_py.errors import MasterUnreachable, Refused, Unavailable, shortened
from mesos_py.http import blocking
from mesos_py.security.directory.ca import now
from mesos_py.security.joining import members, requests
from mesos_py.security.tls import certificates
from mesos_py.security.tls.chains import TrustStore
from mesos_py.security.tls.contexts import new_context

_TIMEOUT_S: Final = 10.0
_MAX_REPLY_BYTES: Final = 16 * 1024 * 1024


class Reply(NamedTuple):
    """A master's reply to an agent: a certificate chain and the settings needed for start-up."""

    chain: str
    ca: str
    masters: list[str]
    # The contents of the policy files, by the field names of `PolicyText`.
    policy: dict[str, str]
    is_renewal: bool


def renewal_request(key_pem: bytes, chain_pem: bytes, source: str) -> bytes:
    """Build the request that renews an agent's certificate. Raises InvalidValue or Refused."""
    key = certificates.parse_key(source, key_pem)
    chain = certificates.parse_certificates("certificate", source, chain_pem)
    principal = certificates.common_name(chain[0])
    for host in certificates.hosts_of(chain[0]):
        if members.principal_for(members.AGENT_PREFIX, host) == principal:
            return requests.sign(requests.Request(host, key.public_key(), chain), key)
    raise Refused(f"the certificate in {source} is not from `mesos-py setup agent`")


def request_certificate(masters: Sequence[Address], ca_pem: bytes, body: bytes) -> Reply:
    """Send a signed request to each master in turn, trusting only the authorities in `ca_pem`.

    Raises Refused if a master denies the request, and MasterUnreachable if none can answer.
    """
    context = new_context(ssl.PROTOCOL_TLS_CLIENT)
    trust = TrustStore(certificates.parse_certificates("ca", "the CA file", ca_pem))
    context.load_verify_locations(cadata=ca_pem.decode())

    def parse(content: dict[str, Any]) -> Reply:
        reply = Reply(*(content[name] for name in Reply._fields))
        _require_usable(reply, trust)
        return reply

    return post(masters, context, requests.PATH, body, parse)


def post[T](
    masters: Sequence[Address],
    context: ssl.SSLContext,
    path: str,
    body: bytes,
    parse: Callable[[dict[str, Any]], T],
) -> T:
    """Return the first master's answer that `parse` accepts. Raises like `request_certificate`."""
    failures = []
    for master in masters:
        try:
            reply = parse(_ask(master, context, path, body))
        except ssl.SSLCertVerificationError as error:
            hint = "check the clock, and that the master belongs to this cluster"
            failures.append(
                f"{master}: its certificate is rejected: {error.verify_message}; {hint}"
            )
        except (*blocking.FAILURES, ValueError, KeyError, Unavailable) as error:
            hint = f"; check that its firewall allows TCP port {master.port}" * _is_blocked(error)
            failures.append(f"{master}: {blocking.describe(error)}{hint}")
        else:
            return reply
    raise MasterUnreachable(f"no master issued a certificate ({'; '.join(failures)})")


def _is_blocked(error: Exception) -> bool:
    """Return whether an error is one that ufw or firewalld causes with its default settings."""
    return isinstance(error, TimeoutError) or getattr(error, "errno", 0) == errno.EHOSTUNREACH


def _ask(master: Address, context: ssl.SSLContext, path: str, body: bytes) -> Any:
    with contextlib.closing(blocking.connection_to(master, _TIMEOUT_S, context)) as connection:
        connection.connect()
        assert isinstance(connection.sock, ssl.SSLSocket)
        served = x509.load_der_x509_certificate(connection.sock.getpeercert(True) or b"")
        if certificates.common_name(served) != members.MASTER:
            raise Unavailable("the server does not have a master's certificate")
        reply = blocking.request(connection, "POST", path, body, max_bytes=_MAX_REPLY_BYTES)
    status, text = reply.status, reply.body.decode().strip()
    if status in (400, 401, 403, 409):
        raise Refused(f"the master {master.host} refused the request: {shortened(text)}")
    if status != 200:
        raise Unavailable(shortened(text) or f"HTTP status {status}")
    return json.loads(text)


def _require_usable(reply: Reply, trust: TrustStore) -> None:
    """Raise Unavailable if a new certificate is untrusted or outside its validity period.

    Otherwise a master with a wrong clock or CA could replace a certificate that still works.
    """
    chain = x509.load_pem_x509_certificates(reply.chain.encode())
    if trust.path(chain) is None:
        raise Unavailable("the new certificate is from a CA that this host does not trust")
    if (reason := certificates.why_not_current(chain[0], now())) is not None:
        raise Unavailable(reason)
