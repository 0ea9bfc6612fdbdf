"""A facade over sandbox garbage collection and log rotation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from agent.sandboxes import collector, rotation
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from agent.sandboxes.rotation import LiveContainer
from agent.volumes.secrets import SecretStore
from mesos_py.telemetry.metrics import Metrics


@dataclass(frozen=True)
class Limits:
    """Garbage collection and log rotation settings."""

    collector: collector.Limits = field(default_factory=collector.Limits)
    rotation: rotation.Limits = field(default_factory=rotation.Limits)


class SandboxManager:
    """The agent's sandbox garbage collector and log rotator.

    Attributes:
        on_ended: Called with the sandbox of each container that exits.
    """

    def __init__(self, work_dir: Path, limits: Limits, metrics: Metrics) -> None:
        self.on_ended: Callable[[tuple[str, ...]], None] = lambda _: None
        self._live: Mapping[str, LiveContainer] = {}
        self._secrets = SecretStore(str(work_dir))
        self._tasks: list[asyncio.Task[None]] = []
        self.removals = Removals(work_dir / "sandboxes" / "removed")
        self._collector = collector.Collector(
            str(work_dir), limits.collector, self.is_live, self.removals, metrics
        )
        self._rotator = rotation.Rotator(
            str(work_dir), limits.rotation, lambda: self._live, metrics
        )

    def start(self, live: Mapping[str, LiveContainer]) -> None:
        """Start garbage collection and log rotation.

        `live` must contain every active container from now on. Any other sandbox may be deleted.
        """
        self._live = live
        self._secrets.remove_all_but(live)
        runs = (self._collector.run(), self._rotator.run())
        self._tasks += [asyncio.create_task(each) for each in runs]

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def ended(self, parts: tuple[str, ...]) -> None:
        """Handle the exit of the container with sandbox `parts`, which is () if it is unknown."""
        if parts:
            self._secrets.remove(parts[-1:])
            self._collector.ended(parts)
            self.on_ended(parts)

    def set_urgent(self, urgent: bool) -> None:
        """Start or stop removing completed sandboxes regardless of their age."""
        self._collector.urgent = urgent

    def cuts(self, container_id: str, name: str, directory: int) -> RotationState:
        return self._rotator.cuts(container_id, name, directory)

    def is_live(self, container_id: str) -> bool:
        return container_id in self._live
