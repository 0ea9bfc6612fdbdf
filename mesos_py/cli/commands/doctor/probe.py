"""Read a daemon's clock, certificate and metrics from its HTTP port."""

from __future__ import annotations

import contextlib
import email.utils
import http.client
import socket
import ssl
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from typing import Final

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample

from mesos_py.base.address import Address, MasterAddress, parse_address
from mesos_py.base.dialing import dial
from mesos_py.cli.commands.doctor.facts import Candidate, Offset, Probe, Unknown
from mesos_py.cli.commands.doctor.verdicts import AS_ADMINISTRATOR
from mesos_py.election.zookeeper.members import Member, State
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.http import blocking
from mesos_py.security.expiry import Expiry, is_expiry_error, server_expiry
from mesos_py.security.identity import Identity
from mesos_py.security.own_account import dial_without_tls
from mesos_py.security.tls.contexts import new_context
from mesos_py.streams.relay import DIRECT_S, relay_mode

NO_ANSWER: Final = Unknown("it does not answer")
DENIED: Final = Unknown("this identity may not read metrics", AS_ADMINISTRATOR)
_EXPIRED: Final = Unknown("its certificate has expired")
_LABELLED: Final = ("mesos_py_master_zookeeper_", "mesos_py_master_election_candidate")
_MAX_BYTES: Final = 64 << 20
_FAILURES: Final = (*blocking.FAILURES, ValueError, InvalidValue)


class Prober:
    """An HTTP client that threads can share."""

    def __init__(self, identity: Identity, timeout_s: float) -> None:
        self._tls = identity.tls()
        self._context = identity.ssl_context()
        self._headers = identity.headers()
        self._timeout_s = timeout_s
        self._relay_mode = relay_mode()
        self.may_read_metrics = True

    def probe(
        self, kind: str, address: Address, relay: Callable[[], socket.socket] | None = None
    ) -> Probe:
        """Query the HTTP port of a "master" or an "agent", to which `relay` is a second route."""
        try:
            connection = blocking.connection_to(address, self._timeout_s, self._context)
            with contextlib.closing(connection):
                connection.sock, is_relayed = self._connect(address, relay)
                connection.sock.settimeout(self._timeout_s)
                connection.sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self._context is not None:
                    connection.sock = self._context.wrap_socket(
                        connection.sock, server_hostname=address.host
                    )
                expires_s, authority = None, ""
                if self._tls is not None and isinstance(connection.sock, ssl.SSLSocket):
                    expires_s, authority = server_expiry(self._tls, connection.sock)
                found = Probe(
                    _clock(connection), expires_s, {}, authority=authority, is_relayed=is_relayed
                )
                return _with_metrics(found, self._metrics(connection, kind))
        except _FAILURES as error:
            if is_expiry_error(error):
                return self._expired(address)
            return Probe.missing(NO_ANSWER, f"HTTP port {address.port}: {blocking.describe(error)}")

    def _connect(
        self, address: Address, relay: Callable[[], socket.socket] | None
    ) -> tuple[socket.socket, bool]:
        """Return a connection, and whether it goes through the relay. Raises OSError."""
        connect = dial_without_tls if self._context is None else dial
        if relay is not None and self._relay_mode != "never":
            if self._relay_mode != "always":
                with contextlib.suppress(OSError):
                    return connect(address.host, address.port, DIRECT_S), False
            try:
                return relay(), True
            except MesosPyError as error:
                if self._relay_mode == "always":
                    raise OSError(error.message) from None
        return connect(address.host, address.port, self._timeout_s), False

    def diagnose(self, address: Address) -> Probe:
        """Check whether a gRPC port fails because of an expired certificate.

        grpcio's errors do not always give that cause.
        """
        try:
            if self._context is not None:
                self._handshake(address, self._context)
        except _FAILURES as error:
            if is_expiry_error(error):
                return self._expired(address)
        return Probe.missing(NO_ANSWER)

    def _expired(self, address: Address) -> Probe:
        """Find out whether the daemon's certificate or a CA has expired."""
        # Disable verification, because a failed handshake does not reveal the certificate chain.
        # This is safe because no credentials and no request are sent.
        context = new_context(ssl.PROTOCOL_TLS_CLIENT)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_NONE
        expiry = Expiry(0)
        with contextlib.suppress(*_FAILURES):
            if (served := self._handshake(address, context)).expires_s <= time.time():
                expiry = served
        return Probe(_EXPIRED, expiry.expires_s, _EXPIRED, authority=expiry.authority, expired=True)

    def _handshake(self, address: Address, context: ssl.SSLContext) -> Expiry:
        assert self._tls is not None
        with (
            dial(address.host, address.port, self._timeout_s) as plain,
            context.wrap_socket(plain, server_hostname=address.host) as connection,
        ):
            return server_expiry(self._tls, connection)

    def _metrics(self, connection: blocking.Connection, kind: str) -> list[Sample] | Unknown:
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
            # Filter before parsing, which is slow. Most lines describe containers or frameworks.
            wanted = (
                line for line in lines if line.startswith(_LABELLED if "{" in line else prefix)
            )
            return [
                sample._replace(name=sample.name.removeprefix(prefix))
                for family in text_string_to_metric_families("\n".join(wanted))
                for sample in family.samples
            ]
        except _FAILURES as error:
            return Unknown(f"/metrics: {blocking.describe(error)}", "See the daemon's log.")


def _with_metrics(probe: Probe, samples: Sequence[Sample] | Unknown) -> Probe:
    if isinstance(samples, Unknown):
        return replace(probe, metrics=samples)
    return replace(
        probe,
        metrics={each.name: each.value for each in samples if not each.labels},
        members=list(_members(samples)),
        candidates=[_candidate(each) for each in samples if each.name == "election_candidate"],
    )


def _members(samples: Sequence[Sample]) -> Iterator[Member]:
    expiries = {
        each.labels["server"]: each.value
        for each in samples
        if each.name == "zookeeper_server_certificate_expiry_seconds"
    }
    for labels in (each.labels for each in samples if each.name == "zookeeper_server_info"):
        # A newer master may report a state that this release does not know.
        state = State.__members__.get(labels["state"].upper(), State.UNKNOWN)
        yield Member(labels["server"], state, labels["version"], expiries.get(labels["server"]))


def _candidate(sample: Sample) -> Candidate:
    address = MasterAddress(*parse_address(sample.labels["master"], "master"))
    address.http = Address(address.host, int(sample.labels["http_port"]))
    return Candidate(address, bool(sample.value), sample.labels["own"] == "true")


def _clock(connection: blocking.Connection) -> Offset | Unknown:
    """Measure a daemon's clock offset from the HTTP Date header.

    Every release sends the header, and reading it needs no permission.
    """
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
    # The Date header is rounded down to a whole second, so assume the middle of that second.
    remote_s = email.utils.mktime_tz(date) + 0.5
    return Offset(remote_s - (sent_s + received_s) / 2, 0.5 + abs(received_s - sent_s) / 2)
