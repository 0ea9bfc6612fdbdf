"""Follow each run's container from its launch to its end, and record what its sandbox holds."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Callable, Mapping
from functools import partial
from pathlib import Path

from agent.core.state.effects import ContainerSpec
from agent.core.state.records import Executor
from agent.os_level import sandbox
from agent.os_level.tree_removal import Trash, mounted_beneath
from agent.sandboxes import linking, result_trees
from agent.sandboxes.collector import Collector
from agent.sandboxes.results import Kept
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue
from mesos_py.model.project_files import VENV
from mesos_py.model.sandbox_archive import CARRIED
from mesos_py.v1.types_pb2 import OutputSource, TaskResults


class Keeper:
    """The writer of `results`, from which the collector learns what to keep."""

    def __init__(self, work_dir: Path, collector: Collector) -> None:
        self._work_dir, self._collector = work_dir, collector
        self.results = collector.results

    def recover(self, live: Mapping[str, Executor]) -> None:
        """Correct the records of the containers that have outlived the previous agent."""
        for container_id, each in live.items():
            # A full disk may have kept the previous agent from recording that the task started.
            if each.pid and (kept := self.results.get(container_id)) and kept.is_fetching:
                self.results.update(container_id, is_fetching=False)

    def starting(self, spec: ContainerSpec) -> None:
        """Record whether a container that is about to start keeps its results."""
        if (task := spec.task) is not None and (task.keep_results or task.outputs):
            self.results.add(spec.container_id, Kept(list(task.outputs), spec.needs_fetch))
            spec.inputs.on_change = partial(self._fetched, spec.container_id)

    def _fetched(self, container_id: str, inputs_ns: tuple[int, int]) -> None:
        self.results.update(container_id, is_fetching=False, inputs_ns=inputs_ns)

    def stamp_inputs(self, spec: ContainerSpec) -> None:
        """Mark the outputs that a task has been given, to tell them from its own later. Blocks."""
        if (kept := self.results.get(spec.container_id)) is not None and kept.patterns:
            with (
                contextlib.suppress(OSError),
                result_trees.opened(str(self._work_dir), spec.sandbox, kept) as (_, tree),
            ):
                tree.stamp_inputs()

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
        # Attempts that linked the same files and then failed to start lose them too.
        for each in self.results.sharing(container_id) - {container_id}:
            self.results.update(each, is_superseded=True, is_trimmed=False, predecessor=())
        self.results.update(container_id, predecessor=())
        if (superseded := self.results.get(earlier[-1])) is not None:
            self._change(earlier, superseded, result_trees.Tree.trim)

    def settle(self, parts: tuple[str, ...], *, has_succeeded: bool) -> TaskResults | None:
        """Record the end of a container that has run, and describe its results, if it has any."""
        if (kept := self.results.get(parts[-1])) is None:
            return None
        if kept.patterns and has_succeeded:
            self.results.update(parts[-1], has_succeeded=True)
        try:
            # The agent owns the sandbox's ancestors, so this path has no link.
            if result_trees.has_only_logs("/".join((str(self._work_dir), *parts))):
                return None
            with result_trees.opened(str(self._work_dir), parts, kept) as (_, tree):
                return tree.summary()
        except OSError:
            return None

    def complete_logs(self, parts: tuple[str, ...]) -> None:
        """Give an ended task an empty stdout if a crash has interrupted its fetch.

        The fetcher cannot create the file in advance, because recovery takes it for a sign that the
        command may have started.
        """
        if (kept := self.results.get(parts[-1])) is None or not kept.is_fetching:
            return
        with (
            contextlib.suppress(OSError),
            sandbox.open_root(str(self._work_dir)) as root,
            sandbox.closing(sandbox.open_directory(root, parts)) as directory,
        ):
            found = os.fstat(directory)
            os.close(sandbox.open_output(directory, sandbox.STDOUT, found.st_uid, found.st_gid))

    def discard_files(self, parts: tuple[str, ...]) -> None:
        """Delete all but the logs from the sandbox of a task whose command never started."""
        if parts:
            self.results.update(parts[-1], is_fetching=True)
            self._change(parts, Kept(), result_trees.Tree.strip)

    def discard_venv(self, parts: tuple[str, ...]) -> None:
        """Delete an ended task's environment, whose hard links would hold on to cached packages."""
        path = self._work_dir.joinpath(*parts)
        # The agent owns the sandbox's ancestors, so this path has no link.
        with contextlib.suppress(OSError), sandbox.open_root(str(path)) as fd:
            if not mounted_beneath(path):
                self._collector.deletions.remove_now(fd, [VENV])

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
