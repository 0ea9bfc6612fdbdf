"""Jobs of a SparkContext: what is run, in whose name, and how it is cancelled."""

from __future__ import annotations

import contextlib
import functools
import threading
import uuid
from collections.abc import Callable, Generator, Iterator, Sequence
from typing import TYPE_CHECKING, Any, Final, TypeVar

from frameworks.rdd.api import checkpoints
from frameworks.rdd.api.call_site import caller
from frameworks.rdd.compute.lineage import Node
from frameworks.rdd.compute.paths import opened, url_of
from frameworks.rdd.core.runner import TAGS, Job, Results, Runner
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from frameworks.rdd.api.rdd import RDD

U = TypeVar("U")

_GROUP: Final = "spark.jobGroup.id"
_DESCRIPTION: Final = "spark.job.description"


class Jobs:
    """The part of a SparkContext that runs jobs.  What is set here, but for checkpoints, is
    of the thread that sets it."""

    runner: Runner

    def __init__(self) -> None:
        self._thread = threading.local()
        self._checkpoint_dir: str | None = None
        self._marked: dict[int, Node] = {}
        self._marking = threading.RLock()

    # --- Thread-local job properties -------------------------------------------------------------

    @property
    def _local(self) -> dict[str, str]:
        if not hasattr(self._thread, "values"):
            self._thread.values = {}
        values: dict[str, str] = self._thread.values
        return values

    def setLocalProperty(self, key: str, value: str | None) -> None:
        """Set a property for this thread's jobs, visible in `TaskContext`. None unsets it."""
        if value is None:
            self._local.pop(key, None)
        else:
            self._local[key] = str(value)

    def getLocalProperty(self, key: str) -> str | None:
        return self._local.get(key)

    def setJobGroup(self, groupId: str, description: str, interruptOnCancel: bool = False) -> None:
        """Assign this thread's future jobs to a group, for use with `cancelJobGroup`.

        `interruptOnCancel` is ignored: cancelled tasks are always interrupted.
        """
        self.setLocalProperty(_GROUP, groupId)
        self.setLocalProperty(_DESCRIPTION, description)

    def setInterruptOnCancel(self, interruptOnCancel: bool) -> None:
        """Do nothing: cancelled tasks are always interrupted."""

    def setJobDescription(self, value: str | None) -> None:
        self.setLocalProperty(_DESCRIPTION, value)

    def addJobTag(self, tag: str) -> None:
        """Add a tag to this thread's jobs. Raises ValueError if it is empty or contains a comma."""
        self._set_tags(self.getJobTags() | {_checked(tag)})

    def removeJobTag(self, tag: str) -> None:
        """Remove a tag from this thread's future jobs, if it is set."""
        self._set_tags(self.getJobTags() - {_checked(tag)})

    def getJobTags(self) -> set[str]:
        return set(filter(None, self._local.get(TAGS, "").split(",")))

    def clearJobTags(self) -> None:
        self._set_tags(set())

    def _set_tags(self, tags: set[str]) -> None:
        self.setLocalProperty(TAGS, ",".join(sorted(tags)) or None)

    @contextlib.contextmanager
    def in_group(self, group: str, description: str) -> Iterator[None]:
        """Set the job group for the duration of a `with` block."""
        before = dict(self._local)
        self.setJobGroup(group, description)
        try:
            yield
        finally:
            self._thread.values = before

    def inherited(self, function: Callable[[], U], *, named: bool = True) -> Callable[[], U]:
        """Wrap `function` to run in another thread with this thread's job properties.

        With `named`, its jobs also use the current call site, because the other thread has no user
        frames.
        """
        values, called = dict(self._local), caller() if named else None

        def run() -> U:
            self._thread.values = dict(values)
            self._thread.called = called
            return function()

        return run

    # --- Cancellation ----------------------------------------------------------------------------

    def cancelJobGroup(self, groupId: str) -> None:
        """Cancel the running jobs of a group. Later jobs in the group are not affected."""
        self.runner.cancel(groupId, f"job group {groupId} was cancelled")

    def cancelJobsWithTag(self, tag: str) -> None:
        """Cancel the running jobs that have `tag`."""
        self.runner.cancel_tag(_checked(tag), f"jobs with the tag {tag} were cancelled")

    def cancelAllJobs(self) -> None:
        self.runner.cancel(None, "all jobs were cancelled")

    # --- Running jobs ----------------------------------------------------------------------------

    def runJob(
        self,
        rdd: RDD[Any],
        partitionFunc: Callable[[Iterator[Any]], Any],
        partitions: Sequence[int] | None = None,
        allowLocal: bool = False,
    ) -> list[Any]:
        """Run `partitionFunc` on `partitions` (default: all) and concatenate the results.

        `allowLocal` is ignored.
        """
        parts = self.run(rdd.node, _Elements(partitionFunc), partitions)
        return [each for part in parts for each in part]

    def run(
        self,
        node: Node,
        function: Callable[[int, Iterator[Any]], U],
        splits: Sequence[int] | None = None,
    ) -> list[U]:
        """Run `function(split, elements)` on `splits` (default: all); return results in order."""
        return [value for _, value in sorted(self.results(node, function, splits), key=_index)]

    def results(
        self,
        node: Node,
        function: Callable[[int, Iterator[Any]], U],
        splits: Sequence[int] | None = None,
    ) -> Coming[U]:
        """Start a job and return an iterator over its results in completion order."""
        wanted = list(range(node.partitions) if splits is None else splits)
        for each in wanted:
            if not 0 <= each < node.partitions:
                raise InvalidValue(
                    "partitions", each, f"is out of range: there are {node.partitions}"
                )
        action, where = getattr(self._thread, "called", None) or caller()
        properties = dict(self._local)
        job = Job(
            node,
            function,
            list(dict.fromkeys(wanted)),
            action,
            where,
            properties.get(_GROUP, ""),
            properties.get(_DESCRIPTION, ""),
            properties,
        )
        results = self.runner.run(job) if wanted else None
        return Coming(results, wanted, functools.partial(self._write_checkpoints, node))

    # --- Checkpoints -----------------------------------------------------------------------------

    def setCheckpointDir(self, dirName: str) -> None:
        """Set the checkpoint directory, which all executors must be able to access.

        Each context writes to its own subdirectory. Checkpoints are not deleted.
        """
        fs, path = opened(dirName)
        path = f"{path.rstrip('/')}/{uuid.uuid4()}"
        fs.makedirs(path)
        self._checkpoint_dir = url_of(fs, path)

    def getCheckpointDir(self) -> str | None:
        return self._checkpoint_dir

    def mark(self, node: Node) -> None:
        """Mark `node` to be checkpointed after the next job that uses it."""
        with self._marking:
            if not node.checkpoint:
                self._marked[node.id] = node

    def _write_checkpoints(self, node: Node) -> None:
        with self._marking:
            found = checkpoints.marked(node, set(self._marked)) if self._marked else []
            for each in found:
                del self._marked[each.id]
        for each in found:
            checkpoints.write(self, each, f"{self._checkpoint_dir}/rdd-{each.id}")


class Coming(Iterator[tuple[int, U]]):
    """An iterator of (index in `splits`, result) for a running job, in completion order.

    `results` is None for a job without partitions. `ended` is called after the last result.
    """

    def __init__(
        self, results: Results | None, splits: Sequence[int], ended: Callable[[], None]
    ) -> None:
        self._results = results
        self._ended = ended
        self._indices: dict[int, list[int]] = {}
        for index, split in enumerate(splits):
            self._indices.setdefault(split, []).append(index)
        self._pairs = self._all()

    def __next__(self) -> tuple[int, U]:
        return next(self._pairs)

    def close(self) -> None:
        """Cancel the job if it is unfinished, even if iteration has not started."""
        self._pairs.close()
        if self._results is not None:
            self._results.close()

    def _all(self) -> Generator[tuple[int, U], None, None]:
        if self._results is not None:
            try:
                for result in self._results:
                    for index in self._indices[result.split]:
                        yield index, result.value
            finally:
                self._results.close()
        self._ended()


class _Elements:
    """Adapts a `runJob` function, which does not take the partition index."""

    def __init__(self, function: Callable[[Iterator[Any]], Any]) -> None:
        self.function = function

    def __call__(self, split: int, elements: Iterator[Any]) -> list[Any]:
        return list(self.function(elements))


def _checked(tag: str) -> str:
    if not tag or "," in tag:
        raise ValueError("Spark job tag cannot be an empty string or contain a comma")
    return tag


def _index(pair: tuple[int, Any]) -> int:
    return pair[0]
