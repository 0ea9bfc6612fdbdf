"""The joblib back end over a `ClusterExecutor`."""

from __future__ import annotations

import inspect
import warnings
from collections.abc import Callable
from concurrent.futures import Future
from typing import Any, Final

from joblib.parallel import AutoBatchingMixin, ParallelBackendBase

from mesos_py.errors import InvalidValue, shown
from mesos_py.futures import payloads
from mesos_py.futures.executor import DEFAULT_MAX_WORKERS, ClusterExecutor
from mesos_py.futures.settings import THREAD_VARIABLES, InvalidCount, positive, variables

# joblib passes these options to every back end, but acts on them itself.
_HANDLED_BY_JOBLIB: Final = ("context", "prefer", "require", "verbose")
# The values of joblib's memory mapping options that are its defaults, or ask for nothing.
_NEUTRAL: Final = {
    "max_nbytes": (None, 2**20),
    "mmap_mode": (None, "r", "c"),
    "temp_folder": (None,),
}


class ClusterBackend(AutoBatchingMixin, ParallelBackendBase):  # type: ignore[misc]
    """A joblib back end that runs each batch as one remote call.

    Nested `Parallel` loops use threads in the worker.
    """

    supports_retrieve_callback = True
    supports_inner_max_num_threads = True
    default_n_jobs = -1

    def __init__(
        self,
        executor: ClusterExecutor | None = None,
        nesting_level: int | None = None,
        **arguments: Any,
    ) -> None:
        super().__init__(nesting_level=nesting_level)
        self._signature = inspect.signature(executor.options if executor else ClusterExecutor)
        self._signature.bind(**arguments)
        self._given = self._executor = executor and executor.options(**arguments)
        # A `Parallel` loop can add its own arguments to those of the back end.
        self._defaults = self._arguments = arguments
        self._n_jobs = 0
        self._futures: set[Future[Any]] = set()

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        if n_jobs == 0:
            raise InvalidCount("n_jobs", n_jobs, "must not be 0")
        if n_jobs is not None and n_jobs > 0:
            return n_jobs
        limit = self._given._max_workers if self._given else self._arguments.get("max_workers")
        # Return at least 2, because with 1, joblib would run the loop in the client.
        return max(2, (limit or DEFAULT_MAX_WORKERS) + 1 + (n_jobs or -1))

    def configure(self, n_jobs: int | None = -1, parallel: Any = None, **options: Any) -> int:
        self.parallel = parallel
        own = {name: options.pop(name) for name in self._signature.parameters if name in options}
        for name, value in options.items():
            if name not in _HANDLED_BY_JOBLIB and value not in _NEUTRAL.get(name, ()):
                warnings.warn(f"the mesos back end ignores {name}={shown(value)}", stacklevel=2)
        arguments = self._defaults | own
        if n_jobs == 1:
            if names := ", ".join(arguments):
                warnings.warn(f"n_jobs=1 runs in the client, and ignores {names}", stacklevel=2)
            return 1
        # Compare by identity, because `initargs` may hold arrays.
        before, after = ({k: id(v) for k, v in e.items()} for e in (self._arguments, arguments))
        self._arguments = arguments
        count = self.effective_n_jobs(n_jobs)
        if self._given is not None:
            if (threads := self.inner_max_num_threads) is not None:
                reason = "cannot change an existing executor; set OMP_NUM_THREADS in its env"
                raise InvalidValue("inner_max_num_threads", threads, reason)
            self._executor = self._given.options(**own)
        elif (count, after) != (self._n_jobs, before):
            self._executor, self._n_jobs = None, count
        return count

    def start_call(self) -> None:
        if self._executor is None and self._n_jobs:
            arguments = dict(self._arguments)
            limit = arguments.pop("max_workers", None)
            count = self._n_jobs if limit is None else positive("max_workers", limit)
            if self.inner_max_num_threads is not None:
                threads = str(positive("inner_max_num_threads", self.inner_max_num_threads))
                env = variables(arguments.get("env") or {})
                arguments["env"] = env | dict.fromkeys(THREAD_VARIABLES, threads)
            self._executor = ClusterExecutor(min(count, self._n_jobs), **arguments)

    def submit(
        self, func: Any, callback: Callable[[Future[Any]], None] | None = None
    ) -> Future[Any]:
        try:
            if (executor := self._executor) is None:
                raise RuntimeError("another loop on this joblib back end has failed")
            # Whatever all calls share is also in the first call of each batch.
            function, args, kwargs = func.items[0]
            parts = (function, *args, *kwargs.values())
            future: Future[Any] = executor._submit(func, lambda: payloads.dump(func, parts), (), {})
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
        if self._given is None and (executor := self._executor) is not None:
            self._executor = None
            executor.terminate_workers()
