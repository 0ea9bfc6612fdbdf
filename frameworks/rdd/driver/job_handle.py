"""The caller's handle on a running job."""

from __future__ import annotations

import queue
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

from frameworks.rdd import accumulators
from frameworks.rdd.core.effects import Failure
from frameworks.rdd.core.runner import Job, Result
from frameworks.rdd.driver.closures import load_exception
from frameworks.rdd.errors import JobCancelled, JobFailed
from frameworks.rdd.executor.pickling import load_result
from mesos_py.errors import MesosPyError


@dataclass(frozen=True, slots=True)
class PartitionResult:
    """One partition's pickled result. `index` is its position in the job's splits."""

    index: int
    result: bytes


@dataclass(frozen=True, slots=True)
class AccumulatorUpdates:
    """A task's pickled accumulator updates."""

    accumulators: bytes


@dataclass(frozen=True, slots=True)
class End:
    failure: Failure | None


Event = PartitionResult | AccumulatorUpdates | End


class JobHandle(Iterator[Result]):
    """An iterator over a job's results. Closing or interrupting it cancels the job.

    Unpickling and accumulator merges run user code, so they happen on the caller's thread. The
    engine references only the `events` queue, so an abandoned handle is garbage collected.

    Args:
        cancel: Cancels the job with a reason.
        abandon: Cancels the job; safe to call from a finalizer.
        ended: Called just before the caller learns that the job has ended.
    """

    def __init__(
        self,
        number: int,
        job: Job,
        cancel: Callable[[int, str], None],
        abandon: Callable[[int], None],
        ended: Callable[[], None] = lambda: None,
    ) -> None:
        self.number = number
        self._ended = ended
        self._splits: Final = tuple(job.splits)
        self._cancel = cancel
        self._abandon = abandon
        self.events: queue.SimpleQueue[Event] = queue.SimpleQueue()
        self._finished = False

    def __next__(self) -> Result:
        while not self._finished:
            try:
                event = self.events.get()
                if isinstance(event, PartitionResult):
                    return Result(self._splits[event.index], _load_result(event, self._splits))
                if isinstance(event, AccumulatorUpdates):
                    accumulators.merge(_load_updates(event))
                    continue
            except BaseException as error:
                self._end("interrupted" if isinstance(error, KeyboardInterrupt) else str(error))
                raise
            self._finished = True
            self._ended()
            if event.failure is not None:
                raise _error(event.failure) from load_exception(event.failure.exception)
        raise StopIteration

    def close(self) -> None:
        """Cancel the job if it is unfinished."""
        self._end("the remaining results are not needed")

    def __del__(self) -> None:
        if not self._finished:
            self._finished = True
            self._abandon(self.number)

    def _end(self, reason: str) -> None:
        if not self._finished:
            self._finished = True
            self._cancel(self.number, reason)
            self._ended()


def _load_result(partition: PartitionResult, splits: tuple[int, ...]) -> Any:
    try:
        return load_result(partition.result)
    except Exception as error:
        raise JobFailed(
            f"the result of partition {splits[partition.index]} cannot be unpickled in the "
            f"driver: {type(error).__name__}: {error}"
        ) from error


def _load_updates(sums: AccumulatorUpdates) -> dict[int, Any]:
    try:
        added: dict[int, Any] = load_result(sums.accumulators)
    except Exception as error:
        raise JobFailed(
            "a task's accumulator updates cannot be unpickled in the driver: "
            f"{type(error).__name__}: {error}"
        ) from error
    return added


def _error(failure: Failure) -> MesosPyError:
    return JobCancelled(failure.text) if failure.cancelled else JobFailed(failure.text)
