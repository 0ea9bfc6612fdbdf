"""A blocking connection to the jobs API (docs/reference/jobs-api.md)."""

from __future__ import annotations

import random
import time
import uuid
from collections.abc import Mapping
from typing import Any, Self

from mesos_py.election.base import ELECTION_TIMEOUT_S, Backoff
from mesos_py.errors import Unavailable, UnsupportedProtocol
from mesos_py.model.job_credentials import PROBE_PATH, job_token_in
from mesos_py.model.job_requests import AFTER, LONG_POLL_S, content_of, make_request
from mesos_py.operator import OperatorClient
from mesos_py.security.identity import Identity
from mesos_py.v1 import operator_pb2 as op


class Connection:
    """A client that follows the leading master. Not thread-safe; use it as a context manager.

    Args:
        master: The master's location, with the defaults of `OperatorClient`.
        identity: TLS settings and credentials. Defaults to `Identity.from_environment()`.
        timeout_s: Timeout for finding the leader, and for each reply beyond a long poll's wait.
        election_timeout_s: How long to repeat a request during a failover or a scheduler restart.
    """

    def __init__(
        self,
        master: str | None = None,
        identity: Identity | None = None,
        *,
        timeout_s: float = 10.0,
        election_timeout_s: float = ELECTION_TIMEOUT_S,
    ) -> None:
        self._operator = OperatorClient(
            master, timeout_s=timeout_s, election_timeout_s=election_timeout_s, identity=identity
        )
        self.identity = self._operator.identity
        self._retry_s = election_timeout_s
        self._has_connected = False
        self._has_job_token = bool(job_token_in(self.identity.headers().get("Authorization")))
        if self._has_job_token:
            # The operator client awaits an election with a call that a job token does not allow.
            self._has_connected, self._operator.election_timeout_s = True, 0.0

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close all connections. Idempotent."""
        self._operator.close()

    def request(
        self, method: str, path: str, query: Mapping[str, str] | None = None, body: object = None
    ) -> Any:
        """Return the decoded reply for a path below /jobs/v1, or raise its MesosPyError."""
        if method == "POST" and (body is None or isinstance(body, Mapping)):
            # The ID makes it safe to repeat a change whose reply was lost.
            body = {"request_id": uuid.uuid4().hex, **(body or {})}
        request = make_request(method, path, query, body)
        if not self._has_connected:
            # Outside the retries, so that a wrong address fails at once.
            self._find_leader()
            self._has_connected, self._operator.election_timeout_s = True, 0.0
        wait_s = LONG_POLL_S if AFTER in request.query else 0.0
        backoff, deadline_s = Backoff(0.1, 2.0, random.random), None
        while True:
            try:
                if deadline_s is not None:
                    self._find_leader()
                return content_of(self._operator.call_jobs(request, wait_s))
            except UnsupportedProtocol:
                raise UnsupportedProtocol("this master is too old for jobs; upgrade it") from None
            except Unavailable:
                deadline_s = deadline_s or time.monotonic() + self._retry_s
                if time.monotonic() >= deadline_s:
                    raise
            time.sleep(backoff.next())

    def explain(self, framework_id: str) -> list[str]:
        """Return the master's findings about one of a job's `framework_ids`, most important first.

        Raises MesosPyError, without repeating the call during a failover.
        """
        return [text for each in self._operator.explain(framework_id) for text in each.findings]

    def _find_leader(self) -> None:
        """Make a quick call that only a leader answers, to skip unresponsive masters early."""
        if self._has_job_token:
            self._operator.call_jobs(make_request("GET", PROBE_PATH))
        else:
            self._operator.execute(op.Call(type=op.Call.GET_WEIGHTS))
