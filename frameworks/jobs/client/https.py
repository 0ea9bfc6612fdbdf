"""Access to the jobs API over HTTPS, for tasks that lack the client certificate for gRPC."""

from __future__ import annotations

import json
import time
from typing import Final
from urllib.parse import quote, urlencode, urlsplit

from mesos_py.base.address import Address, parse_address
from mesos_py.election.search import ListSearch
from mesos_py.errors import MasterUnreachable, Unauthenticated
from mesos_py.model.job_credentials import PROBE_PATH
from mesos_py.model.job_requests import make_request
from mesos_py.security.identity import Identity
from mesos_py.v1.jobs_pb2 import Request, Response

# The prefix of a list of the masters' HTTP addresses: https://HOST:PORT,HOST:PORT
SCHEME: Final = "https://"
_MIN_TIMEOUT_S: Final = 0.001


class HttpsMasters:
    """An HTTPS client for a list of masters.

    Deadlines are monotonic times. Calls raise MasterUnreachable.
    """

    def __init__(self, addresses: str, identity: Identity) -> None:
        self._addresses = [parse_address(each) for each in addresses.split(",")]
        self._identity = identity
        self._leader = self._addresses[0]

    def find_leader(self, deadline_s: float) -> None:
        """Find the leading master by trying each address and following redirects."""
        search, failures = ListSearch(self._addresses, self._leader), []
        while (address := search.next()) is not None:
            # An unresponsive address must leave time to try the others.
            share_s = (deadline_s - time.monotonic()) / (search.others + 1)
            try:
                response = self._exchange(address, make_request("GET", PROBE_PATH), share_s)
            except MasterUnreachable as error:
                failures.append(error.message)
                continue
            if response.status not in (307, 503):
                self._leader = address
                return
            failures.append(f"{address} is not the leader")
            if location := response.headers["Location"]:
                search.redirected(parse_address(urlsplit(location).netloc))
        raise MasterUnreachable("; ".join(dict.fromkeys(failures)))

    def call(self, request: Request, deadline_s: float) -> Response:
        """Send a request to the master that `find_leader` has found."""
        response = self._exchange(self._leader, request, deadline_s - time.monotonic())
        if response.status in (307, 503) or not response.body.startswith((b"{", b"[")):
            text = response.body[:1000].decode(errors="replace")
            raise MasterUnreachable(f"{self._leader}: status {response.status}: {text}")
        if response.status == 401:
            raise Unauthenticated(json.loads(response.body)["message"])
        return response

    def _exchange(self, address: Address, request: Request, timeout_s: float) -> Response:
        # Import lazily, because most commands use gRPC and this import slows their start.
        from mesos_py.http import blocking

        target = f"{quote(request.path, safe='/:')}?{urlencode(dict(request.query))}"
        headers = {"Content-Type": "application/json", **self._identity.headers()}
        # The token must never travel without TLS.
        context = self._identity.with_tls().ssl_context()
        connection = blocking.connection_to(address, max(timeout_s, _MIN_TIMEOUT_S), context)
        try:
            reply = blocking.request(connection, request.method, target, request.body, headers)
        except blocking.FAILURES as error:
            raise MasterUnreachable(f"{address}: {blocking.describe(error)}") from None
        location = {"Location": reply.headers.get("Location", "")}
        return Response(status=reply.status, body=reply.body, headers=location)
