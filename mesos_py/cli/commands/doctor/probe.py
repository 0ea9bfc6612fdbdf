"""Read a daemon's clock, certificate and metrics from its HTTP port."""

from __future__ import annotations

import contextlib
import email.utils
import http.client
import ssl
import time
from typing import Final

from prometheus_client.parser import text_string_to_metric_families

from mesos_py.base.address import Address
from mesos_py.cli.commands.doctor.facts import Offset, Probe, Unknown, Values
from mesos_py.security.identity import Identity
from mesos_py.security.tls import tls_errors

NO_ANSWER: Final = Unknown("it does not answer")
DENIED: Final = Unknown(
    "this identity may not read metrics", "Use an identity issued with --metrics or --admin."
)
_MAX_BYTES: Final = 64 << 20
_FAILURES: Final = (OSError, ValueError, http.client.HTTPException)


class Prober:
    """An HTTP client that threads can share."""

    def __init__(self, identity: Identity, timeout_s: float) -> None:
        self._context = identity.ssl_context()
        self._headers = identity.headers()
        self._timeout_s = timeout_s
        self.may_read_metrics = True

    def probe(self, kind: str, address: Address) -> Probe:
        """Query a "master" or an "agent"."""
        try:
            with contextlib.closing(self._connection(address)) as connection:
                connection.connect()
                expires_s = None
                if isinstance(connection.sock, ssl.SSLSocket):
                    certificate = connection.sock.getpeercert() or {}
                    expires_s = ssl.cert_time_to_seconds(str(certificate.get("notAfter")))
                return Probe(_clock(connection), expires_s, self._metrics(connection, kind))
        except _FAILURES as error:
            return Probe.missing(NO_ANSWER, f"HTTP port {address.port}: {_describe(error)}")

    def _connection(self, address: Address) -> http.client.HTTPConnection:
        host, port, timeout_s = address.host, address.port, self._timeout_s
        if self._context is None:
            return http.client.HTTPConnection(host, port, timeout=timeout_s)
        return http.client.HTTPSConnection(host, port, timeout=timeout_s, context=self._context)

    def _metrics(self, connection: http.client.HTTPConnection, kind: str) -> Values:
        if not self.may_read_metrics:
            return DENIED
        prefix = f"mesos_py_{kind}_"
        try:
            connection.request("GET", "/metrics", headers=self._headers)
            with connection.getresponse() as response:
                if response.status in (401, 403):
                    return DENIED
                if response.status != 200:
                    return Unknown(f"/metrics: status {response.status}", "See the daemon's log.")
                lines = response.read(_MAX_BYTES).decode().split("\n")[:-1]
            # The parser is slow, and most lines describe containers or frameworks.
            wanted = (line for line in lines if line.startswith(prefix) and "{" not in line)
            return {
                sample.name.removeprefix(prefix): sample.value
                for family in text_string_to_metric_families("\n".join(wanted))
                for sample in family.samples
            }
        except _FAILURES as error:
            return Unknown(f"/metrics: {_describe(error)}", "See the daemon's log.")


def _clock(connection: http.client.HTTPConnection) -> Offset | Unknown:
    """Read the Date header, which needs no permission and which every release sends."""
    sent_s = time.time()
    connection.request("GET", "/version")
    with connection.getresponse() as response:
        received_s = time.time()
        response.read(_MAX_BYTES)
    if response.status != 200:
        raise http.client.HTTPException(f"/version: status {response.status}")
    date = email.utils.parsedate_tz(response.getheader("Date", ""))
    if date is None:
        return Unknown("its response has no Date header")
    # The header is rounded down to a second.
    remote_s = email.utils.mktime_tz(date) + 0.5
    return Offset(remote_s - (sent_s + received_s) / 2, 0.5 + abs(received_s - sent_s) / 2)


def _describe(error: Exception) -> str:
    return tls_errors.explain(str(error)) or getattr(error, "strerror", None) or str(error)
