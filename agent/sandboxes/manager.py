"""A facade over sandbox garbage collection, temporary directories and log rotation."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Coroutine, Mapping
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path
from typing import Any, Final

from agent.core.state.effects import ContainerSpec
from agent.core.state.records import Executor
from agent.os_level import sandbox, temp_dirs
from agent.os_level.tree_removal import Trash, mounted_beneath
from agent.sandboxes import collector, linking, result_trees, rotation
from agent.sandboxes.host import Host
from agent.sandboxes.logfile import RotationState
from agent.sandboxes.removals import Removals
from agent.sandboxes.results import Kept
from agent.sandboxes.temporary import TempDirs
from agent.sandboxes.venv_cache import VenvCache
from agent.volumes.secrets import SecretStore
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue
from mesos_py.model.sandbox_archive import CARRIED
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1.types_pb2 import OutputSource, TaskResults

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
        self.results = self._collector.results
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
        for container_id, each in live.items():
            # A full disk may have kept the previous agent from recording that the task started.
            if each.pid and (kept := self.results.get(container_id)) and kept.is_fetching:
                self.results.update(container_id, is_fetching=False)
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

    def starting(self, spec: ContainerSpec) -> None:
        """Record whether a container that is about to start keeps its results."""
        if (task := spec.task) is not None and (task.keep_results or task.outputs):
            self.results.add(spec.container_id, Kept(list(task.outputs), spec.needs_fetch))
            spec.inputs.on_change = partial(self._fetched, spec.container_id)

    def _fetched(self, container_id: str, inputs_ns: tuple[int, int]) -> None:
        self.results.update(container_id, is_fetching=False, inputs_ns=inputs_ns)

    def link_outputs(self, spec: ContainerSpec, source: OutputSource) -> bool:
        """Link the outputs of a task's earlier attempt, and return whether they are on this agent.

        Blocks. After a failure, the fetcher copies the outputs, or finds out why it cannot.
        """
        if source.framework_id != spec.framework_id or not source.may_move:
            return False
        work_dir, runs = str(self._work_dir), (*spec.sandbox[:5], source.task_id, "runs")
        with contextlib.suppress(OSError, ValueError, InvalidValue), self._collector.paused():
            check_id("task_id", source.task_id)
            earlier = self._work_dir.joinpath(*runs, sandbox.LATEST).readlink().name
            kept = self.results.get(earlier)
            if kept is None or kept.is_fetching or kept.removed_wall_s or kept.is_superseded:
                return False
            with (
                result_trees.opened(work_dir, (*runs, earlier), kept) as (old, tree),
                result_trees.opened(work_dir, spec.sandbox, kept) as (new, _),
            ):
                if os.fstat(old).st_uid != os.fstat(new).st_uid:
                    return False
                linking.link_outputs(tree, tree.outputs(list(tree.patterns()), CARRIED), new)
            self.results.update(spec.container_id, predecessor=(*runs, earlier))
            return True
        return False

    def running(self, container_id: str) -> None:
        """Finish the move of a container's outputs, now that its scheduler will rely on them."""
        if (kept := self.results.get(container_id)) is None or not kept.predecessor:
            return
        earlier = tuple(kept.predecessor)
        self.results.update(earlier[-1], is_superseded=True, is_trimmed=False)
        self.results.update(container_id, predecessor=())
        if (superseded := self.results.get(earlier[-1])) is not None:
            self._change(earlier, superseded, result_trees.Tree.trim)

    def settle(self, parts: tuple[str, ...], *, has_succeeded: bool) -> TaskResults | None:
        """Record the end of a container that has run, and describe its results, if it has any."""
        if (kept := self.results.get(parts[-1])) is None:
            return None
        if kept.patterns and has_succeeded:
            self.results.update(parts[-1], has_succeeded=True)
        self.running(parts[-1])
        try:
            # The agent owns the sandbox's ancestors, so this path has no link.
            if result_trees.has_only_logs("/".join((str(self._work_dir), *parts))):
                return None
            with result_trees.opened(str(self._work_dir), parts, kept) as (_, tree):
                return tree.summary()
        except OSError:
            return None

    def discard(self, parts: tuple[str, ...]) -> bool:
        return self._collector.discard(parts)

    def ended(self, parts: tuple[str, ...]) -> None:
        """Handle the exit of the container with sandbox `parts`, which is () if it is unknown."""
        if parts:
            self._secrets.remove(parts[-1:])
            self._collector.ended(parts)
            self._collector.deletions.remove_temporary(temp_dirs.parts_of(parts[-1]))
            self.on_ended(parts)

    def discard_files(self, parts: tuple[str, ...]) -> None:
        """Delete all but the logs from the sandbox of a task whose command never started."""
        if parts:
            self.results.update(parts[-1], is_fetching=True)
            self._change(parts, Kept(), result_trees.Tree.strip)

    def _change(
        self,
        parts: tuple[str, ...],
        kept: Kept,
        change: Callable[[result_trees.Tree, Callable[[int, str], None]], object],
    ) -> None:
        """Remove some files of an ended task's sandbox, in the background."""
        path = self._work_dir.joinpath(*parts)

        def take(trash: Trash) -> None:
            # Garbage collection deals with a sandbox in which a volume is still mounted.
            if not mounted_beneath(path):
                with result_trees.opened(str(self._work_dir), parts, kept) as (_, tree):
                    change(tree, trash.take)

        with contextlib.suppress(OSError):
            self._collector.deletions.remove_with(path.lstat().st_uid, take)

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
            if any(task.info.venv for task in list(each.tasks.values()))
        ]
