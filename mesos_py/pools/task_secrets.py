"""Pass per-job secrets to tasks."""

from __future__ import annotations

from collections.abc import Mapping

from mesos_py.security.identity import Identity
from mesos_py.v1 import types_pb2 as pb


def is_secure(identity: Identity) -> bool:
    """Return whether the cluster that `identity` is for uses TLS or logins."""
    return identity.uses_tls or bool(identity.headers())


def add_secrets(command: pb.CommandInfo, secrets: Mapping[str, str]) -> None:
    """Add environment variables whose values appear in no listing."""
    for name, value in secrets.items():
        variable = command.environment.variables.add(name=name, type=pb.Environment.Variable.SECRET)
        variable.secret.type = pb.Secret.VALUE
        variable.secret.value.data = value.encode()
