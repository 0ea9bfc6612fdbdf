"""Docker containerizer settings, container labels and daemon properties."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

# These labels identify containers across restarts. Changing them needs a new checkpoint format.
LABELS: Final = "mesos_py."
LABEL_AGENT: Final = "mesos_py.agent_id"
LABEL_FRAMEWORK: Final = "mesos_py.framework_id"
LABEL_EXECUTOR: Final = "mesos_py.executor_id"
LABEL_CONTAINER: Final = "mesos_py.container_id"
LABEL_SANDBOX: Final = "mesos_py.sandbox"

# Default parent cgroup of Docker containers when cgroups isolation is enabled.
CGROUP_ROOT: Final = "mesos_py_docker"
PULL_POLICIES: Final = ("missing", "always", "never")
# The preferred and oldest supported Engine API (Docker 20.10).
API_VERSION: Final = "1.41"
# The newest API whose changes this client accounts for (Docker 29.0).
NEWEST_API_VERSION: Final = "1.52"


@dataclass(frozen=True)
class DockerSettings:
    """Settings derived from the agent's flags. See `DockerFlags` for descriptions."""

    socket: Path = Path("/var/run/docker.sock")
    timeout_s: float = 60.0
    pull_timeout_s: float = 600.0
    pull_policy: str = "missing"
    privileged: bool = False
    cpu_quota: bool = False
    # 0 means unlimited.
    pids_limit: int = 0
    # Size of each of Docker's three log files, which buffer output while the agent is down.
    log_size: str = "100m"
    # Parent of the per-agent cgroup; "" leaves the choice to dockerd.
    cgroup_root: str = ""
    # Whether to weight that parent, because it competes with the cgroups isolator's root.
    weight_parent: bool = False
    # Registry credentials: a config.json's directory or content; None takes docker's own.
    config: Path | dict[str, Any] | None = field(default=None, repr=False)
    switch_user: bool = True
    # Run containers as their tasks' users, whatever the image or the parameters say.
    isolate_users: bool = False


def docker_settings(flags: Mapping[str, Any]) -> DockerSettings:
    """Build the settings from the agent's flags, keyed by field name."""
    root = flags["docker_cgroup_root"]
    if not root and "cgroups" in flags["isolation"]:
        # Use a separate root: the cgroups isolator manages everything under its own.
        root = CGROUP_ROOT
    return DockerSettings(
        socket=flags["docker_socket"],
        timeout_s=flags["docker_timeout_s"],
        pull_timeout_s=flags["docker_pull_timeout_s"],
        pull_policy=flags["docker_pull_policy"],
        privileged=flags["docker_privileged"],
        cpu_quota=flags["cgroups_enable_cfs"],
        pids_limit=flags["cgroups_pids_limit"] or 0,
        cgroup_root=root,
        weight_parent="cgroups" in flags["isolation"],
        config=flags["docker_config"],
        switch_user=flags.get("switch_user", True),
        isolate_users=bool(flags.get("isolate_users")),
    )


@dataclass(frozen=True)
class Dockerd:
    """Properties that the Docker daemon reports about itself."""

    version: str = ""
    # The negotiated version.
    api_version: str = API_VERSION
    cgroup_driver: str = "cgroupfs"
    # Whether docker-init is available to signal the task's process group and reap orphans.
    has_init: bool = True
    # Where dockerd reads CDI files, with links resolved. Empty if CDI is unsupported or disabled.
    cdi_spec_dirs: tuple[str, ...] = ()
    # Whether dockerd gives containers SELinux labels, as with --selinux-enabled.
    has_selinux: bool = False


class UnsupportedDocker(Exception):
    """dockerd has no API version in common with the agent."""


def negotiate(described: Mapping[str, Any]) -> str:
    """Choose the API version from dockerd's reply to `/version`. Raises UnsupportedDocker."""
    oldest = str(described.get("MinAPIVersion") or API_VERSION)
    newest = str(described.get("ApiVersion") or API_VERSION)
    if not api_at_least(newest, API_VERSION) or not api_at_least(NEWEST_API_VERSION, oldest):
        raise UnsupportedDocker(
            f"Docker {described.get('Version', '(unknown version)')} is not supported: it offers "
            f"Engine API {oldest} to {newest}, and the agent needs one from {API_VERSION} "
            f"(Docker 20.10) to {NEWEST_API_VERSION}"
        )
    return max(API_VERSION, oldest, key=_version_key)


def api_at_least(version: str, minimum: str) -> bool:
    return _version_key(version) >= _version_key(minimum)


def _version_key(version: str) -> list[int]:
    return [int(part) for part in version.split(".") if part.isdecimal()]


def container_name(container_id: str) -> str:
    """Return the Docker name of a container, following the Mesos convention."""
    return f"mesos-{container_id}"


def cgroup_parent(root: str, agent_id: str, driver: str) -> str | None:
    """Return the parent cgroup of an agent's containers, or None to let dockerd choose.

    The systemd driver needs a slice name. Dashes denote nesting there, so they are escaped.
    """
    if not root:
        return None
    if driver == "systemd":
        escaped = "-".join(part.replace("-", "\\x2d") for part in (root, agent_id))
        return f"{escaped}.slice"
    return f"/{root}/{agent_id}"
