"""`MesosCluster`: a Dask scheduler in this process, with workers that run as tasks."""

from __future__ import annotations

import asyncio
import math
import os
from collections.abc import Awaitable, Callable, Generator, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, Never, Self

import dask.config
from dask.utils import parse_bytes
from distributed import Adaptive, KilledWorker, Scheduler, SchedulerPlugin, Security, SpecCluster
from distributed.core import Status
from distributed.deploy.cluster import Cluster
from distributed.scheduler import WorkerState
from distributed.utils import NoOpAwaitable
from tornado.ioloop import IOLoop, PeriodicCallback
from tornado.iostream import IOStream

from frameworks.common.worker_pool import WorkerView
from frameworks.dask import pages, settings, tls_errors, worker
from frameworks.dask.advice import Advice
from frameworks.dask.program import WorkerProgram
from frameworks.dask.sizing import MB, Sizing, whole_number
from frameworks.runtime.addresses import own_address
from frameworks.runtime.elastic_workers import ElasticWorkers, WorkerCommand, resolve_master
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.pools.core.executor_pool import ExecutorSize
from mesos_py.pools.task_secrets import is_secure
from mesos_py.scheduler.default_sizes import default_mem
from mesos_py.security.defaults import default_master
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.uploads import Upload

log = logs.get("dask")

_OBSERVE_EVERY_MS: Final = 500


def _close_streams_on_cancel(listener: object) -> None:
    """Close a connection whose TLS handshake is cancelled by the end of the event loop.

    Dask would leave its socket open, and workers that are retiring connect until the very end.
    """
    server = getattr(listener, "tcp_server", None)
    if server is None:
        return
    handle_stream = server.handle_stream

    async def handle(stream: IOStream, address: object) -> None:
        try:
            await handle_stream(stream, address)
        except asyncio.CancelledError:
            stream.close()
            raise

    server.handle_stream = handle


def _task_of(state: WorkerState) -> str:
    """Return the name of the mesos-py task that runs a worker named TASK-INDEX."""
    return str(state.name).rpartition("-")[0]


def _as_list(given: Iterable[Any] | os.PathLike[str] | None) -> list[Any]:
    if isinstance(given, Iterable) and not isinstance(given, str | bytes | os.PathLike):
        return list(given)
    return [] if given is None else [given]


def _upload_of(
    upload: Iterable[Any] | os.PathLike[str],
    upload_exclude: Sequence[str],
    master: str,
    user: str | None,
    identity: Identity,
) -> Upload | None:
    """Return the upload of the user's files, if there are any. Raises InvalidValue."""
    paths, exclude = _as_list(upload), _as_list(upload_exclude)
    if exclude and not paths:
        raise InvalidValue("upload_exclude", upload_exclude, "requires upload")
    return Upload(paths, master, user=user, exclude=exclude, identity=identity) if paths else None


class _SchedulerEvents(SchedulerPlugin):
    """A Dask plugin that reports the Dask scheduler's shutdown and logged events."""

    name = "mesos-py"

    def __init__(self, closing: Callable[[], None], logged: Callable[[str, Any], None]) -> None:
        self._closing = closing
        self._logged = logged

    async def before_close(self) -> None:
        self._closing()

    def log_event(self, topic: str, msg: Any) -> None:
        self._logged(topic, msg)


class MesosCluster(SpecCluster):
    """A Dask cluster on mesos-py.

    ```python
    with MesosCluster(cpus=2, mem=4096) as cluster, Client(cluster) as client:
        cluster.adapt(maximum=20)
        print(client.submit(sum, [1, 2]).result())
    ```

    If workers cannot start or the framework is removed, the cluster closes, which cancels all
    futures. `scale`, `wait_for_workers` and leaving the `with` block then raise the MesosPyError.
    """

    scheduler: Scheduler
    loop: IOLoop
    _supports_scaling = True

    def __init__(
        self,
        master: str | None = None,
        cpus: float | None = None,
        mem: float | str | None = None,
        *,
        cores: int | None = None,
        memory: float | str | None = None,
        processes: int | None = None,
        gpus: int | str = 0,
        resources: Mapping[str, int] | None = None,
        n_workers: int = 0,
        name: str | None = None,
        role: str | None = None,
        user: str | None = None,
        image: str | None = None,
        mounts: Sequence[str] = (),
        python: str | None = None,
        env: Mapping[str, str] | None = None,
        uris: Sequence[str] = (),
        upload: Sequence[str | os.PathLike[str]] | os.PathLike[str] = (),
        upload_exclude: Sequence[str] = (),
        host: str | None = None,
        security: Security | bool | None = None,
        identity: Identity | None = None,
        scheduler_options: Mapping[str, Any] | None = None,
        worker_options: Mapping[str, Any] | None = None,
        silence_logs: int | bool = 30,
        asynchronous: bool = False,
        loop: IOLoop | None = None,
        **unsupported: Never,
    ) -> None:
        """Start the scheduler and subscribe to the master.

        Args:
            master: Master address. Defaults to MESOS_PY_MASTER, the identity's, or 127.0.0.1:5060.
            cpus: CPUs per task, by default 1. A task has a thread per whole CPU, and at least one.
            mem: Memory per task, in MB or as a size such as "4GiB". Defaults to 1 GiB per thread.
            cores: dask-jobqueue's name for `cpus`.
            memory: dask-jobqueue's name for `mem`. A number is in bytes.
            processes: Workers per task, which divide its threads and memory. Defaults to 1, or
                with `cores` as in dask-jobqueue: one per core up to 4, then about sqrt(cores).
            gpus: GPUs per task, such as 2 or "a100:2". Its workers divide them, and have them as
                the Dask resource `GPU`. Each raises the default memory, by up to 16 GB.
            resources: Other devices or custom resources per task, such as `{"fpgas": 1}`. They
                are divided likewise, and keep their names in Dask.
            n_workers: Initial number of workers.
            name: Name of the cluster and its framework.
            role: Role to request resources for. Defaults to the identity's, or else `*`.
            user: Unix user of the workers. Defaults to the current user.
            image: Container image of the workers, which must have mesos-py and Dask.
            mounts: Paths of the agent to mount in the image, as `SOURCE:TARGET[:ro]`.
            python: The workers' interpreter. Defaults to this one's path, or an image's `python3`.
            env: Environment variables of the workers.
            uris: Files to fetch into each worker's directory, from which it imports modules.
            upload: Local files and folders to snapshot and copy into each worker's directory.
            upload_exclude: Shell patterns for names to leave out of uploaded folders.
            host: Address at which workers reach the scheduler. Defaults to this machine's address
                on the route to the master.
            security: Dask's TLS settings, or True for a temporary certificate, which is the
                default. Only a cluster without security allows False, which turns TLS off.
            identity: Credentials for the master. Defaults to `Identity.from_environment()`.
            scheduler_options: Arguments for `distributed.Scheduler`.
            worker_options: JSON-serializable arguments for `distributed.Nanny`.
            silence_logs: Minimum level of the scheduler's log messages, or False for all.
            asynchronous: Whether the cluster is used with `async with`.
            loop: Event loop to run on.
            **unsupported: Raise TypeError, which names the replacement of a dask-jobqueue argument.

        Raises:
            InvalidValue: An argument is invalid.
            MasterUnreachable: No master answered within 10 s.
            Refused: The master rejected the framework or the upload.
        """
        settings.reject_arguments(unsupported)
        identity = identity or Identity.from_environment(master=master)
        self._private = is_secure(identity)
        sizing = partial(
            Sizing.of,
            cpus,
            mem,
            cores=cores,
            memory=memory,
            processes=processes,
            gpus=gpus,
            resources=resources,
        )
        self._sizing, master = sizing(), resolve_master(master or default_master(identity.defaults))
        role = (identity.defaults.role or "*") if role is None else role
        if number := self._sizing.task.gpu_request.number:
            request = gpus if isinstance(gpus, str) else number
            mem_mb = default_mem(master, role, None, request, identity=identity)
            self._sizing = sizing(gpu_mem_mb=mem_mb)
        container = settings.container_of(image, _as_list(mounts))
        # The target size of the cluster, in mesos-py tasks rather than Dask workers.
        self._target = self._sizing.tasks_for("n_workers", n_workers)
        self._program = WorkerProgram(python, env or {}, _as_list(uris), in_image=bool(image))
        tls_errors.install()
        security = settings.choose_security(security, self._private)
        self._settings = settings.worker_settings(
            self._sizing, worker_options or {}, self._program.env, security
        )
        options = settings.scheduler_settings(
            scheduler_options or {}, host, security, private=self._private
        )
        self._upload = _upload_of(upload, upload_exclude, master, user, identity)
        self._failure: MesosPyError | None = None
        self._advice = Advice(self._sizing)
        self._pool = ElasticWorkers(
            master,
            identity,
            engine="dask",
            name=name or "dask",
            role=role,
            user=user or "",
            size=self._sizing.task,
            command=self._command,
            failed=self._failed,
            out_of_memory=self._advice.out_of_memory,
            container=container,
        )
        try:
            super().__init__(
                scheduler={"cls": self._create_scheduler, "options": options},
                security=security,
                name=name,
                silence_logs=silence_logs,
                asynchronous=asynchronous,
                loop=loop,
            )
        except BaseException:
            self._release()
            if not asynchronous:
                self._loop_runner.stop()
            raise

    @property
    def framework_id(self) -> str:
        """The ID of the cluster's framework, for commands such as `mesos-py explain`."""
        return self._pool.framework_id

    @property
    def workers(self) -> dict[str, WorkerView]:
        """The cluster's launched tasks by ID, except those that are shutting down.

        Each value has the attributes `name`, `host` and `state`.
        """
        launched = () if self.status == Status.closed else self._pool.view.workers
        tasks = {each.name: each for each in launched if each.state != "retiring"}
        # Take each worker's state from the Dask scheduler, which is more current than the worker
        # pool.
        for name, busy in self._registered(tasks).items():
            tasks[name] = replace(tasks[name], state="busy" if busy else "idle")
        return tasks

    @workers.setter
    def workers(self, value: object) -> None:
        """Ignore the initial value that `SpecCluster` assigns."""

    def scale(  # type: ignore[override]
        self,
        n: int | None = None,
        memory: str | int | None = None,
        cores: int | None = None,
        *,
        jobs: int = 0,
    ) -> Awaitable[None] | None:
        """Set the size of the cluster.

        Give the size as `n` workers, `jobs` mesos-py tasks, total `memory` or total `cores`. If
        several are given, the largest applies. The size is rounded up to whole tasks. Surplus
        workers move their data to the others first. Lost workers are replaced.
        """
        n = n or 0
        if memory is not None:
            n = max(n, math.ceil(parse_bytes(memory) / self._memory_per_worker()))
        if cores is not None:
            n = max(n, math.ceil(cores / self._threads_per_worker()))
        if self.status != Status.closing:
            self._raise_failure()
            if self.status == Status.closed:
                raise MesosPyError("the cluster is closed")
            self._target = max(self._sizing.tasks_for("n", n), whole_number("jobs", jobs))
            if self.status == Status.running:
                self.loop.add_callback(self._resize)
        return NoOpAwaitable() if self.asynchronous else None

    scale_up = scale

    async def scale_down(self, workers: Iterable[str]) -> None:
        """Remove tasks, given by task or worker name, and lower the cluster's target size."""
        names, retire = set(workers), set()
        running = names & {str(ws.name) for ws in self.scheduler.workers.values()}
        for task in self._pool.view.workers:
            own = set(self._sizing.worker_names(task.name))
            if task.name in names:
                names = names - {task.name} | own
            # Retire a task if one of its connected workers is named, or if all its workers are
            # named and it has started. `Adaptive` can name an unconnected worker of a task that is
            # still needed. Such names only lower the target, so that the pool can drop unlaunched
            # tasks first.
            if own & running or (own <= names and task.state != "starting"):
                names -= own
                retire.add(task.name)
        self._target = max(0, self._target - len(retire) - len(names) // self._sizing.processes)
        self._pool.scale(self._target, retire=retire)

    def adapt(
        self,
        Adaptive: type[Adaptive] = Adaptive,  # noqa: N803
        minimum: float = 0,
        maximum: float = math.inf,
        *args: Any,
        minimum_jobs: int | None = None,
        maximum_jobs: int | None = None,
        **kwargs: Any,
    ) -> Adaptive:
        """Scale the cluster automatically with the Dask scheduler's load.

        Takes the arguments of `SpecCluster.adapt`, plus `minimum_jobs` and `maximum_jobs`, which
        bound the number of mesos-py tasks.
        """
        processes, limit = self._sizing.processes, self._sizing.max_workers
        maximum = whole_number("maximum", limit if maximum == math.inf else maximum, 0, limit)
        minimum = whole_number("minimum", minimum, 0, limit)
        if minimum_jobs is not None:
            minimum = max(minimum, processes * whole_number("minimum_jobs", minimum_jobs))
        if maximum_jobs is not None:
            maximum = min(maximum, processes * whole_number("maximum_jobs", maximum_jobs))
        if processes > 1:
            kwargs.setdefault("worker_key", _task_of)
        if minimum > maximum:
            by_jobs = maximum_jobs is not None and maximum == processes * maximum_jobs
            bound = f"maximum_jobs={maximum_jobs}" if by_jobs else f"maximum={maximum}"
            field, unit = "minimum", 1
            if minimum == processes * (minimum_jobs or 0):
                field, unit = "minimum_jobs", processes
            reason = f"must be at most {maximum // unit} ({bound})"
            raise InvalidValue(field, minimum // unit, reason)
        return super().adapt(Adaptive, minimum, maximum, *args, **kwargs)

    @property
    def plan(self) -> set[str]:
        """The names of the intended workers, with placeholders for those that await resources."""
        active = self._pool.view.active[: self._target]
        tasks = [*active, *(f"pending-{number}" for number in range(len(active), self._target))]
        return {name for task in tasks for name in self._sizing.worker_names(task)}

    @property
    def requested(self) -> set[str]:
        """The same as `plan`, because the pool requests every intended worker."""
        return self.plan

    def __exit__(self, *exc_info: Any) -> None:
        super().__exit__(*exc_info)
        self._raise_failure(exc_info[1])

    async def __aexit__(self, *exc_info: Any) -> None:
        await super().__aexit__(*exc_info)
        self._raise_failure(exc_info[1])

    # --- SpecCluster hooks -----------------------------------------------------------------------

    # `_pool` starts and stops the workers. The next three overrides keep SpecCluster from doing so.

    def __await__(self) -> Generator[Any, Any, Self]:
        if self.status in (Status.created, Status.starting):
            yield from self._start().__await__()
        return self

    async def _correct_state_internal(self) -> None:
        self._correct_state_waiting = None

    def _update_worker_status(self, op: str, msg: Any) -> None:
        Cluster._update_worker_status(self, op, msg)

    def _scaling_status(self) -> str:
        # Dask's notebook widget reads the number of requested workers from `worker_spec`.
        self.worker_spec: dict[str, Any] = {name: {} for name in self.plan}
        return str(super()._scaling_status())

    async def _start(self) -> None:
        if self.status != Status.created:
            await super()._start()
            return
        try:
            master_host = await asyncio.to_thread(self._pool.start)
            options = self.scheduler_spec["options"]
            if not options["host"] and not options.get("interface"):
                options["host"] = own_address(master_host, "host")
            if self._upload is not None:
                await asyncio.to_thread(self._upload.open)
                self._program.uris.append(self._upload.uri)
        except BaseException:
            await self._close()
            raise
        self.periodic_callbacks["observe"] = PeriodicCallback(self._observe, _OBSERVE_EVERY_MS)
        await super()._start()
        self.scheduler.add_plugin(_SchedulerEvents(self._scheduler_closing, self._on_event))
        for listener in self.scheduler.listeners:
            _close_streams_on_cancel(listener)
        self._resize()

    async def _close(self) -> None:
        # Scale down first, or the pool would replace the workers that the scheduler closes.
        self._pool.scale(0)
        try:
            await super()._close()
        finally:
            try:
                await asyncio.to_thread(self._release)
            except RuntimeError:
                # Threads are unavailable when Dask closes the cluster at exit.
                self._release()

    async def _wait_for_workers(self, n_workers: int = 0, timeout: float | None = None) -> None:  # noqa: ASYNC109
        try:
            await super()._wait_for_workers(n_workers, timeout)
        finally:
            self._raise_failure()

    def _threads_per_worker(self) -> int:
        return int(self._settings["nanny"]["nthreads"])

    def _memory_per_worker(self) -> int:
        return self._sizing.worker_bytes

    # --- Internals -------------------------------------------------------------------------------

    def _create_scheduler(self, **options: Any) -> Scheduler:
        if self._private and not options["dashboard"]:
            with dask.config.set(settings.PRIVATE_HTTP):
                return Scheduler(**{"dashboard_address": "127.0.0.1:0", **options})
        scheduler = Scheduler(**options)
        pages.keep_to_own_account(scheduler.http_server)
        return scheduler

    def _scheduler_closing(self) -> None:
        """Close the cluster when the Dask scheduler shuts down, as after its `idle_timeout`."""

        async def close() -> None:
            await self.scheduler.finished()
            await self._close()

        if self.status == Status.running:
            log.warning("closing the Dask cluster", reason="its scheduler has shut down")
            self._pool.scale(0)
            # Otherwise, SpecCluster would try to reach the closed scheduler until it timed out.
            self.shutdown_scheduler = False
            self.loop.add_callback(close)

    def _release(self) -> None:
        self._pool.stop()
        if self._upload is not None:
            self._upload.close()

    def _resize(self) -> None:
        self._observe()
        self._pool.scale(self._target)

    def _registered(self, tasks: Iterable[str]) -> dict[str, bool]:
        """Map each task whose workers are all connected to whether it has any work or data."""
        complete = {}
        for task in tasks:
            # Look up workers by name, because iterating over the Dask scheduler's dictionaries from
            # another thread is unsafe.
            addresses = map(self.scheduler.aliases.get, self._sizing.worker_names(task))
            states = [self.scheduler.workers.get(address or "") for address in addresses]
            if all(states):
                complete[task] = any(ws.processing or ws.has_what for ws in states if ws)
        return complete

    def _observe(self, *started: str) -> None:
        # Report a task as registered only if all of its Dask workers are connected. The worker pool
        # then replaces a task if one of its workers stays disconnected.
        complete = self._registered(task.name for task in self._pool.view.workers)
        self._pool.observe(dict.fromkeys(started, True) | complete)
        workers = self.scheduler.workers.values()
        waiting = self.scheduler.queued or self.scheduler.unrunnable
        if waiting or any(ws.processing for ws in workers):
            self._pool.working()

    def _command(self, name: str, host: str, size: ExecutorSize) -> WorkerCommand:
        address = self.scheduler.contact_address or self.scheduler.address
        nanny = {**self._settings["nanny"], "scheduler_ip": address}
        nanny = settings.listening_options(address, nanny) | nanny
        given = {**self._settings, "nanny": nanny, "names": self._sizing.worker_names(name)}
        given["devices"] = dict(size.devices)
        return self._program.command(given, secret=self.security.require_encryption)

    def _failed(self, error: MesosPyError) -> None:
        log.error("closing the Dask cluster", reason=error.message)
        self._failure = error
        self.loop.add_callback(self._close)

    def _on_event(self, topic: str, msg: Any) -> None:
        if topic == "worker-restart-memory":
            reason = f"its nanny restarted it at {msg['rss'] // MB} MB"
            self._advice.out_of_memory(msg["worker"], reason)
        elif topic == worker.UNREADABLE_TOPIC:
            name = msg["name"]
            # The worker is about to exit. Record that it did connect, so that the exit is not
            # counted as a failure to start.
            self._observe(name if self._sizing.processes == 1 else name.rpartition("-")[0])
            self._advice.cannot_unpickle(name, msg["cause"])
        elif topic == worker.SHADOWED_TOPIC:
            self._advice.shadowed(msg["module"])

    def _raise_failure(self, raised: BaseException | None = None) -> None:
        if isinstance(raised, KilledWorker):
            self._advice.add_notes(raised)
        if self._failure is not None and raised is not self._failure:
            raise self._failure
