"""Selection of containerizers: `posix` is always enabled and `docker` is optional."""

from __future__ import annotations

import importlib.util
from collections.abc import Mapping, Sequence, Set
from typing import TYPE_CHECKING, Any, Final

from agent.containers.docker.settings import docker_settings
from agent.containers.signals import TaskSignals
from agent.core.recovery import SavedContainer
from agent.core.state.agent_state import Settings
from agent.core.tasks import images
from agent.os_level.users import Users
from mesos_py.errors import InvalidValue
from mesos_py.model.image_runtimes import Runtime
from mesos_py.model.images import has_image
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb

if TYPE_CHECKING:
    from agent.containers.docker.launcher import DockerLauncher
    from agent.containers.docker.startup import UriFetcher
    from agent.containers.events import ContainerEvents

POSIX: Final = "posix"
DOCKER: Final = "docker"
KNOWN: Final = (POSIX, DOCKER)
FLAG: Final = "containerizers"
_TYPE: Final = pb.ContainerInfo.DOCKER


def check(names: tuple[str, ...]) -> None:
    """Validate `--containerizers`, raising InvalidValue for unknown or unavailable names."""
    given = ",".join(names)
    for name in names:
        if name not in KNOWN:
            raise InvalidValue(FLAG, name, f"is not known; choose from: {', '.join(KNOWN)}")
    if len(set(names)) != len(names):
        raise InvalidValue(FLAG, given, "contains a duplicate")
    if POSIX not in names:
        raise InvalidValue(FLAG, given, "must include posix, which runs all non-Docker tasks")
    if DOCKER in names and importlib.util.find_spec("docker") is None:
        raise InvalidValue(FLAG, DOCKER, "needs the docker SDK: pip install 'mesos-py[docker]'")


def split(
    saved: Sequence[SavedContainer],
    names: tuple[str, ...],
    bundles: Set[str] = frozenset(),
    *,
    runc: bool = False,
) -> tuple[list[SavedContainer], list[SavedContainer]]:
    """Split checkpointed containers into (Docker, posix).

    Containers listed in `bundles` run on runc and count as posix. Raises InvalidValue if a
    container needs a containerizer that is disabled.
    """
    docker, others = [], []
    for each in saved:
        was_pulling = runc and DOCKER not in names and each.pid is None
        on_runc = each.container_id in bundles or was_pulling
        if each.info is not None and each.info.type == _TYPE and not on_runc:
            docker.append(each)
        else:
            others.append(each)
    if docker and DOCKER not in names:
        text = "must include docker: Docker containers from a previous run may still exist"
        raise InvalidValue(FLAG, ",".join(names), text)
    if not runc and any(has_image(each.info) for each in others):
        text = "must include docker: containers with images from a previous run may still exist"
        raise InvalidValue("image-providers", "", text)
    return docker, others


def provided(names: tuple[str, ...], *, runc: bool = False) -> frozenset[str]:
    """Return the features that these containerizers add to `Settings.provided`."""
    return frozenset({DOCKER} & {*names} | ({images.FEATURE} if runc else set()))


def image_runtimes(names: tuple[str, ...], *, runc: bool) -> pb.AgentInfo.ImageRuntimes:
    """Return the image runtimes that the agent advertises."""
    enabled = {Runtime.DOCKER: DOCKER in names, Runtime.RUNC: runc}
    return pb.AgentInfo.ImageRuntimes(names=[each.value for each, on in enabled.items() if on])


def docker_launcher(
    flags: Mapping[str, Any],
    settings: Settings,
    events: ContainerEvents,
    fetcher: UriFetcher,
    metrics: Metrics,
    signals: TaskSignals | None = None,
    users: Users | None = None,
) -> DockerLauncher | None:
    """Create the Docker launcher, or return None if it is disabled. Imports the SDK lazily."""
    if DOCKER not in flags[FLAG]:
        return None
    from agent.containers.docker.launcher import DockerLauncher

    return DockerLauncher(
        docker_settings(flags),
        settings.work_dir,
        settings.executor_endpoint,
        events,
        fetcher,
        metrics,
        signals,
        users=users,
    )
