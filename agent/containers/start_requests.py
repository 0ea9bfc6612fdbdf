"""The request with which the warden or a supervisor starts a process on the host."""

from __future__ import annotations

from agent.core.state.effects import ContainerSpec
from agent.isolation.base import Preparation
from agent.os_level.spawn import StartRequest
from agent.os_level.users import User


def start_request(
    spec: ContainerSpec, user: User, extra: Preparation, temporary: dict[str, str]
) -> StartRequest:
    """Build the request that runs a spec's command as a host process."""
    return StartRequest(
        id=spec.container_id,
        exe=spec.executable,
        argv=spec.argv,
        env=user.environment(
            {**temporary, **spec.environment, **extra.environment, **spec.command_environment}
        ),
        sandbox=list(spec.sandbox),
        owner=(user.uid, user.gid),
        user=user.with_groups(spec.device_edits.groups).switch if not spec.as_agent else None,
        enter=list(extra.enter),
        namespaces=list(extra.namespaces),
        rlimits=list(extra.rlimits),
    )
