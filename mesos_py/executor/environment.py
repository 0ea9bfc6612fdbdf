"""The environment variables that an agent passes to an executor."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from mesos_py.base.address import parse_address
from mesos_py.base.ids import check_id
from mesos_py.config.types import boolean, parse_duration
from mesos_py.errors import InvalidValue

# A mesos-py extension: the agent's gRPC endpoint. MESOS_AGENT_ENDPOINT names the HTTP API.
ENDPOINT: Final = "MESOS_PY_EXECUTOR_ENDPOINT"
_MESOS_ENDPOINT: Final = "MESOS_AGENT_ENDPOINT"
TOKEN: Final = "MESOS_EXECUTOR_AUTHENTICATION_TOKEN"
SSL_ENABLED: Final = "LIBPROCESS_SSL_ENABLED"
CA_FILE: Final = "LIBPROCESS_SSL_CA_FILE"
HTTP: Final = "http://"
HTTPS: Final = "https://"
# Mesos: DEFAULT_EXECUTOR_SHUTDOWN_GRACE_PERIOD, RECOVERY_TIMEOUT, and the back-off of
# the executor library.
SHUTDOWN_GRACE_S: Final = 5.0
RECOVERY_TIMEOUT_S: Final = 15 * 60.0
BACKOFF_MAX_S: Final = 2.0


@dataclass(frozen=True)
class ExecutorEnvironment:
    """The settings that an agent passes to an executor in environment variables.

    Attributes:
        agent_endpoint: `unix:/path` or `host:port` for gRPC to a mesos-py agent, or
            `http(s)://host:port` for the HTTP API, which Apache Mesos agents also serve.
        framework_id: Id of the executor's framework.
        executor_id: Id of this executor.
        checkpoint: Whether the executor survives an agent restart.
        recovery_timeout_s: How long a checkpointing executor tries to reconnect.
        backoff_max_s: Maximum random delay between connection attempts.
        shutdown_grace_s: Time allowed for shutting down.
        sandbox: Path of the sandbox directory.
        token: The token that authenticates this executor.
        ca_file: PEM authorities that verify an `https://` endpoint; empty for the system's.
    """

    agent_endpoint: str
    framework_id: str
    executor_id: str
    checkpoint: bool = False
    recovery_timeout_s: float = RECOVERY_TIMEOUT_S
    backoff_max_s: float = BACKOFF_MAX_S
    shutdown_grace_s: float = SHUTDOWN_GRACE_S
    sandbox: str = ""
    token: str = field(default="", repr=False)
    ca_file: str = ""

    @classmethod
    def read(cls, environ: Mapping[str, str]) -> ExecutorEnvironment:
        """Read the settings. Raises InvalidValue if a variable is missing or malformed."""
        return cls(
            agent_endpoint=_endpoint(environ),
            framework_id=_id(environ, "MESOS_FRAMEWORK_ID"),
            executor_id=_id(environ, "MESOS_EXECUTOR_ID"),
            # The agent sets "0" when checkpointing is off.
            checkpoint=environ.get("MESOS_CHECKPOINT", "0") not in ("", "0"),
            recovery_timeout_s=_seconds(environ, "MESOS_RECOVERY_TIMEOUT", RECOVERY_TIMEOUT_S),
            backoff_max_s=_seconds(environ, "MESOS_SUBSCRIPTION_BACKOFF_MAX", BACKOFF_MAX_S),
            shutdown_grace_s=_seconds(
                environ, "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD", SHUTDOWN_GRACE_S
            ),
            sandbox=environ.get("MESOS_SANDBOX", ""),
            token=environ.get(TOKEN, ""),
            ca_file=environ.get(CA_FILE, ""),
        )


def _endpoint(environ: Mapping[str, str]) -> str:
    """Return the agent's gRPC endpoint if it has one, otherwise its HTTP endpoint."""
    native_endpoint, mesos_endpoint = environ.get(ENDPOINT, ""), environ.get(_MESOS_ENDPOINT, "")
    if not native_endpoint and not mesos_endpoint:
        reason = f"is not set, nor is {_MESOS_ENDPOINT}; executors must be started by an agent"
        raise InvalidValue(ENDPOINT, "", reason)
    for scheme in (HTTP, HTTPS):
        if native_endpoint.startswith(scheme):
            return _url(scheme, ENDPOINT, native_endpoint.removeprefix(scheme))
    if native_endpoint or mesos_endpoint.startswith("unix:"):
        return native_endpoint or mesos_endpoint
    try:
        uses_tls = boolean.parse(environ.get(SSL_ENABLED) or "false")
    except ValueError as error:
        raise InvalidValue(SSL_ENABLED, environ[SSL_ENABLED], str(error)) from None
    return _url(HTTPS if uses_tls else HTTP, _MESOS_ENDPOINT, mesos_endpoint)


def _url(scheme: str, name: str, text: str) -> str:
    return f"{scheme}{parse_address(text.removesuffix('/'), name)}"


def _required(environ: Mapping[str, str], name: str) -> str:
    value = environ.get(name, "")
    if not value:
        raise InvalidValue(name, value, "is not set; executors must be started by an agent")
    return value


def _id(environ: Mapping[str, str], name: str) -> str:
    return check_id(name, _required(environ, name))


def _seconds(environ: Mapping[str, str], name: str, default: float) -> float:
    value = environ.get(name, "")
    if not value:
        return default
    try:
        return parse_duration(value)
    except ValueError as error:
        raise InvalidValue(name, value, str(error)) from None


__all__ = ["ENDPOINT", "HTTP", "ExecutorEnvironment"]
