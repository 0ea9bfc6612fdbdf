"""Access to the jobs API over HTTPS, for tasks that lack the client certificate for gRPC."""

from __future__ import annotations

import json
import time
from typing import Final
from urllib.parse import quote, urlencode, urlsplit

from mesos_py.base.address import Address, parse_address
from mesos_py.election.search import ListSearch
from mesos_py.errors import MasterUnreachable, Unauthenticated
from mesos_py.http import blocking
from mesos_py.model.job_calls import Call, Reply, make_call
from mesos_py.model.job_credentials import PROBE_PATH
from mesos_py.security.identity import Identity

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
                response = self._exchange(address, make_call("GET", PROBE_PATH), share_s)
            except MasterUnreachable as error:
                failures.append(error.message)
                continue
            if response.status not in (307, 503):
                self._leader = address
                return
            failures.append(f"{address} is not the leader")
            if location := response.headers.get("Location"):
                search.redirected(parse_address(urlsplit(location).netloc))
        raise MasterUnreachable("; ".join(dict.fromkeys(failures)))

    def call(self, request: Call, deadline_s: float) -> Reply:
        """Send a request to the master that `find_leader` has found."""
        response = self._exchange(self._leader, request, deadline_s - time.monotonic())
        if response.status in (307, 503) or not response.body.startswith((b"{", b"[")):
            text = response.body[:1000].decode(errors="replace")
            raise MasterUnreachable(f"{self._leader}: status {response.status}: {text}")
        if response.status == 401:
            raise Unauthenticated(json.loads(response.body)["message"])
        return Reply(response.status, response.body)

    def _exchange(self, address: Address, request: Call, timeout_s: float) -> blocking.Reply:
        target = f"{quote(request.path, safe='/:')}?{urlencode(dict(request.query))}"
        headers = {"Content-Type": "application/json", **self._identity.headers()}
        # The token must never travel without TLS.
        context = self._identity.with_tls().ssl_context()
        connection = blocking.connection_to(address, max(timeout_s, _MIN_TIMEOUT_S), context)
        try:
            return blocking.request(connection, request.method, target, request.body, headers)
        except blocking.FAILURES as error:
            raise MasterUnreachable(f"{address}: {blocking.describe(error)}") from None
