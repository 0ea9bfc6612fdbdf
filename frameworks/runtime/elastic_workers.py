"""A framework that keeps a third-party engine's workers running as tasks."""

from __future__ import annotations

import contextlib
import getpass
import sys
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from frameworks.common.worker_pool import WorkerPool, WorkerView
from mesos_py import (
    TASK_FAILED,
    FrameworkInfo,
    MasterInfo,
    MesosPyError,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
    command_task,
)
from mesos_py.config import textfiles
from mesos_py.constraints import can_run
from mesos_py.model.gpu_models import model_labels
from mesos_py.pools.core.executor_pool import ExecutorSize, LaunchExecutor, LostExecutor
from mesos_py.pools.pool_scheduler import PoolScheduler
from mesos_py.security.defaults import default_master
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.v1.types_pb2 import ContainerInfo

log = logs.get("workers")

# The longest grace period that a revocation allows.
GRACE_S: Final = 30.0
# With a target of zero, no worker remains to take over the work.
_LAST_GRACE_S: Final = 3.0
# Short, because the engine's coordinator runs in this process and cannot be recovered.
_FAILOVER_S: Final = 60.0
_CONNECT_S: Final = 10.0
_WARN_AFTER_S: Final = 15.0


@dataclass(frozen=True, slots=True)
class WorkerCommand:
    """How to start one worker."""

    argv: Sequence[str]
    env: Mapping[str, str]
    secret_env: Mapping[str, str] = field(repr=False)
    uris: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class PoolView:
    """A snapshot of the workers, and the reason why some are missing."""

    workers: tuple[WorkerView, ...] = ()
    waiting: str = ""

    @property
    def active(self) -> list[str]:
        """The names of the workers that are not retiring."""
        return [each.name for each in self.workers if each.state != "retiring"]


def resolve_master(master: str | None) -> str:
    """Return `master`, or else MESOS_PY_MASTER, the identity's master or the default."""
    given = master or default_master()
    return textfiles.expand_file_uri("master", given)


def default_python(*, in_image: bool) -> str:
    """Return the default Python interpreter for workers."""
    return "python3" if in_image else sys.executable


class ElasticWorkers(PoolScheduler[WorkerPool]):
    """A scheduler that runs a `WorkerPool` on the cluster. Methods may be called from any thread.

    The callbacks all run on one internal thread.

    Args:
        command: Called with a worker's name, host and size to build the worker's command.
        failed: Called at most once, if no further workers can be started.
        out_of_memory: Called with a worker's name and the agent's message after each OOM kill.
    """

    def __init__(
        self,
        master: str,
        identity: Identity,
        *,
        engine: str,
        name: str,
        role: str,
        user: str,
        size: ExecutorSize,
        command: Callable[[str, str, ExecutorSize], WorkerCommand],
        failed: Callable[[MesosPyError], None],
        out_of_memory: Callable[[str, str], None],
        container: ContainerInfo | None = None,
    ) -> None:
        """Create the framework without connecting. Raises InvalidValue."""
        self.view = PoolView()
        self._command = command
        self._failed = failed
        self._out_of_memory = out_of_memory
        framework = FrameworkInfo(
            name=name,
            user=user or identity.defaults.user or getpass.getuser(),
            roles=[role],
            failover_timeout=_FAILOVER_S,
            checkpoint=True,
        )
        # Lets replacements start while drained workers are still retiring.
        framework.capabilities.add(type=FrameworkInfo.Capability.TASK_KILLING_STATE)
        if "gpus" in dict(size.devices):
            framework.capabilities.add(type=FrameworkInfo.Capability.GPU_RESOURCES)
        self._container = container
        # Override the image's default user, which could not write to the sandbox.
        self._user = None if container is None else framework.user
        super().__init__(
            WorkerPool(f"{engine}-worker", size),
            framework,
            master,
            identity,
            connect_timeout_s=_CONNECT_S,
            thread_name=f"{engine} worker pool",
        )
        self._driver.set_filters(constraints=can_run(container, size.gpu_request.model, mixed=True))
        self._answered = threading.Event()
        self._master_host: str | None = None
        self._started = False
        self._last_failed = ""
        self._warn_at_s: float | None = None

    @property
    def framework_id(self) -> str:
        return self._driver.framework_id

    def start(self) -> str:
        """Subscribe and return the master's host. Raises MasterUnreachable or Refused."""
        self._started = True
        self._core.start()
        self._driver.start()
        self._answered.wait()
        if self._master_host is None:
            self._driver.join()
            raise MesosPyError("the framework was stopped before it could subscribe")
        return self._master_host

    def scale(
        self,
        count: int,
        *,
        needed: int | None = None,
        retire: Collection[str] = (),
        size: ExecutorSize | None = None,
    ) -> None:
        """Set the number of workers.

        Args:
            count: Workers to keep running.
            needed: How many workers to declare as demand; see `WorkerPool.scale` for the default.
                The master revokes other frameworks' resources for these workers.
            retire: Workers to stop now.
            size: Size of the workers that start from now on.
        """

        def apply() -> None:
            self._pool.shape = size or self._pool.shape
            self._pool.scale(count, needed)
            self._execute(self._pool.retire(retire, time.monotonic()))

        self._core.post(apply)

    def observe(self, busy: Mapping[str, bool]) -> None:
        """Report the workers that the engine lists, and whether each has work or data."""
        self._core.post(lambda: self._execute(self._pool.observe(busy, time.monotonic())))

    def working(self) -> None:
        """Report that the engine has running or queued tasks."""
        self._core.post(lambda: self._pool.working(time.monotonic()))

    def stop(self) -> None:
        """Tear down the framework, which kills the workers."""
        self._stopping = True
        if self._started:
            self._driver.stop()
            with contextlib.suppress(MesosPyError):
                self._driver.join()
        self._answered.set()
        self._core.stop()
        self._core.join()

    # --- Scheduler callbacks ---------------------------------------------------------------------

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        super().registered(driver, framework_id, master_info)
        address = master_info.address
        is_wildcard = address.ip in ("", "0.0.0.0", "::")
        self._master_host = address.hostname if is_wildcard else address.ip
        self._answered.set()

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        if status.state == TASK_FAILED:
            self._last_failed = status.task_id.value
        # Check for an OOM kill in every state, because the task keeps running if the kernel killed
        # only a child process.
        if status.reason == TaskStatus.REASON_CONTAINER_LIMITATION_MEMORY:
            self._core.post(lambda: self._out_of_memory(status.task_id.value, status.message))
        super().status_update(driver, status)

    def error(self, driver: SchedulerDriver, message: str) -> None:
        if self._answered.is_set():
            self._core.post(lambda: self._fail(message))
        self._answered.set()

    # --- Core thread -----------------------------------------------------------------------------

    def _on_round(self, now_s: float) -> None:
        if not self._stopping:
            self.view = PoolView(self._pool.workers(), self._pool.waiting(now_s))
            self._warn_if_starved(now_s)

    def _on_lost(self, lost: LostExecutor) -> None:
        if not self._stopping:
            report = log.warning if lost.blame or lost.outputs_lost else log.info
            report("worker ended", worker=lost.executor_id, reason=lost.reason)

    def _kill_grace_s(self) -> float:
        return GRACE_S if self._pool.target else _LAST_GRACE_S

    def _give_up(self, message: str) -> None:
        self._fail(message + self._stderr_tail(self._last_failed))

    def _task(self, start: LaunchExecutor) -> TaskInfo:
        name, offer = start.executor_id, start.offer
        log.info("launching worker", worker=name, host=offer.hostname)
        command = self._command(name, offer.hostname, self._pool.shape)
        return command_task(
            name,
            name,
            offer,
            list(command.argv),
            resources=start.resources,
            env=command.env,
            secret_env=command.secret_env,
            labels=model_labels(self._pool.shape.gpu_request.model),
            uris=command.uris,
            container=self._container,
            user=self._user,
            kill_grace_s=GRACE_S,
            # Revocation is cheap: a worker hands over its data, and the engine reruns the worker's
            # unfinished tasks.
            revocation_cost=0,
        )

    def _warn_if_starved(self, now_s: float) -> None:
        if not self._pool.target or self.view.active:
            self._warn_at_s = None
        elif self._warn_at_s is None:
            self._warn_at_s = now_s + _WARN_AFTER_S
        elif now_s >= self._warn_at_s:
            self._warn_at_s = now_s + 4 * _WARN_AFTER_S
            details = f"mesos-py explain {self.framework_id}"
            log.warning("no worker is running", reason=self.view.waiting, details=details)

    def _crashed(self, error: BaseException) -> None:
        self._fail(error.message if isinstance(error, MesosPyError) else repr(error))

    def _fail(self, message: str) -> None:
        if not self._stopping:
            self._stopping = True
            self._driver.stop()
            self._failed(MesosPyError(message))
