"""A facade over sandbox garbage collection, temporary directories and log rotation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, Final

from agent.core.state.records import Executor
from agent.os_level import temp_dirs
from agent.sandboxes import collector, rotation
from agent.sandboxes.host import Host
from agent.sandboxes.keeper import Keeper
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from agent.sandboxes.temporary import TempDirs
from agent.sandboxes.venv_cache import VenvCache
from agent.volumes.secrets import SecretStore
from mesos_py.telemetry.metrics import Metrics

# How many times an image pull tries to free disk space while sandboxes are still being measured or
# deleted.
_ROOM_ATTEMPTS: Final = 30


@dataclass(frozen=True)
class Limits:
    """Garbage collection and log rotation settings."""

    collector: collector.Limits = field(default_factory=collector.Limits)
    rotation: rotation.Limits = field(default_factory=rotation.Limits)
    venv_cache_bytes: int = 50 << 30


class SandboxManager:
    """The agent's sandbox garbage collector and log rotator.

    Attributes:
        on_ended: Called with the sandbox of each container that exits.
    """

    def __init__(self, work_dir: Path, limits: Limits, metrics: Metrics) -> None:
        self.on_ended: Callable[[tuple[str, ...]], None] = lambda _: None
        self._live: Mapping[str, Executor] = {}
        self._secrets = SecretStore(str(work_dir))
        self._tasks: list[asyncio.Task[None]] = []
        self.temp_dirs = TempDirs(str(work_dir))
        self.removals = Removals(work_dir / "sandboxes" / "removed")
        self._collector = collector.Collector(
            str(work_dir), limits.collector, self.is_live, self.removals, metrics
        )
        self.keeper = Keeper(work_dir, self._collector)
        self._work_dir, self._interval_s = work_dir, limits.collector.interval_s
        self._venvs = VenvCache(
            work_dir, limits.venv_cache_bytes, self._with_venvs, self._collector.deletions
        )
        self._rotator = rotation.Rotator(
            str(work_dir), limits.rotation, lambda: self._live, metrics
        )

    def start(self, live: Mapping[str, Executor], *others: Coroutine[Any, Any, None]) -> None:
        """Start garbage collection and log rotation.

        `live` must contain every active container from now on. Any other sandbox may be deleted.
        `others` run until `close`.
        """
        self._live = live
        self._secrets.remove_all_but(live)
        self.keeper.recover(live)
        self._venvs.recover()
        for parts in self.temp_dirs.recover(live):
            self._collector.deletions.remove_temporary(parts)
        runs = (self._collector.run(), self._rotator.run(), self._venvs.run(self._interval_s))
        self._tasks += [asyncio.create_task(each) for each in (*runs, *others)]

    async def close(self) -> None:
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)
        self.temp_dirs.close(in_use=bool(self._live))
        await asyncio.to_thread(self._collector.deletions.wait, collector.PATIENCE_S)

    def discard(self, parts: tuple[str, ...]) -> bool:
        return self._collector.discard(parts)

    def ended(self, parts: tuple[str, ...]) -> None:
        """Handle the exit of the container with sandbox `parts`, which is () if it is unknown."""
        if parts:
            self._secrets.remove(parts[-1:])
            self.keeper.complete_logs(parts)
            self._collector.ended(parts)
            self._collector.deletions.remove_temporary(temp_dirs.parts_of(parts[-1]))
            self.on_ended(parts)

    def watch_space(self, host: Host) -> None:
        """Make the garbage collector free disk space whenever `host` reports a shortage."""
        self._collector.host = replace(host, drop_venvs=self._venvs.clear)

    async def make_room(self, tenant: str, incoming_bytes: int, lacking: Callable[[], int]) -> None:
        """Remove sandboxes so that an image pull fits. `lacking()` is the bytes still needed."""
        for _ in range(_ROOM_ATTEMPTS):
            if await asyncio.to_thread(self._collector.make_room, tenant, incoming_bytes, lacking):
                return
            await asyncio.sleep(collector.TICK_S)

    def cuts(self, container_id: str, name: str, directory: int) -> RotationState:
        return self._rotator.cuts(container_id, name, directory)

    def is_live(self, container_id: str) -> bool:
        return container_id in self._live

    def _with_venvs(self) -> list[Path]:
        return [
            self._work_dir.joinpath(*each.sandbox)
            for each in list(self._live.values())
            if each.has_venv
        ]
