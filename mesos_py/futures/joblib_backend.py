"""The joblib back end over a `ClusterExecutor`."""

from __future__ import annotations

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from joblib.parallel import AutoBatchingMixin, ParallelBackendBase

from mesos_py.errors import InvalidValue
from mesos_py.futures.executor import DEFAULT_MAX_WORKERS, ClusterExecutor


class ClusterBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    """A joblib back end that runs each batch as one remote call.

    Nested `Parallel` loops use threads in the worker.
    """

    supports_retrieve_callback = True
    default_n_jobs = -1

    def __init__(
        self,
        executor: ClusterExecutor | None = None,
        nesting_level: int | None = None,
        **arguments: Any,
    ) -> None:
        super().__init__(nesting_level=nesting_level)
        self._owns_executor = executor is None
        self._executor = None if executor is None else executor.options(**arguments)
        self._limit: int | None = (
            arguments.pop("max_workers", None) if executor is None else executor._max_workers
        )
        self._arguments = arguments
        self._n_jobs = 0
        self._futures: set[Future[Any]] = set()

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise InvalidValue("n_jobs", n_jobs, "must not be 0")
        if n_jobs is not None and n_jobs > 0:
            return n_jobs
        # Return at least 2, because with 1, joblib would run the loop in the client.
        return max(2, (self._limit or DEFAULT_MAX_WORKERS) + 1 + (n_jobs or -1))

    def configure(self, n_jobs: int | None = -1, parallel: Any = None, **_: Any) -> int:
        self.parallel = parallel
        count = self.effective_n_jobs(n_jobs)
        if self._owns_executor and count not in (1, self._n_jobs):
            self._executor, self._n_jobs = None, count
        return count

    def start_call(self) -> None:
        if self._executor is None and self._n_jobs:
            count = min(self._n_jobs, self._limit or self._n_jobs)
            self._executor = ClusterExecutor(count, **self._arguments)

    def submit(
        self, func: Callable[[], Any], callback: Callable[[Future[Any]], None] | None = None
    ) -> Future[Any]:
        try:
            if (executor := self._executor) is None:
                raise RuntimeError("another loop on this joblib back end has failed")
            future = executor.submit(func)
        except RuntimeError as error:
            # Report the error through a future. joblib also submits from callbacks, where raising
            # would leave the `Parallel` loop waiting forever.
            future = Future()
            future.set_exception(error)
        self._futures.add(future)
        future.add_done_callback(self._futures.discard)
        if callback is not None:
            future.add_done_callback(callback)
        return future

    # joblib 1.4 calls `submit` by this name.
    apply_async = submit

    def retrieve_result_callback(self, out: Future[Any]) -> Any:
        return out.result()

    def terminate(self) -> None:
        """End a `Parallel` loop, but keep the workers for reuse until their idle timeout."""
        self.reset_batch_stats()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        for future in self._futures.copy():
            future.cancel()
        if self._owns_executor and (executor := self._executor) is not None:
            self._executor = None
            executor.terminate_workers()
