"""`MesosCluster`: a Dask scheduler in this process, with workers that run as tasks."""

from __future__ import annotations

import asyncio
import json
import math
import sys
from collections.abc import Awaitable, Iterable, Mapping, Sequence
from typing import Any, Final

import dask.config
from dask.utils import parse_bytes
from distributed import Adaptive, Scheduler, Security, SpecCluster
from distributed.core import Status
from distributed.utils import NoOpAwaitable
from tornado.ioloop import IOLoop, PeriodicCallback
from tornado.iostream import IOStream

from frameworks.common.executor_pool import ExecutorSize
from frameworks.common.worker_pool import MAX_WORKERS
from frameworks.dask import settings, worker
from frameworks.runtime.addresses import own_address
from frameworks.runtime.elastic_workers import ElasticWorkers, WorkerCommand, resolve_master
from frameworks.runtime.task_secrets import is_secure
from mesos_py.builders.tasks import command_info
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.security.defaults import default_master
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs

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
        cpus: float = 1,
        mem: float | str = 1024,
        *,
        n_workers: int = 0,
        name: str | None = None,
        role: str | None = None,
        user: str | None = None,
        python: str | None = None,
        env: Mapping[str, str] | None = None,
        uris: Sequence[str] = (),
        host: str | None = None,
        security: Security | bool | None = None,
        identity: Identity | None = None,
        scheduler_options: Mapping[str, Any] | None = None,
        worker_options: Mapping[str, Any] | None = None,
        silence_logs: int | bool = 30,
        asynchronous: bool = False,
        loop: IOLoop | None = None,
    ) -> None:
        """Start the scheduler and subscribe to the master.

        Args:
            master: Master address. Defaults to MESOS_PY_MASTER, the identity's, or 127.0.0.1:5060.
            cpus: CPUs per worker. A worker has one thread per whole CPU, and at least one.
            mem: Memory per worker, in MB or as a size such as "4GiB".
            n_workers: Initial number of workers.
            name: Name of the cluster and its framework.
            role: Role to request resources for. Defaults to the identity's, or else `*`.
            user: Unix user of the workers. Defaults to the current user.
            python: Interpreter on the agents. Defaults to the path of this one.
            env: Environment variables of the workers.
            uris: Files to fetch into each worker's directory.
            host: Address at which workers reach the scheduler. Defaults to this machine's address
                on the route to the master.
            security: Dask's TLS settings, or True for a temporary certificate, which is the default
                on a secure cluster.
            identity: Credentials for the master. Defaults to `Identity.from_environment()`.
            scheduler_options: Arguments for `distributed.Scheduler`.
            worker_options: JSON-serializable arguments for `distributed.Nanny`.
            silence_logs: Minimum level of the scheduler's log messages, or False for all.
            asynchronous: Whether the cluster is used with `async with`.
            loop: Event loop to run on.

        Raises:
            InvalidValue: An argument is invalid.
            MasterUnreachable: No master answered within 10 s.
            Refused: The master rejected the framework.
        """
        identity = identity or Identity.from_environment()
        self._private = is_secure(identity)
        self._size = settings.worker_size(cpus, mem)
        self._target = settings.worker_count("n_workers", n_workers)
        security = settings.choose_security(security, self._private)
        self._settings = settings.worker_settings(
            self._size, worker_options or {}, security, private=self._private
        )
        # -P: files in the sandbox must not shadow our modules.
        self._argv = [python or sys.executable, "-P", "-m", worker.MODULE]
        self._env, self._uris = dict(env or {}), [uris] if isinstance(uris, str) else list(uris)
        # Report invalid variables and URIs now instead of at the first launch.
        command_info(self._argv, env=self._env, uris=self._uris)
        self._host = host
        self._failure: MesosPyError | None = None
        self._pool = ElasticWorkers(
            resolve_master(master or default_master(identity.defaults)),
            identity,
            engine="dask",
            name=name or "dask",
            role=(identity.defaults.role or "*") if role is None else role,
            user=user or "",
            size=self._size,
            command=self._command,
            failed=self._failed,
        )
        options = {
            "port": 0,
            "protocol": "tls" if security.require_encryption else "tcp",
            "security": security,
            "dashboard": not self._private,
            **(scheduler_options or {}),
        }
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
            self._pool.stop()
            if not asynchronous:
                self._loop_runner.stop()
            raise

    @property
    def framework_id(self) -> str:
        """The ID of the cluster's framework, for commands such as `mesos-py explain`."""
        return self._pool.framework_id

    def scale(  # type: ignore[override]
        self, n: int = 0, memory: str | int | None = None, cores: int | None = None
    ) -> Awaitable[None] | None:
        """Keep `n` workers running, or enough for a total of `memory` or `cores`.

        Surplus workers move their data to the others first. Lost workers are replaced.
        """
        if memory is not None:
            n = max(n, math.ceil(parse_bytes(memory) / self._memory_per_worker()))
        if cores is not None:
            n = max(n, math.ceil(cores / self._threads_per_worker()))
        if self.status != Status.closing:
            self._raise_failure()
            if self.status == Status.closed:
                raise MesosPyError("the cluster is closed")
            self._target = settings.worker_count("n", n)
            if self.status == Status.running:
                self.loop.add_callback(self._resize)
        return NoOpAwaitable() if self.asynchronous else None

    scale_up = scale

    async def scale_down(self, workers: Iterable[str]) -> None:
        """Remove workers by name and lower the target accordingly."""
        names = set(workers)
        self._target = max(0, self._target - len(names))
        # Among those that have not started, the pool drops the ones without a task first.
        started = {each.name for each in self._pool.view.workers if each.state != "starting"}
        self._pool.scale(self._target, retire=names & started)

    def adapt(
        self,
        Adaptive: type[Adaptive] = Adaptive,  # noqa: N803
        minimum: float = 0,
        maximum: float = math.inf,
        *args: Any,
        **kwargs: Any,
    ) -> Adaptive:
        """Scale with the scheduler's load. Takes the arguments of `SpecCluster.adapt`."""
        maximum = settings.worker_count("maximum", MAX_WORKERS if maximum == math.inf else maximum)
        minimum = settings.worker_count("minimum", minimum)
        if minimum > maximum:
            raise InvalidValue("minimum", minimum, f"must be at most {maximum} (maximum)")
        return super().adapt(Adaptive, minimum, maximum, *args, **kwargs)

    @property
    def plan(self) -> set[str]:
        """The names of the intended workers, with placeholders for those that await resources."""
        active = self._pool.view.active[: self._target]
        return {*active, *(f"pending-{number}" for number in range(len(active), self._target))}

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

    async def _start(self) -> None:
        if self.status != Status.created:
            await super()._start()
            return
        try:
            master_host = await asyncio.to_thread(self._pool.start)
            self._host = self._host or own_address(master_host, "host")
        except BaseException:
            await self._close()
            raise
        self.periodic_callbacks["observe"] = PeriodicCallback(self._observe, _OBSERVE_EVERY_MS)
        await super()._start()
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
                await asyncio.to_thread(self._pool.stop)
            except RuntimeError:
                # Threads are unavailable when Dask closes the cluster at exit.
                self._pool.stop()

    async def _wait_for_workers(self, n_workers: int = 0, timeout: float | None = None) -> None:  # noqa: ASYNC109
        try:
            await super()._wait_for_workers(n_workers, timeout)
        finally:
            self._raise_failure()

    def _threads_per_worker(self) -> int:
        return int(self._settings["nanny"]["nthreads"])

    def _memory_per_worker(self) -> int:
        return self._size.mem_mb * settings.MB

    # --- Internals -------------------------------------------------------------------------------

    def _create_scheduler(self, **options: Any) -> Scheduler:
        options = {"host": self._host, **options}
        if self._private and not options["dashboard"]:
            with dask.config.set(settings.PRIVATE_HTTP):
                return Scheduler(**{"dashboard_address": "127.0.0.1:0", **options})
        return Scheduler(**options)

    def _resize(self) -> None:
        self._observe()
        self._pool.scale(self._target)

    def _observe(self) -> None:
        workers = self.scheduler.workers.values()
        self._pool.observe({str(ws.name): bool(ws.processing or ws.has_what) for ws in workers})
        waiting = self.scheduler.queued or self.scheduler.unrunnable
        if waiting or any(ws.processing for ws in workers):
            self._pool.working()

    def _command(self, name: str, host: str, size: ExecutorSize) -> WorkerCommand:
        address = self.scheduler.contact_address or self.scheduler.address
        nanny = {**self._settings["nanny"], "name": name, "scheduler_ip": address}
        nanny = settings.listening_options(address, nanny) | nanny
        variable = {worker.SETTINGS_VARIABLE: json.dumps({**self._settings, "nanny": nanny})}
        if self.security.require_encryption:
            return WorkerCommand(self._argv, self._env, variable, self._uris)
        return WorkerCommand(self._argv, self._env | variable, {}, self._uris)

    def _failed(self, error: MesosPyError) -> None:
        log.error("closing the Dask cluster", reason=error.message)
        self._failure = error
        self.loop.add_callback(self._close)

    def _raise_failure(self, raised: BaseException | None = None) -> None:
        if self._failure is not None and raised is not self._failure:
            raise self._failure
