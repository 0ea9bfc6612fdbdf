"""What `mesos-py agent` can be told about docker containers."""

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
    """A part of AgentFlags."""

    containerizers: tuple[str, ...] = flag(
        ("posix",),
        kind=flags.text_list,
        help="Who runs containers: posix (the agent itself), and docker for docker images",
    )
    docker_socket: Path = flag(
        Path("/var/run/docker.sock"),
        kind=flags.path,
        help="Unix socket of the dockerd that runs docker containers",
    )
    docker_timeout_s: float = flag(
        60.0,
        kind=flags.duration_s,
        check=at_least(0.1),
        help="A call that dockerd has not answered by then counts as failed, and is repeated",
    )
    docker_pull_policy: str = flag(
        "missing",
        kind=flags.choice(*PULL_POLICIES),
        help="When to pull images of which the task does not say that they must be pulled",
    )
    docker_pull_timeout_s: float = flag(
        600.0,
        kind=flags.duration_s,
        check=at_least(0.1),
        help="A docker image that is not here by then fails its task",
    )
    docker_config: Path | dict[str, Any] | None = flag(
        None,
        kind=_DOCKER_CONFIG,
        secret=True,
        help="Registry credentials: docker's config.json, its directory or its content "
        "(default: as the docker command)",
    )
    docker_privileged: bool = flag(
        False,
        kind=flags.boolean,
        help="Allow privileged docker containers, and options that lead out of one",
    )
    docker_cgroup_root: str = flag(
        "",
        kind=flags.text,
        help="Name of the cgroup below which the agent keeps its docker containers "
        "(default: dockerd's own choice; mesos_py_docker with --isolation cgroups)",
    )
