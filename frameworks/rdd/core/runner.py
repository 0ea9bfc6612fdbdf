"""The interface through which a SparkContext runs jobs."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field
from typing import Any, Final, Protocol

from frameworks.rdd.compute.lineage import Node
from frameworks.rdd.core.views import View

# The job property that holds comma-separated tags.
TAGS: Final = "spark.job.tags"


@dataclass(frozen=True, slots=True)
class Job:
    """A request to run `function(split, iterator)` on the given partitions of `node`.

    `group` and `description` come from `setJobGroup`. `action` and `place` are the method that the
    user called and its file:line.
    """

    node: Node
    function: Callable[[int, Iterator[Any]], Any]
    splits: Sequence[int]
    action: str = ""
    place: str = ""
    group: str = ""
    description: str = ""
    properties: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Result:
    """One partition's result."""

    split: int
    value: Any


class Results(Protocol):
    """The results of one job in task completion order."""

    def __iter__(self) -> Iterator[Result]: ...

    def close(self) -> None:
        """Cancel the job if it is unfinished. Call from the iterating thread."""
        ...


class Runner(Protocol):
    """A job execution engine. All methods are thread-safe."""

    def run(self, job: Job) -> Results:
        """Start a job. Raises NotPicklable before any task runs.

        Iterating over the results can raise JobCancelled or JobFailed. The cause of JobFailed is
        the user's exception, if there is one.
        """
        ...

    def cancel(self, group: str | None, reason: str) -> None:
        """Cancel the jobs of `group`, or all jobs if it is None."""
        ...

    def cancel_tag(self, tag: str, reason: str) -> None:
        """Cancel the jobs that have `tag`."""
        ...

    def unpersist(self, rdd_id: int, *, blocking: bool) -> None: ...

    def broadcast(self, value: Any) -> int:
        """Make `value` available to tasks and return its broadcast id."""
        ...

    def destroy(self, broadcast_id: int) -> None:
        """Delete all copies of a broadcast. Idempotent."""
        ...

    def release(self, broadcast_id: int) -> None:
        """Schedule an unreferenced broadcast for deletion. Safe to call from a finalizer."""
        ...

    def add_file(self, path: str, *, python: bool) -> None:
        """Distribute a local file, which must remain unchanged at `path`.

        It replaces any earlier file of the same name. Raises InvalidValue if it does not exist.
        """
        ...

    @property
    def slots(self) -> int:
        """The total task slots of the current executors."""
        ...

    def view(self) -> View:
        """Return a snapshot of jobs, stages and executors."""
        ...

    @property
    def page_url(self) -> str | None:
        """The URL of the status page, or None."""
        ...

    def stop(self) -> None:
        """Cancel all jobs and wait for shutdown. Idempotent."""
        ...
