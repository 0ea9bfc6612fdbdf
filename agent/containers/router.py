"""Routing of container commands to a containerizer, based on `ContainerInfo.type`."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from agent.core.state.effects import ContainerSpec, KillContainer, Signal, SignalContainer
from agent.os_level.signalling.targets import Target
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb


class Containerizer(Protocol):
    """The containerizer interface that the shell uses. See `Launcher` for the semantics."""

    def launch(self, spec: ContainerSpec) -> None: ...

    def kill(self, container_id: str, number: Signal) -> None: ...

    def stop(self, container_id: str, name: str) -> None: ...

    def notify(self, container_id: str, name: str, *, is_notice: bool = False) -> None: ...

    def signal_targets(self, container_id: str) -> dict[str, Target] | None: ...

    def update(self, container_id: str, resources: Resources) -> None: ...

    def forget(self, container_id: str) -> None: ...

    def flush(self) -> None: ...


def send_signal(launcher: Containerizer, effect: KillContainer | SignalContainer) -> None:
    """Carry out an effect that signals a container."""
    if isinstance(effect, SignalContainer):
        launcher.notify(effect.container_id, effect.name, is_notice=effect.is_notice)
    elif effect.stop_signal is not None:
        launcher.stop(effect.container_id, effect.stop_signal)
    else:
        launcher.kill(effect.container_id, effect.signal)


class DockerContainerizer(Containerizer, Protocol):
    """The interface of DockerLauncher, declared here to avoid importing the Docker SDK."""

    def __contains__(self, container_id: str) -> bool:
        """Return whether this launcher tracks the container, running or exited."""
        ...


class Router:
    """Combines the posix and Docker launchers behind one interface."""

    def __init__(
        self,
        posix: Containerizer,
        docker: DockerContainerizer | None,
        complete: Callable[[ContainerSpec], ContainerSpec] = lambda spec: spec,
    ) -> None:
        """Create the router. `docker` is None if Docker is disabled.

        `complete` adds to a spec what the core does not know, such as credentials.
        """
        self._complete = complete
        self._posix = posix
        self._docker = docker

    def launch(self, spec: ContainerSpec) -> None:
        spec = self._complete(spec)
        kind = spec.container.type if spec.container is not None else None
        if self._docker is not None and kind == pb.ContainerInfo.DOCKER:
            self._docker.launch(spec)
        else:
            self._posix.launch(spec)

    def kill(self, container_id: str, number: Signal) -> None:
        self._owner(container_id).kill(container_id, number)

    def stop(self, container_id: str, name: str) -> None:
        self._owner(container_id).stop(container_id, name)

    def notify(self, container_id: str, name: str, *, is_notice: bool = False) -> None:
        self._owner(container_id).notify(container_id, name, is_notice=is_notice)

    def signal_targets(self, container_id: str) -> dict[str, Target] | None:
        return self._owner(container_id).signal_targets(container_id)

    def update(self, container_id: str, resources: Resources) -> None:
        self._owner(container_id).update(container_id, resources)

    def forget(self, container_id: str) -> None:
        self._owner(container_id).forget(container_id)

    def flush(self) -> None:
        self._posix.flush()
        if self._docker is not None:
            self._docker.flush()

    def _owner(self, container_id: str) -> Containerizer:
        if self._docker is not None and container_id in self._docker:
            return self._docker
        return self._posix
