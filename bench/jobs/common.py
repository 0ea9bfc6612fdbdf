"""Helpers that the parts of the jobs benchmark share."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Any, Final

from bench.processes import LOOPBACK, BenchFailed
from frameworks.jobs.client import JobClient
from mesos_py.operator import OperatorClient
from mesos_py.v1.operator_pb2 import Call
from mesos_py.v1.types_pb2 import MasterInfo

TIMEOUT_S: Final = 600.0
# The default of --zk-session-timeout.
SESSION_S: Final = 10.0


def wait(what: str, done: Callable[[], object], poll_s: float = 0.05) -> None:
    """Poll until a condition holds. Raises BenchFailed after TIMEOUT_S."""
    deadline_s = time.monotonic() + TIMEOUT_S
    while not done():
        if time.monotonic() > deadline_s:
            raise BenchFailed(f"timed out waiting for {what}")
        time.sleep(poll_s)


def apply(client: JobClient, **job: object) -> None:
    client.request("POST", "/jobs", body={"job": job})


def status(client: JobClient, name: str) -> Any:
    return client.request("GET", f"/jobs/{name}", {"limit": "0"})


def master_info(url: str) -> MasterInfo:
    """Describe the leading master."""
    with OperatorClient(url) as operator:
        return operator.execute(Call(type=Call.GET_MASTER)).get_master.master_info


def leader_of(url: str) -> str:
    """Return the address of the leading master."""
    return f"{LOOPBACK}:{master_info(url).grpc_port}"
