"""A blocking connection to the jobs API (docs/reference/jobs-api.md)."""

from __future__ import annotations

import contextlib
import math
import os
import random
import time
from collections.abc import Callable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, Self, TypeVar

from mesos_py.base.backoff import ELECTION_TIMEOUT_S, Backoff
from mesos_py.errors import InvalidValue, Unauthenticated, Unavailable
from mesos_py.json_client import PROBE, JsonClient
from mesos_py.model.job_calls import AFTER, LONG_POLL_S, Call, Reply, content_of, make_call
from mesos_py.model.job_credentials import PROBE_PATH, job_token_in
from mesos_py.security.defaults import default_master
from mesos_py.security.identity import Identity

if TYPE_CHECKING:
    from frameworks.jobs.client import https
    from mesos_py.operator import OperatorClient

T = TypeVar("T")


class Connection:
    """The part of `JobClient` that follows the leading master and retries requests."""

    def __init__(
        self,
        master: str | None = None,
        identity: Identity | None = None,
        *,
        timeout_s: float = 10.0,
        election_timeout_s: float = ELECTION_TIMEOUT_S,
        deadline_s: float | None = None,
    ) -> None:
        if deadline_s is not None and not deadline_s > 0:
            raise InvalidValue("deadline_s", deadline_s, "must be positive")
        self._calls = JsonClient(
            master, timeout_s=timeout_s, election_timeout_s=election_timeout_s, identity=identity
        )
        self.identity = self._calls.identity
        self._retry_s = election_timeout_s
        self._has_connected = self._knows_leader = False
        self._master = default_master(self.identity.defaults) if master is None else master
        self._call_limit_s = math.inf if deadline_s is None else deadline_s
        self._deadline = math.inf
        self._files = contextlib.ExitStack()
        self._https: https.HttpsMasters | None = None
        self.own_number: int | None = None

    @classmethod
    def for_own_submission(
        cls,
        environ: Mapping[str, str] | None = None,
        *,
        timeout_s: float = 10.0,
        election_timeout_s: float = ELECTION_TIMEOUT_S,
        deadline_s: float | None = None,
    ) -> Self:
        """Connect from a task that was submitted with `credential=True`. Raises InvalidValue.

        The client can query and control only the submission `own_number`.
        """
        from frameworks.jobs.client import https, task_access

        with contextlib.ExitStack() as files:
            number, master, identity = task_access.read(
                os.environ if environ is None else environ, files
            )
            addresses = master.removeprefix(task_access.HTTPS)
            client = cls(
                addresses,
                identity,
                timeout_s=timeout_s,
                election_timeout_s=election_timeout_s,
                deadline_s=deadline_s,
            )
            if master.startswith(task_access.HTTPS):
                client._https = https.HttpsMasters(addresses, identity)
            client._files = files.pop_all()
        client.own_number = number
        # The submitter reached the master, so the address is probably right. Treat a refused
        # connection as an outage and retry.
        client._mark_connected()
        return client

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    @property
    def has_connected(self) -> bool:
        """Whether a master has ever answered. If not, no request can have had an effect."""
        return self._has_connected

    def close(self) -> None:
        """Close all connections. Idempotent."""
        self._calls.close()
        self._files.close()

    def request(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
    ) -> Any:
        """Return the decoded reply for a path below /jobs/v1, or raise its MesosPyError."""
        if method == "POST" and (body is None or isinstance(body, Mapping)):
            # The request ID makes the POST idempotent, so it can be retried after a lost reply.
            body = {"request_id": os.urandom(16).hex(), **(body or {})}
        request = make_call(method, path, query, body)
        wait_s = LONG_POLL_S if AFTER in request.query else 0.0
        while True:
            certificates = self.identity.tls()
            try:
                return self._repeat(lambda: content_of(self._exchange(request, wait_s)), wait_s)
            except Unauthenticated:
                # A rotation can replace and revoke the certificate during a long poll.
                if self.identity.tls() == certificates:
                    raise

    def explain(self, framework_id: str) -> list[str]:
        """Return the master's scheduling diagnostics for a framework, most important first.

        `framework_id` is one of a job's `framework_ids`. Raises MesosPyError, and does not retry
        during a failover.
        """
        from mesos_py.model.findings import with_decisions

        call = {"type": "EXPLAIN", "explain": {"framework_id": {"value": framework_id}}}
        with self._within(self._call_limit_s):
            reply = self._calls.execute(call)
        found: list[str] = []
        for each in reply.get("explain", {}).get("frameworks", ()):
            needs = {e.get("finding", 0): e.get("need", "") for e in each.get("decisions", ())}
            found += with_decisions(each.get("findings", ()), needs)
        return found

    def _query(self, kind: str, key: str, **arguments: object) -> list[dict[str, Any]]:
        """Make an operator call, and return the list `key` of its response."""
        reply = self._repeat(lambda: self._calls.execute({"type": kind, **arguments}))
        return list(reply.get(kind.lower(), {}).get(key, ()))

    @property
    def _operator(self) -> OperatorClient:
        """The gRPC client. Get it again for each call, so that the current deadline applies."""
        return self._calls.grpc()

    @contextlib.contextmanager
    def _within(self, limit_s: float) -> Iterator[None]:
        """Make the requests in a block fail with Unavailable once `limit_s` has passed."""
        outer = self._deadline
        self._calls.deadline = self._deadline = min(outer, time.monotonic() + limit_s)
        try:
            yield
        finally:
            self._calls.deadline = self._deadline = outer

    def _repeat(self, call: Callable[[], T], wait_s: float = 0.0) -> T:
        """Retry an idempotent call until a leader answers or the deadline passes."""
        end = time.monotonic() + self._call_limit_s + wait_s
        if not self._has_connected:
            # Make the first connection without retries, so that a wrong address fails at once.
            with self._within(self._call_limit_s):
                self._find_leader()
            self._mark_connected()
        backoff, until = Backoff(0.1, 2.0, random.random), math.inf
        with self._within(end - time.monotonic()):
            while True:
                try:
                    if not self._knows_leader:
                        self._find_leader()
                    return call()
                except Unavailable:
                    self._knows_leader, now, pause_s = False, time.monotonic(), backoff.next()
                    until = min(until, now + self._retry_s)
                    if now >= until or now + pause_s >= self._deadline:
                        raise
                time.sleep(pause_s)

    def _exchange(self, request: Call, wait_s: float) -> Reply:
        if self._https is None:
            return self._calls.call_jobs(request, wait_s)
        return self._https.call(request, self._reply_deadline(wait_s))

    def _reply_deadline(self, wait_s: float = 0.0) -> float:
        return min(self._deadline, time.monotonic() + self._calls.timeout_s + wait_s)

    def _mark_connected(self) -> None:
        self._has_connected, self._calls.election_timeout_s = True, 0.0

    def _find_leader(self) -> None:
        """Make a quick call that only a leader answers, to skip unresponsive masters early."""
        if self._https is not None:
            self._https.find_leader(self._reply_deadline())
        elif job_token_in(self.identity.headers().get("Authorization")) is None:
            self._calls.execute(PROBE)
        else:
            # A job's token is not valid for the operator API, so probe the jobs API instead.
            self._calls.call_jobs(make_call("GET", PROBE_PATH), is_probe=True)
        self._knows_leader = True
