"""A framework that keeps a third-party engine's workers running as tasks."""

from __future__ import annotations

import contextlib
import functools
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from frameworks.common.demand import DemandReporter
from frameworks.common.executor_pool import REFUSE_S, ExecutorSize, LaunchExecutor, PoolCommands
from frameworks.common.worker_pool import WorkerPool, WorkerView
from frameworks.runtime.core_thread import CoreThread
from mesos_py import (
    TASK_FAILED,
    FrameworkInfo,
    InverseOffer,
    MasterInfo,
    MesosPyError,
    Offer,
    Scheduler,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
    asked_back,
    command_task,
)
from mesos_py.config import textfiles
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.operator import OperatorClient
from mesos_py.security.defaults import default_master, default_user
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs

log = logs.get("workers")

# The longest grace period that a revocation allows.
GRACE_S: Final = 30.0
# With a target of zero, no worker remains to take over the work.
_LAST_GRACE_S: Final = 3.0
# Leave this long before a maintenance window. It covers the grace and the inverse offer's period.
_MAINTENANCE_LEAD_S: Final = GRACE_S + 10.0
# Short, because the engine's coordinator runs in this process and cannot be recovered.
_FAILOVER_S: Final = 60.0
_CONNECT_S: Final = 10.0
_WARN_AFTER_S: Final = 15.0
_LOG_TAIL_BYTES: Final = 1000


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


class ElasticWorkers(Scheduler):
    """Runs a `WorkerPool` on the cluster. Methods may be called from any thread.

    `command` is called on an internal thread with a worker's name, host and size. `failed` is
    called at most once, on the same thread, if no further workers can be started.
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
    ) -> None:
        """Create the framework without connecting. Raises InvalidValue."""
        self.view = PoolView()
        self._master = master
        self._identity = identity
        self._command = command
        self._failed = failed
        self._pool = WorkerPool(f"{engine}-worker", size)
        self._core = CoreThread(self._settle, self._crashed, f"{engine} worker pool")
        framework = FrameworkInfo(
            name=name,
            user=user or identity.defaults.user or default_user(),
            roles=[role],
            failover_timeout=_FAILOVER_S,
            checkpoint=True,
        )
        # Lets replacements start while drained workers are still retiring.
        framework.capabilities.add(type=FrameworkInfo.Capability.TASK_KILLING_STATE)
        self._driver = SchedulerDriver(
            self,
            framework,
            master,
            connect_timeout_s=_CONNECT_S,
            election_timeout_s=ELECTION_TIMEOUT_S,
            identity=identity,
        )
        self._answered = threading.Event()
        self._master_host: str | None = None
        self._started = False
        self._stopping = False
        self._demand = DemandReporter(self._driver.request_resources)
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
            needed: How many of them to declare as needs; see `WorkerPool.scale` for the default.
                The master revokes other frameworks' resources for these.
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
        address = master_info.address
        is_wildcard = address.ip in ("", "0.0.0.0", "::")
        self._master_host = address.hostname if is_wildcard else address.ip
        self._answered.set()

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        driver.reconcile_tasks()
        self._core.post(lambda: self._pool.subscribed(time.monotonic()))

    def disconnected(self, driver: SchedulerDriver) -> None:
        self._core.post(self._pool.disconnected)

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        if closing := [offer for offer in offers if _maintenance_is_due(offer)]:
            driver.decline_offers(closing, REFUSE_S)
        for offer in closing:
            self._avoid(offer.agent_id.value)
        usable = [offer for offer in offers if offer not in closing]
        self._core.post(lambda: self._pool.offered(usable))

    def offer_rescinded(self, driver: SchedulerDriver, offer_id: str) -> None:
        self._core.post(lambda: self._pool.rescinded(offer_id))

    def inverse_offers(self, driver: SchedulerDriver, offers: Sequence[InverseOffer]) -> None:
        for offer in offers:
            if (revocation := asked_back(offer)) is not None:
                self._post(functools.partial(self._pool.revoked, revocation))
            elif _maintenance_is_due(offer):
                self._avoid(offer.agent_id.value)
                self._post(functools.partial(self._pool.evacuate, offer.agent_id.value))
            driver.accept_inverse_offers(offer)

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        if status.state == TASK_FAILED:
            self._last_failed = status.task_id.value
        self._post(functools.partial(self._pool.status, status))

    def error(self, driver: SchedulerDriver, message: str) -> None:
        if self._answered.is_set():
            self._core.post(lambda: self._fail(message))
        self._answered.set()

    # --- Core thread -----------------------------------------------------------------------------

    def _post(self, event: Callable[[float], PoolCommands]) -> None:
        self._core.post(lambda: self._execute(event(time.monotonic())))

    def _avoid(self, agent_id: str) -> None:
        self._core.post(lambda: self._pool.avoid(agent_id, time.monotonic() + _MAINTENANCE_LEAD_S))

    def _settle(self) -> float | None:
        if self._stopping:
            return None
        now_s = time.monotonic()
        pool = self._pool
        self._execute(pool.schedule(now_s))
        wakes = [pool.wake_s(now_s)]
        if not self._stopping:
            wakes.append(self._demand.update(lambda: pool.needs(now_s), now_s))
        self.view = PoolView(pool.workers(), pool.waiting(now_s))
        self._warn_if_starved(now_s)
        return min((at_s - now_s for at_s in wakes if at_s is not None), default=None)

    def _execute(self, commands: PoolCommands) -> None:
        if self._stopping:
            return
        driver = self._driver
        for gone in commands.gone:
            report = log.warning if gone.blame or gone.outputs_lost else log.info
            report("worker ended", worker=gone.executor_id, reason=gone.reason)
        for offer in {start.offer.id.value: start.offer for start in commands.starts}.values():
            starts = [start for start in commands.starts if start.offer is offer]
            driver.launch_tasks(offer, [self._task(start) for start in starts])
            names = ",".join(start.executor_id for start in starts)
            log.info("launching workers", workers=names, host=offer.hostname)
        if commands.declined:
            driver.decline_offers(commands.declined, REFUSE_S)
        for name, agent_id in commands.kills:
            grace_s = GRACE_S if self._pool.target else _LAST_GRACE_S
            driver.kill_task(name, agent_id or None, grace_s=grace_s)
        if commands.reconcile:
            driver.reconcile_tasks(commands.reconcile)
        if commands.needs_offers is not None:
            driver.set_needs_offers(commands.needs_offers)
        if commands.fatal_error:
            self._fail(commands.fatal_error + self._last_output())

    def _task(self, start: LaunchExecutor) -> TaskInfo:
        name, offer = start.executor_id, start.offer
        command = self._command(name, offer.hostname, self._pool.shape)
        return command_task(
            name,
            name,
            offer,
            list(command.argv),
            resources=start.resources,
            env=command.env,
            secret_env=command.secret_env,
            uris=command.uris,
            kill_grace_s=GRACE_S,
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

    def _last_output(self) -> str:
        """Fetch the end of the last failed worker's stderr, which usually names the cause."""
        if not self._last_failed:
            return ""
        try:
            with OperatorClient(self._master, timeout_s=5.0, identity=self._identity) as master:
                parts = master.read_log(
                    self.framework_id, self._last_failed, "stderr", offset=-_LOG_TAIL_BYTES
                )
                tail = b"".join(part.data for part in parts).decode(errors="replace").strip()
        except MesosPyError as error:
            log.info("cannot read the worker's log", reason=error.message)
            return ""
        return f"; its stderr ends with:\n{tail}" if tail else ""

    def _crashed(self, error: BaseException) -> None:
        self._fail(error.message if isinstance(error, MesosPyError) else repr(error))

    def _fail(self, message: str) -> None:
        if not self._stopping:
            self._stopping = True
            self._driver.stop()
            self._failed(MesosPyError(message))


def _maintenance_is_due(offer: Offer | InverseOffer) -> bool:
    """Return whether the agent's maintenance window is open or about to open."""
    if not offer.HasField("unavailability"):
        return False
    window = offer.unavailability
    since_s = time.time() - window.start.nanoseconds / 1e9
    is_over = window.HasField("duration") and since_s > window.duration.nanoseconds / 1e9
    return since_s >= -_MAINTENANCE_LEAD_S and not is_over
