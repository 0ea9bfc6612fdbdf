"""`ClusterExecutor`: the `concurrent.futures` interface to the cluster."""

from __future__ import annotations

import functools
import getpass
import itertools
import os
import time
import weakref
from collections import deque
from collections.abc import Callable, Generator, Hashable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import Executor, Future
from types import CodeType
from typing import Any, Final, ParamSpec, Self, TypeVar

from mesos_py.base import umask
from mesos_py.builders.containers import docker_container
from mesos_py.builders.tasks import command_info
from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue
from mesos_py.futures import payloads, pickling, worker_code
from mesos_py.futures.core.pool import MAX_WORKERS
from mesos_py.futures.future import CallFuture
from mesos_py.futures.project import project_of
from mesos_py.futures.runner import run_chunk
from mesos_py.futures.session import Session
from mesos_py.futures.settings import (
    CallOptions,
    Duration,
    Settings,
    as_list,
    positive,
    seconds,
    variables,
)
from mesos_py.security.defaults import default_master
from mesos_py.security.identity import Identity
from mesos_py.uploads import Upload

P = ParamSpec("P")
T = TypeVar("T")

DEFAULT_MAX_WORKERS: Final = 100


class ClusterExecutor(Executor):
    """An executor whose workers are tasks on the cluster.

    ```python
    with ClusterExecutor(cpus=1, mem="2GB", max_workers=100) as pool:
        print(list(pool.map(score, samples)))
        model = pool.options(gpus=1, mem="16GB").submit(train, data).result()
    ```

    A duration is a number of seconds, a `timedelta`, a text such as "5m", or `math.inf`.
    """

    def __init__(
        self,
        max_workers: int | None = None,
        *,
        master: str | None = None,
        cpus: float = 1,
        mem: float | str | None = None,
        gpus: int | str = 0,
        resources: Mapping[str, int] | None = None,
        time_limit: Duration | None = None,
        rerun: bool = True,
        preemptible: bool | None = None,
        initializer: Callable[..., object] | None = None,
        initargs: Iterable[Any] = (),
        max_tasks_per_child: int | None = None,
        idle_timeout: Duration = 10,
        agent_timeout: Duration = 60,
        name: str = "futures",
        role: str | None = None,
        user: str | None = None,
        project: bool | str | os.PathLike[str] = False,
        image: str | None = None,
        mounts: Sequence[str] = (),
        python: str | os.PathLike[str] | Sequence[str] | None = None,
        env: Mapping[str, str] | None = None,
        uris: Sequence[str] = (),
        upload: Sequence[str | os.PathLike[str]] | os.PathLike[str] = (),
        upload_exclude: Sequence[str] = (),
        identity: Identity | None = None,
    ) -> None:
        """Connect to the master. Workers start when there are calls.

        Args:
            max_workers: The most workers of each size, by default 100.
            master: Master address. Defaults to MESOS_PY_MASTER, the identity's, or 127.0.0.1:5060.
            cpus: CPUs per worker.
            mem: Memory per worker, in MB or as a size such as "2GB". Defaults to between 1 and
                4 GB per CPU, or less if an agent is too small for that.
            gpus: GPUs per worker, such as 2 or "a100:2". Each raises the default `mem`, by up to
                16 GB.
            resources: Other resources per worker, such as `{"fpgas": 1}`.
            time_limit: How long each call may run. Waiting for a worker does not count.
            rerun: Whether a call runs again after its worker is preempted or lost.
            preemptible: Whether workers give way to other work that is within its
                share. Pass False for long calls. Defaults to the value of `rerun`.
            initializer: A function that each worker process runs before its first call.
            initargs: The arguments of `initializer`.
            max_tasks_per_child: The number of calls after which a worker restarts its process.
            idle_timeout: How long a worker may be idle before it exits.
            agent_timeout: How long calls wait while no agent could run a worker even if it were
                idle. Waiting for a busy cluster has no limit.
            name: Name of the executor's frameworks.
            role: Role to request resources for. Defaults to the identity's, or else `*`.
            user: Unix user of the workers. Defaults to the identity's, or the current user.
            project: True for the project around the current directory, or a project's folder.
                Workers get its files and, without `python` or `image`, its locked packages.
            image: Container image of the workers, which must have the client's Python version.
            mounts: Paths of the agent to mount in the image, as `SOURCE:TARGET[:ro]`.
            python: The workers' interpreter, as a path, a command such as "uv run python", or a
                list of words. Defaults to a compatible one on the agent, or an image's `python3`.
            env: Environment variables of the workers.
            uris: Files to fetch into each worker's directory, from which it imports modules.
            upload: Local files and folders to snapshot now and copy into that directory.
            upload_exclude: Shell patterns for names to leave out of uploaded folders.
            identity: Credentials for the master. Defaults to `Identity.from_environment()`.

        Raises:
            InvalidValue: An argument is invalid.
            TypeError: `initializer` is not callable.
            MasterUnreachable: No master answered within 10 s.
            Refused: The master rejected the framework or the upload.
        """
        self._options = CallOptions().updated(
            cpus=cpus, mem=mem, gpus=gpus, resources=resources, time_limit=time_limit, rerun=rerun
        )
        if not (initializer is None or callable(initializer)):
            raise TypeError("initializer must be a callable")
        initargs, paths, exclude = tuple(initargs), as_list(upload), as_list(upload_exclude)
        if initargs and initializer is None:
            raise InvalidValue("initargs", initargs, "requires initializer")
        if exclude and not (paths or project):
            raise InvalidValue("upload_exclude", upload_exclude, "requires upload")
        container = None
        if image is not None:
            container = docker_container(fields.name("image", image), volumes=as_list(mounts))
        elif mounts:
            raise InvalidValue("mounts", mounts, "requires image")
        root, venv, project_env = project_of(project, python, image)
        python = python or ("python3" if image or venv else None)
        if max_tasks_per_child is not None:
            max_tasks_per_child = positive("max_tasks_per_child", max_tasks_per_child)
        if preemptible is None:
            preemptible = self._options.rerun
        identity = identity or Identity.from_environment(master=master)
        count = DEFAULT_MAX_WORKERS if max_workers is None else max_workers
        # Dask and other libraries read this attribute of the standard executors.
        self._max_workers = positive("max_workers", count, MAX_WORKERS)
        settings = Settings(
            master=textfiles.expand_file_uri("master", master or default_master(identity.defaults)),
            identity=identity,
            name=fields.name("name", name),
            role=(identity.defaults.role or "*") if role is None else fields.name("role", role),
            user=fields.name("user", user or identity.defaults.user or getpass.getuser()),
            max_workers=self._max_workers,
            preemptible=fields.boolean("preemptible", preemptible),
            idle_timeout_s=seconds("idle_timeout", idle_timeout),
            agent_timeout_s=seconds("agent_timeout", agent_timeout),
            max_tasks_per_child=max_tasks_per_child,
            python=worker_code.python_command(python) if python else [],
            env=umask.variables() | project_env | variables({} if env is None else env),
            venv=venv,
            uris=as_list(uris),
            container=container,
            initializer=pickling.dump((initializer, initargs)),
        )
        # Reject a bad variable or URI now, instead of at the first launch.
        command_info(settings.argv, env=settings.env, uris=settings.uris)
        files = None
        if paths or root:
            files = Upload(
                paths, settings.master, user=user, exclude=exclude, identity=identity, project=root
            )
        self._session = Session(settings, files)
        self._options = self._session.with_default_mem(self._options)
        self._session.start(self._options.size)
        self._parent: ClusterExecutor | None = None
        weakref.finalize(self, self._session.abandon)

    def options(
        self,
        *,
        cpus: float | None = None,
        mem: float | str | None = None,
        gpus: int | str | None = None,
        resources: Mapping[str, int] | None = None,
        time_limit: Duration | None = None,
        rerun: bool | None = None,
    ) -> Self:
        """Return a view of this executor that submits calls with different settings.

        Omitted settings stay as they are. Calls of equal size share workers, and shutting down a
        view shuts down the whole executor. Raises InvalidValue.
        """
        view = object.__new__(type(self))
        vars(view).update(vars(self))
        # Keep a reference to the parent executor, which would shut down if it were
        # garbage-collected.
        view._parent = self
        view._options = self._options.updated(
            cpus=cpus, mem=mem, gpus=gpus, resources=resources, time_limit=time_limit, rerun=rerun
        )
        view._options = self._session.with_default_mem(view._options)
        return view

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Pickle `fn(*args, **kwargs)` now, and run it on a worker.

        If the call cannot be pickled, its future has that exception.

        Raises:
            RuntimeError: The executor was shut down.
            BrokenClusterExecutor: Workers of this size cannot run.
        """
        parts = (*args, *kwargs.values())
        return self._submit(fn, lambda: payloads.dump(fn), args, kwargs, parts)

    def cancel(self, future: Future[Any]) -> None:
        """Cancel one call, even if it is running. Does not wait.

        A waiting call is cancelled as by `future.cancel()`. A running call's process group is
        killed, and its future gets `CallCancelled`. A call that ends first keeps its outcome.

        Raises:
            InvalidValue: The future does not come from a `ClusterExecutor`.
        """
        if not isinstance(future, CallFuture):
            raise InvalidValue("future", future, "must come from ClusterExecutor.submit")
        future.stop()

    def map(
        self,
        fn: Callable[..., T],
        *iterables: Iterable[Any],
        timeout: float | None = None,
        chunksize: int = 1,
        buffersize: int | None = None,
        progress: bool | str = False,
    ) -> Iterator[T]:
        """Call `fn` for each item, and return an iterator over the results in order.

        If the iterator raises or is closed, the calls that have not started are cancelled.

        Args:
            fn: A function that takes one argument from each iterable.
            *iterables: The arguments.
            timeout: Seconds from now after which waiting for a result raises TimeoutError.
            chunksize: Items per call. A chunk fails, times out and runs again as a whole.
            buffersize: The most calls to submit ahead of the iterator. By default, all of them.
            progress: True or a label, to show a progress bar on stderr.
        """
        chunksize = positive("chunksize", chunksize)
        if buffersize is not None:
            buffersize = positive("buffersize", buffersize)
        deadline_s = None if timeout is None else time.monotonic() + timeout
        label = getattr(fn, "__name__", "map") if progress is True else progress or ""
        calls = self._submit_chunks(fn, zip(*iterables, strict=False), chunksize, label)
        return _results(deque(itertools.islice(calls, buffersize)), calls, deadline_s)

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Accept no further calls, and release the workers once the submitted calls have ended.

        Args:
            wait: Whether to block until the calls end. Ctrl-C meanwhile terminates the executor.
            cancel_futures: Whether to cancel the calls that have not started.
        """
        self._session.shutdown(wait=wait, cancel=cancel_futures)

    def terminate_workers(self) -> None:
        """Shut down now. Cancels waiting calls, and fails running ones."""
        self._session.terminate()

    def kill_workers(self) -> None:
        """Do the same as `terminate_workers`, which already kills running calls with SIGKILL."""
        self.terminate_workers()

    def __exit__(self, *exc_info: Any) -> None:
        if isinstance(exc_info[1], KeyboardInterrupt):
            self.terminate_workers()
        else:
            self.shutdown()

    def __reduce__(self) -> str:
        raise TypeError("cannot pickle a ClusterExecutor: only its own process can submit calls")

    def _submit(
        self,
        fn: object,
        pickled: Callable[[], payloads.Payload],
        args: tuple[Any, ...],
        kwargs: Mapping[str, Any],
        parts: Iterable[object] = (),
    ) -> CallFuture:
        self._session.require_open()
        try:
            payload = pickled() + payloads.dump((args, kwargs), parts)
        except Exception as error:
            error.add_note("The call's function or one of its arguments cannot be pickled.")
            future = CallFuture()
            future.fail(error)
            return future
        key = _key_of(fn)
        self._session.modules.update(key if isinstance(key, CodeType) else None)
        return self._session.submit(key, payload, self._options)

    def _submit_chunks(
        self, fn: Callable[..., Any], items: Iterator[Any], chunksize: int, label: str
    ) -> Generator[CallFuture]:
        function = functools.cache(lambda: payloads.dump(functools.partial(run_chunk, fn)))
        bar = None
        if label:
            from mesos_py.futures.progress import MapProgress

            bar = MapProgress(label)
        try:
            while chunk := list(itertools.islice(items, chunksize)):
                future = self._submit(fn, function, (chunk,), {}, chunk[0])
                if bar is not None:
                    bar.add(future, len(chunk))
                yield future
        finally:
            if bar is not None:
                bar.all_added()


def _results(
    futures: deque[CallFuture], more: Generator[CallFuture], deadline_s: float | None
) -> Iterator[Any]:
    try:
        while futures:
            futures[0].result(None if deadline_s is None else deadline_s - time.monotonic())
            futures.extend(itertools.islice(more, 1))
            # Keep no reference to a result that has been yielded.
            results = futures.popleft().result()
            results.reverse()
            while results:
                yield results.pop()
    finally:
        more.close()
        while futures:
            futures.pop().abandon()


def _key_of(function: object) -> Hashable:
    """Return a key that identifies a function's code, without keeping its bound data alive."""
    while isinstance(function, functools.partial):
        function = function.func
    code = getattr(function, "__code__", None)
    if isinstance(code, CodeType):
        return code
    return str(getattr(function, "__qualname__", type(function)))
