"""Flags for the Docker containerizer."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from agent.containers.docker.settings import PULL_POLICIES
from mesos_py.config import flags, textfiles
from mesos_py.config.flags import at_least, flag


def _parse_docker_config(given: str) -> Path | dict[str, Any]:
    if not given.lstrip().startswith("{"):
        path = flags.path.parse(given)
        if not path.is_file():
            return path
        given = textfiles.read_text("docker-config", path)
    content = textfiles.parse_json("docker-config", given)
    if not isinstance(content, dict):
        raise ValueError("must be a JSON object")
    return content


_DOCKER_CONFIG: Final = flags.Kind(
    flags.path.name, "PATH|JSON", "a directory, a file or JSON", _parse_docker_config, str
)


@dataclass(frozen=True)
class DockerFlags:
    """Containerizer flags, inherited by `AgentFlags`."""

    containerizers: tuple[str, ...] = flag(
        ("posix",),
        kind=flags.text_list,
        group="Containerizers",
        help="Containerizers to enable: posix (required) and docker (for Docker images)",
    )
    docker_socket: Path = flag(
        Path("/var/run/docker.sock"),
        kind=flags.path,
        group="Containerizers",
        help="Path of the Docker daemon's Unix socket",
    )
    docker_timeout_s: float = flag(
        60.0,
        kind=flags.duration_s,
        check=at_least(0.1),
        group="Containerizers",
        help="Timeout for a call to dockerd, after which the call is retried",
    )
    docker_pull_policy: str = flag(
        "missing",
        kind=flags.choice(*PULL_POLICIES),
        group="Containerizers",
        help="When to pull an image, unless the task sets force_pull_image",
    )
    docker_pull_timeout_s: float = flag(
        600.0,
        kind=flags.duration_s,
        check=at_least(0.1),
        group="Containerizers",
        help="Timeout for pulling an image; without dockerd, only time without progress counts",
    )
    docker_config: Path | dict[str, Any] | None = flag(
        None,
        kind=_DOCKER_CONFIG,
        secret=True,
        group="Containerizers",
        help=(
            "Registry credentials: Docker's config.json, its directory or its content "
            "(default: the docker command's with dockerd, and none with runc)"
        ),
    )
    docker_privileged: bool = flag(
        False,
        kind=flags.boolean,
        group="Containerizers",
        help="Allow privileged Docker containers and other options that give access to the host",
    )
    docker_cgroup_root: str = flag(
        "",
        kind=flags.text,
        group="Containerizers",
        help=(
            "Parent cgroup of the agent's Docker containers (default: mesos_py_docker with "
            "--isolation cgroups, otherwise chosen by dockerd)"
        ),
    )
