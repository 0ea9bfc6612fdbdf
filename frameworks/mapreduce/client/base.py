"""The interface shared by all job clients."""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Sequence
from types import TracebackType
from typing import Final, Self

from frameworks.mapreduce.core.views import JobView, TaskView
from frameworks.mapreduce.model.job import JobSpec

ENDED: Final = ("succeeded", "failed", "killed")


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
