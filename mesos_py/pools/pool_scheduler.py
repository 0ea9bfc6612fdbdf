"""The scheduler base class that connects an `ExecutorPool` to the cluster."""

from __future__ import annotations

import functools
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Sequence
from typing import Final

from mesos_py import (
    CellView,
    FrameworkInfo,
    InverseOffer,
    MasterInfo,
    Offer,
    Scheduler,
    SchedulerDriver,
    TaskInfo,
    TaskStatus,
    asked_back,
)
from mesos_py.base.address import is_loopback
from mesos_py.base.users import default_user
from mesos_py.election import ELECTION_TIMEOUT_S
from mesos_py.errors import MesosPyError
from mesos_py.model import open_loopback
from mesos_py.operator import OperatorClient
from mesos_py.pools.core.demand import DemandReporter
from mesos_py.pools.core.executor_pool import (
    REFUSE_S,
    ExecutorPool,
    LaunchExecutor,
    LostExecutor,
    PoolCommands,
)
from mesos_py.pools.core_thread import CoreThread
from mesos_py.scheduler.avoidance import (
    agent_sizes,
)
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs

log = logs.get("workers")

# Workers leave an agent this long before its maintenance starts. That allows for the longest kill
# grace period, plus the interval between the master's maintenance notices (inverse offers).
MAINTENANCE_LEAD_S: Final = 40.0
_LOG_TAIL_BYTES: Final = 2000


class PoolScheduler[PoolT: ExecutorPool](Scheduler, ABC):
    """A scheduler that feeds events to a pool and executes its commands.

    The pool and the subclass hooks are used only on one thread, the core thread (`_core`).
    """

    def __init__(
        self,
        pool: PoolT,
        framework: FrameworkInfo,
        master: str,
        identity: Identity,
        *,
        connect_timeout_s: float | None,
        thread_name: str,
    ) -> None:
        self._pool = pool
        self._master = master
        self._identity = identity
        self._core = CoreThread(self._settle, self._crashed, thread_name)
        self._driver = SchedulerDriver(
            self,
            framework,
            master,
            connect_timeout_s=connect_timeout_s,
            election_timeout_s=ELECTION_TIMEOUT_S,
            identity=identity,
        )
        self._demand = DemandReporter(self._driver.request_resources)
        self._worker_user = framework.user or identity.defaults.user or default_user()
        self._opens_loopback = False
        self._stopping = False
        self._watching = False

    # --- Hooks -----------------------------------------------------------------------------------

    @abstractmethod
    def _task(self, start: LaunchExecutor) -> TaskInfo:
        """Build the task of a new worker."""

    @abstractmethod
    def _on_lost(self, lost: LostExecutor) -> None:
        """Handle the end of a worker's task."""

    @abstractmethod
    def _on_round(self, now_s: float) -> float | None:
        """Do the subclass's periodic work, and return when it is next due."""

    @abstractmethod
    def _give_up(self, message: str) -> None:
        """Handle repeated failures to start a worker."""

    @abstractmethod
    def _crashed(self, error: BaseException) -> None:
        """Handle an exception that ended the core thread."""

    def _on_leaving(self, name: str) -> None:
        """Let a departing worker finish its work, if the pool does not kill it immediately."""

    def _on_suitable(self, agent_ids: frozenset[str] | None) -> None:
        """Handle a change in the agents that are large enough for a worker. None means unknown."""
        self._pool.set_suitable(agent_ids)

    def _kill_grace_s(self) -> float | None:
        """Return the kill grace period, or None to use the task's kill policy."""
        return None

    # --- Scheduler callbacks ---------------------------------------------------------------------

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        # On a cluster of one machine, workers listen on loopback, where the agent would refuse a
        # client with another account. Their ports demand the job's secret anyway.
        is_one_machine = is_loopback(master_info.address.ip)
        self._opens_loopback = is_one_machine and self._worker_user != default_user()

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        # Reconcile all tasks, to find running tasks that the pool no longer tracks. Then reconcile
        # the pool's own tasks, to find workers that were lost.
        driver.reconcile_tasks()
        self._core.post(lambda: driver.reconcile_tasks(self._pool.tasks(), until_answered=True))

    def disconnected(self, driver: SchedulerDriver) -> None:
        self._core.post(self._pool.disconnected)

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        if closing := [offer for offer in offers if _maintenance_is_due(offer)]:
            driver.decline_offers(closing, REFUSE_S)
        for offer in closing:
            self._avoid(offer.agent_id.value)
        usable = [offer for offer in offers if offer not in closing]
        self._core.post(lambda: self._pool.offered(usable))

    def cell_changed(self, driver: SchedulerDriver, view: CellView) -> None:
        wanted = self._pool.shape.resources
        fit = frozenset(each for each, size in agent_sizes(view).items() if size.contains(wanted))
        self._core.post(lambda: self._on_suitable(fit if self._watching else None))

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
        if text := status.idle_gpus.message:
            log.warning("a worker has idle GPUs", task=status.task_id.value, details=text)
        if text := status.gpu_intrusion:
            log.warning("a worker shares a GPU", task=status.task_id.value, details=text)
        self._post(functools.partial(self._pool.status, status))

    # --- Core thread -----------------------------------------------------------------------------

    def _post(self, event: Callable[[float], PoolCommands]) -> None:
        """Apply an event to the pool on the core thread, and execute the resulting commands."""
        self._core.post(lambda: self._execute(event(time.monotonic())))

    def _avoid(self, agent_id: str) -> None:
        self._core.post(lambda: self._pool.avoid(agent_id, time.monotonic() + MAINTENANCE_LEAD_S))

    def _settle(self) -> float | None:
        now_s, pool = time.monotonic(), self._pool
        if not self._stopping:
            self._watch_agents()
            self._execute(pool.schedule(now_s))
        wakes = [self._on_round(now_s)]
        # Executing the pool's commands may have stopped the framework.
        if not self._stopping:
            wakes += [pool.wake_s(now_s), self._demand.update(lambda: pool.needs(now_s), now_s)]
        return min((at_s - now_s for at_s in wakes if at_s is not None), default=None)

    def _watch_agents(self) -> None:
        """Watch the state of all agents only while the pool is retrying after a failure.

        A retry must know which other agents could run a worker. Offers do not show busy agents.
        """
        if self._watching == self._pool.wants_suitable:
            return
        self._watching = not self._watching
        if self._watching:
            self._driver.watch_cell(required=False)
        else:
            self._driver.unwatch_cell()
            self._on_suitable(None)

    def _stderr_tail(self, task_id: str) -> str:
        """Fetch the end of a failed worker's stderr, which usually names the cause."""
        if not task_id:
            return ""
        try:
            with OperatorClient(self._master, timeout_s=5.0, identity=self._identity) as master:
                parts = master.read_log(
                    self._driver.framework_id, task_id, "stderr", offset=-_LOG_TAIL_BYTES
                )
                tail = b"".join(part.data for part in parts).decode(errors="replace").strip()
        except MesosPyError as error:
            log.info("cannot read the worker's log", reason=error.message)
            return ""
        return f"; its stderr ends with:\n{tail}" if tail else ""

    def _execute(self, commands: PoolCommands) -> None:
        for lost in commands.gone:
            self._on_lost(lost)
        if self._stopping:
            return
        driver = self._driver
        for offer in {start.offer.id.value: start.offer for start in commands.starts}.values():
            starts = [start for start in commands.starts if start.offer is offer]
            tasks = [self._task(start) for start in starts]
            for task in tasks if self._opens_loopback else ():
                task.command.environment.variables.add(name=open_loopback.VARIABLE, value="1")
            driver.launch_tasks(offer, tasks)
        if commands.declined:
            driver.decline_offers(commands.declined, REFUSE_S)
        for name, agent_id in commands.kills:
            driver.kill_task(name, agent_id or None, grace_s=self._kill_grace_s())
        for name in commands.leaving:
            self._on_leaving(name)
        if commands.needs_offers is not None:
            driver.set_needs_offers(commands.needs_offers)
        if commands.fatal_error:
            self._give_up(commands.fatal_error)


def _maintenance_is_due(offer: Offer | InverseOffer) -> bool:
    """Return whether the agent's maintenance window is open or about to open."""
    if not offer.HasField("unavailability"):
        return False
    window = offer.unavailability
    since_s = time.time() - window.start.nanoseconds / 1e9
    is_over = window.HasField("duration") and since_s > window.duration.nanoseconds / 1e9
    return since_s >= -MAINTENANCE_LEAD_S and not is_over
