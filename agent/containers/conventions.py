"""The paths and environment variables that Docker and runc containers have in common."""

from __future__ import annotations

from pathlib import Path, PurePosixPath
from typing import Final

from agent.core.state.effects import ContainerSpec
from agent.core.tasks.images import SANDBOX
from mesos_py.executor.environment import CA_FILE, ENDPOINT

# Mount points of the executor socket's directory, and of the CA that verifies the agent.
AGENT: Final = "/mnt/mesos/agent"
CA: Final = "/mnt/mesos/ca.pem"
_MIN_SHM_MB: Final = 64


def agent_variables(spec: ContainerSpec) -> dict[str, str]:
    """Return the agent's environment variables for a task, with paths as the container sees them.

    PATH is omitted, so that the image's PATH applies.
    """
    environment = {key: text for key, text in spec.environment.items() if key != "PATH"}
    environment["MESOS_SANDBOX"] = SANDBOX
    if ENDPOINT in environment:
        socket = PurePosixPath(environment[ENDPOINT]).name
        environment[ENDPOINT] = f"unix:{AGENT}/{socket}"
    if CA_FILE in environment:
        environment[CA_FILE] = CA
    return environment


def link_socket(endpoint: str, directory: Path) -> None:
    """Hard-link the executor socket into a directory that containers can mount.

    Mounting the socket itself would pin the old one across an agent restart. Blocks; raises
    OSError.
    """
    original = Path(endpoint.removeprefix("unix:"))
    link = directory / original.name
    if link.exists() and link.samefile(original):
        return
    temporary = link.with_name(f".{link.name}")
    temporary.unlink(missing_ok=True)
    temporary.hardlink_to(original)
    temporary.replace(link)


def shm_mb(spec: ContainerSpec) -> int:
    """Return the size of a container's /dev/shm, whose contents count against its memory."""
    return max(_MIN_SHM_MB, int(spec.resources().scalar("mem")))
