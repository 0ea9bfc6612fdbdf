"""The interface shared by all job clients, and the `Target` that selects one."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from dataclasses import dataclass
from types import TracebackType
from typing import Final, Self

from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.model.job import JobSpec
from mesos_py.errors import InvalidValue

ENDED: Final = ("succeeded", "failed", "killed")


@dataclass(frozen=True, slots=True, kw_only=True)
class Target:
    """The place to run jobs. Set at most one of `master`, `local` and `tracker`.

    Attributes:
        master: Cluster address for a tracker embedded in this process.
        local: Number of local processes.
        tracker: URL of a standalone tracker.
        state: URL of the embedded tracker's state directory.
    """

    master: str | None = None
    local: int | None = None
    tracker: str | None = None
    state: str = ""
    role: str = "*"

    def __post_init__(self) -> None:
        chosen = {
            name: value
            for name in ("master", "local", "tracker")
            if (value := getattr(self, name)) is not None
        }
        if len(chosen) > 1:
            first, second = list(chosen)[:2]
            raise InvalidValue(second, chosen[second], f"cannot be given together with {first}")
        if self.local is not None and self.local < 1:
            raise InvalidValue("local", self.local, "must be 1 or more")
        if self.state and (self.local is not None or self.tracker is not None):
            raise InvalidValue("state", self.state, "applies only together with master")


class Client(ABC):
    """A thread-safe client for submitting and inspecting jobs.

    Methods raise Unavailable when the tracker does not respond, and are safe to retry.
    """

    # The command that resumes jobs if this process dies; "" if unnecessary or impossible.
    resumed_by = ""

    @abstractmethod
    def staging(self, job_id: str) -> str:
        """Return the URL of the directory to copy a job's files to before submitting it."""

    @abstractmethod
    def submit(self, spec: JobSpec) -> None:
        """Submit a job and return once it is accepted. Resubmitting the same spec is a no-op.

        Raises InvalidValue, NotFound (missing input) or AlreadyExists (existing output).
        """

    @abstractmethod
    def view(self, job_id: str) -> JobView:
        """Return a job's status. Raises NotFound."""

    @abstractmethod
    def views(self) -> list[JobView]:
        """Return the status of all known jobs in submission order."""

    @abstractmethod
    def tasks(self, job_id: str) -> Sequence[TaskView]:
        """Return all tasks of a job, maps first. Raises NotFound."""

    @abstractmethod
    def kill(self, job_id: str, why: str) -> None:
        """Request that a job be killed, unless it has finished. Raises NotFound."""

    @abstractmethod
    def close(self) -> None:
        """Release the client's resources. Idempotent; a remote tracker keeps running."""

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self.close()


def has_ended(view: JobView) -> bool:
    return view.state in ENDED
