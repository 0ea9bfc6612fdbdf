"""`register_joblib`, in a module that can be imported even if joblib is not installed."""

from __future__ import annotations

import functools
import inspect
from typing import Any

from mesos_py.futures.executor import ClusterExecutor


def register_joblib(executor: ClusterExecutor | None = None, **arguments: Any) -> None:
    """Add the joblib back end `mesos`.

    ```python
    register_joblib(mem="2GB")
    with joblib.parallel_config(backend="mesos", n_jobs=50):
        search.fit(samples, labels)
    ```

    Args:
        executor: The executor to use, which stays open. By default, the back end creates one
            with `n_jobs` workers.
        **arguments: Arguments for `ClusterExecutor`, or for the `options` of a given executor.
            `parallel_config` and `Parallel` accept them too.
    """
    import joblib

    from mesos_py.futures.joblib_backend import ClusterBackend

    inspect.signature(ClusterExecutor if executor is None else executor.options).bind(**arguments)
    backend = functools.partial(ClusterBackend, executor=executor, **arguments)
    joblib.register_parallel_backend("mesos", backend)
