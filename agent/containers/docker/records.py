"""Per-container state of the Docker launcher."""

from __future__ import annotations

import asyncio
import enum
from dataclasses import dataclass, field

from agent.containers.docker.limits import Limits
from agent.containers.docker.log_copier import LogCopier
from agent.core.state.effects import Signal
from agent.os_level.signalling.targets import Target
from mesos_py.model.stopping import SIGNALS
from mesos_py.resources import Resources


class NotStarted(Exception):
    """A launch failed. The message goes into the task's status update."""


class Phase(enum.Enum):
    PREPARING = enum.auto()
    RUNNING = enum.auto()


@dataclass(slots=True, eq=False)
class Container:
    container_id: str
    agent_id: str
    # Current total for the executor and its tasks.
    resources: Resources
    phase: Phase = Phase.PREPARING
    # Empty until the container is created.
    docker_id: str = ""
    # Whether all its processes have exited.
    exited: bool = False
    # The last requested signal, and an event that is set on each request and on exit.
    signal: Signal | None = None
    # The signal name passed to the launcher's `stop`, which replaces SIGTERM. "" selects the
    # image's STOPSIGNAL, if any.
    stop_signal: str | None = None
    # The name of the image's STOPSIGNAL, or "".
    image_signal: str = ""
    # The registry's digest of the image, or "".
    image_digest: str = ""
    # Set if the agent can signal the container's processes itself.
    target: Target | None = None
    kill_requested: asyncio.Event = field(default_factory=asyncio.Event)
    # Set when the container should be inspected again.
    changed: asyncio.Event = field(default_factory=asyncio.Event)
    # The limits in effect (None if unknown), and whether an update is in progress.
    applied: Limits | None = None
    applying: bool = False
    # Whether dockerd failed or ignored the last request.
    stuck: bool = False
    oom_kills: int = 0
    copier: LogCopier | None = None

    @property
    def signal_number(self) -> int | None:
        """The number of the last requested signal."""
        if self.signal is Signal.TERM and self.stop_signal is not None:
            return SIGNALS.get(self.stop_signal or self.image_signal, self.signal)
        return self.signal
