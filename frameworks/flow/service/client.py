"""A client for the queue's socket. It needs none of the packages of the `flow` extra."""

from __future__ import annotations

import contextlib
import json
import os
import socket
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

from mesos_py.errors import InvalidValue, MesosPyError, TooLarge, Unavailable
from mesos_py.http import blocking

SOCKET: Final = "queue.sock"
MAX_JOB_BYTES: Final = 64 * 1024**2
# Requests wait for the current round, which can take as long as --solver-timeout.
TIMEOUT_S: Final = 180.0


class JobRefused(InvalidValue):
    """The queue refused a job. `message` is the queue's, and names the field and the value."""

    def __init__(self, field: str, message: str) -> None:
        super().__init__(field, None, message)
        self.args, self.message = (message,), message


@contextlib.contextmanager
def socket_address(directory: Path) -> Iterator[str]:
    """Yield a path to the socket that stays within the limit of 107 bytes."""
    descriptor = os.open(directory, os.O_PATH | os.O_DIRECTORY)
    try:
        yield f"/proc/self/fd/{descriptor}/{SOCKET}"
    finally:
        os.close(descriptor)


class QueueClient:
    """Calls the queue in a state directory. Raises Unavailable if it cannot be reached."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory

    def submit(self, job: Mapping[str, Any]) -> dict[str, Any]:
        """Submit a job and return its ID and any warnings. Raises JobRefused."""
        # TOML dates become strings, which the queue then refuses or accepts by field.
        body = json.dumps(job, default=str, separators=(",", ":")).encode()
        if len(body) > MAX_JOB_BYTES:
            raise TooLarge(f"the job has {len(body)} bytes as JSON; the limit is {MAX_JOB_BYTES}")
        return self._request("POST", "/v1/jobs", body)

    def status(self) -> dict[str, Any]:
        """Return the state of the scheduler and of all jobs."""
        return self._request("GET", "/v1/status")

    def job(self, job_id: str, *, tasks: bool = False) -> dict[str, Any]:
        """Return the state of one job."""
        return self._request("GET", f"/v1/jobs/{_segment(job_id)}{'/tasks' if tasks else ''}")

    def kill(self, job_id: str) -> dict[str, Any]:
        """Start killing a job and return its state."""
        return self._request("DELETE", f"/v1/jobs/{_segment(job_id)}")

    def explain(self, task: str) -> dict[str, Any]:
        """Return why a task waits or was placed where it is."""
        return self._request("GET", f"/v1/explain/{_segment(task)}")

    def _request(self, method: str, path: str, body: bytes | None = None) -> dict[str, Any]:
        with contextlib.closing(blocking.connection_to("localhost", TIMEOUT_S)) as connection:
            connection.sock = socket.socket(socket.AF_UNIX)
            connection.sock.settimeout(TIMEOUT_S)
            try:
                with socket_address(self._directory) as address:
                    connection.sock.connect(address)
            except OSError as error:
                hint = "start `mesos-py flow serve`, or pass its --state-dir"
                why = f"({error.strerror or error}); {hint}"
                raise Unavailable(f"no queue is reachable in {self._directory} {why}") from None
            try:
                response = blocking.request(connection, method, path, body)
                answer: dict[str, Any] = json.loads(response.body)
            except (*blocking.FAILURES, ValueError) as error:
                why = blocking.describe(error)
                doubt = "" if method == "GET" else "; the request may have taken effect"
                raise Unavailable(f"the queue did not answer: {why}{doubt}") from None
        if response.status == 400:
            raise JobRefused(answer["field"], answer["message"])
        if response.status >= 400:
            raise MesosPyError(answer["message"])
        return answer


def _segment(name: str) -> str:
    if not name.strip("."):
        raise InvalidValue("ID", name, "is not a job or task")
    return quote(name, safe="", errors="replace")
