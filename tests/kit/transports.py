"""The transport that test schedulers and executors use: gRPC or HTTP.

`pytest --transport http` switches every framework, and every executor started with `of_executors`,
to the HTTP API. Agents and operators always use gRPC.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from mesos_py.executor.environment import ENDPOINT

TRANSPORTS: Final = ("grpc", "http")
# Without a gRPC endpoint, an executor uses the HTTP API.
OVER_HTTP: Final = {ENDPOINT: ""}
_chosen: list[str] = [TRANSPORTS[0]]
# gRPC address -> HTTP address of the same master.
_http: dict[str, str] = {}


def choose(transport: str) -> None:
    _chosen[:] = [transport]


def is_http() -> bool:
    return _chosen == ["http"]


def serves(address: str, http: str) -> None:
    """Record the HTTP address of the master at `address`."""
    _http[address] = http


def http_of(address: str) -> str | None:
    """Return the master's HTTP address, or None if it is unknown or the run uses gRPC."""
    return _http.get(address) if is_http() else None


def seen_by_frameworks(master: str) -> str:
    """Translate a master address for the selected transport."""
    if not is_http() or master.startswith("http"):
        return master
    if master.startswith("zk://"):
        return f"http+{master}"
    return "http://" + ",".join(_http[part] for part in master.split(","))


def of_executors() -> Mapping[str, str] | None:
    """Return the environment variables that select an executor's transport."""
    return OVER_HTTP if is_http() else None
