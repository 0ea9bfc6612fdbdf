"""The scheduler calls shared by `SchedulerDriver` and `SchedulerClient`."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterable, Sequence

from mesos_py.base.ids import check_id
from mesos_py.cell.transaction import Transaction
from mesos_py.cell.view import CellView
from mesos_py.errors import Conflict, Unavailable
from mesos_py.resources import Resources
from mesos_py.scheduler import validation
from mesos_py.scheduler.needs import NeedLike
from mesos_py.scheduler.session import SchedulerSession
from mesos_py.scheduler.validation import (
    AgentLike,
    ExecutorLike,
    FiltersLike,
    InverseOfferLike,
    OfferLike,
    OperationLike,
    ReconcileLike,
    RoleConstraints,
    TaskLike,
    text_of,
)
from mesos_py.v1.cell_pb2 import Watch
from mesos_py.v1.scheduler_pb2 import Call
from mesos_py.v1.types_pb2 import (
    AgentID,
    ExecutorID,
    ExecutorInfo,
    FrameworkInfo,
    Offer,
    OperationStatus,
    TaskID,
    TaskInfo,
    TaskStatus,
)


class SharedSession:
    """A lock-protected scheduler session, accessed as `with shared as session:`.

    Leaving the block calls `wake` on the same thread, so that queued calls and events get flushed.
    """

    def __init__(
        self,
        session: SchedulerSession,
        default_user: str,
        default_hostname: str,
        default_role: str = "",
    ) -> None:
        self.session = session
        self.lock = threading.Lock()
        self.wake: Callable[[], None] = lambda: None
        # Schedules `SchedulerSession.notify_cell` after a number of seconds.
        self.notify_later: Callable[[float], None] = lambda _: None
        # Once set, entering the block raises Unavailable.
        self.failure: BaseException | None = None
        self.default_user = default_user
        self.default_hostname = default_hostname
        self.default_role = default_role

    def __enter__(self) -> SchedulerSession:
        if self.failure is not None:
            raise Unavailable(f"the scheduler has ended: {self.failure}") from self.failure
        self.lock.acquire()
        return self.session

    def __exit__(self, *_: object) -> None:
        self.lock.release()
        self.wake()


class SchedulerCalls:
    """The calls that a scheduler can make. All are thread-safe and non-blocking.

    Invalid arguments raise InvalidValue or TooLarge before anything is sent. Rejections by the
    master arrive through `Scheduler.call_refused`, and task outcomes through
    `Scheduler.status_update`. Calls do nothing after `stop` or `abort`, and raise Unavailable after
    a fatal error.

    Ids may be strings or id messages. An `Offer` is also accepted in place of its id.
    """

    def __init__(self, shared: SharedSession, implicit_acknowledgements: bool) -> None:
        self._shared = shared
        self._implicit = implicit_acknowledgements

    # --- State -----------------------------------------------------------------------------------

    @property
    def framework_id(self) -> str:
        """The framework id, which is empty until a new framework first subscribes."""
        return self._shared.session.framework_id

    @property
    def connected(self) -> bool:
        """Whether this instance is currently subscribed as the active scheduler."""
        return self._shared.session.subscribed

    @property
    def standing_by(self) -> bool:
        """Whether this instance is currently connected as a standby."""
        return self._shared.session.standing_by

    def guaranteed_share(self) -> Resources:
        """Return the framework's guaranteed resources, as last reported by the master.

        The framework can get this much on demand, and fair-share preemption does not take it away.
        The result is empty before the first subscription or if nothing is guaranteed.

        Unless an operator has set a guarantee for the role, the amount shrinks when other
        frameworks arrive, and a transaction with a higher `precedence` can still preempt the tasks.
        """
        return self._shared.session.guaranteed_share

    # ---- Offers --------------------------------------------------------------

    def launch_tasks(
        self,
        offers: OfferLike | Iterable[OfferLike],
        tasks: TaskInfo | Iterable[TaskInfo],
        filters: FiltersLike = None,
    ) -> None:
        """Launch tasks on one or more offers, and decline the unused remainder.

        If an offer was rescinded or belongs to an earlier subscription, each task gets TASK_DROPPED
        (TASK_LOST without PARTITION_AWARE) with REASON_INVALID_OFFERS.

        Args:
            offers: Offers for the same agent and role. Each can be used only once.
            tasks: Tasks to launch. Missing agent ids are filled in. An empty list declines the
                offers.
            filters: Seconds for which the remainder is not offered again (default 5), or `Filters`.

        Raises:
            InvalidValue: The offers are unknown, already used or incompatible, or a task id is
                missing, invalid or duplicated.
            TooLarge: The tasks exceed the message size limit.
        """
        items = [tasks] if isinstance(tasks, TaskInfo) else list(tasks)
        launch = Offer.Operation(
            type=Offer.Operation.LAUNCH, launch=Offer.Operation.Launch(task_infos=items)
        )
        self.accept_offers(offers, [launch], filters)

    def launch_group(
        self,
        offers: OfferLike | Iterable[OfferLike],
        executor: ExecutorInfo,
        tasks: Iterable[TaskInfo],
        filters: FiltersLike = None,
    ) -> None:
        """Launch a task group atomically in one executor.

        `executor` comes from `default_executor` or `custom_executor`. If an identical executor is
        already running on the agent, it receives the group. If any task is invalid, all get
        TASK_ERROR with REASON_TASK_GROUP_INVALID. Otherwise this behaves like `launch_tasks`.
        """
        group = Offer.Operation(type=Offer.Operation.LAUNCH_GROUP)
        group.launch_group.executor.CopyFrom(executor)
        if not executor.framework_id.value:
            # Apache Mesos fills this in only for single tasks.
            group.launch_group.executor.framework_id.value = self.framework_id
        group.launch_group.task_group.tasks.extend(tasks)
        self.accept_offers(offers, [group], filters)

    def accept_offers(
        self,
        offers: OfferLike | Iterable[OfferLike],
        operations: Sequence[Offer.Operation],
        filters: FiltersLike = None,
    ) -> None:
        """Accept offers and apply `operations` in order.

        Build operations with `mesos_py.launch`, `reserve`, `unreserve`, `create_volume`,
        `destroy_volume`, `grow_volume` and `shrink_volume`. Each may use the results of earlier
        ones. New reservations are offered again immediately and outlive the framework.

        Operations fail individually. A failed launch is reported through `status_update`. Other
        failures go to `call_refused`, and also to `operation_update` if the operation has an id.
        `offers`, `filters` and the exceptions are as for `launch_tasks`.
        """
        ids, checked = validation.offer_ids_of(offers), validation.filters_of(filters)
        with self._shared as session:
            session.accept(ids, operations, checked)

    def decline_offers(
        self, offers: OfferLike | Iterable[OfferLike], filters: FiltersLike = None
    ) -> None:
        """Decline offers. Declining a rescinded offer is harmless.

        Args:
            offers: One or more offers.
            filters: Seconds for which the resources are not offered again (default 5), or
                `Filters`. Infinity means one year. `set_needs_offers(True)` clears the filter.

        Raises:
            InvalidValue: An offer is unknown or was already used.
        """
        ids, checked = validation.offer_ids_of(offers), validation.filters_of(filters)
        with self._shared as session:
            session.decline(ids, checked)

    def reconcile_operations(self, operations: Iterable[OperationLike] = ()) -> None:
        """Request the status of operations. Results arrive through `operation_update`.

        Identify each operation by id, `(operation_id, agent_id)` or its last status. By default,
        all unacknowledged operations are reported. After a reconnect, reconcile the operations that
        have no result yet. OPERATION_UNKNOWN means either never received or already acknowledged;
        inspect the offers to see whether the operation took effect.
        """
        entries = validation.operation_entries(operations)
        with self._shared as session:
            requested = Call.ReconcileOperations(operations=entries)
            session.say(Call.RECONCILE_OPERATIONS, reconcile_operations=requested)

    def acknowledge_operation(self, status: OperationStatus) -> None:
        """Acknowledge an operation update, under the same rules as `acknowledge`."""
        if self._implicit:
            raise Conflict("explicit acknowledgement requires implicit_acknowledgements=False")
        self._acknowledge_operation(status)

    def _acknowledge_operation(self, status: OperationStatus) -> None:
        if not status.uuid.value:
            return
        acknowledgement = Call.AcknowledgeOperationStatus(
            agent_id=status.agent_id, uuid=status.uuid.value, operation_id=status.operation_id
        )
        with self._shared as session:
            session.say(
                Call.ACKNOWLEDGE_OPERATION_STATUS, acknowledge_operation_status=acknowledgement
            )

    def accept_inverse_offers(
        self,
        offers: InverseOfferLike | Iterable[InverseOfferLike],
        filters: FiltersLike = None,
    ) -> None:
        """Signal that the framework will release the requested resources in time.

        This only informs operators; the scheduler must still end its tasks. While tasks remain, the
        inverse offer is repeated after `filters` seconds (default 5) or after
        `set_needs_offers(True)`.
        """
        ids, checked = validation.inverse_offer_ids_of(offers), validation.filters_of(filters)
        with self._shared as session:
            session.answer_inverse(ids, True, checked)

    def decline_inverse_offers(
        self,
        offers: InverseOfferLike | Iterable[InverseOfferLike],
        filters: FiltersLike = None,
    ) -> None:
        """Signal that the framework will not release the requested resources in time.

        `filters` is as for `accept_inverse_offers`.
        """
        ids, checked = validation.inverse_offer_ids_of(offers), validation.filters_of(filters)
        with self._shared as session:
            session.answer_inverse(ids, False, checked)

    # --- Shared state ----------------------------------------------------------------------------

    def watch_cell(self, *, tasks: bool = False, required: bool = True) -> None:
        """Follow the state of all agents, which arrives through `Scheduler.cell_changed`.

        The setting persists across reconnects. With `tasks`, the view also lists the tasks of all
        frameworks. A scheduler that uses no offers should call `set_needs_offers(False)`. If the
        master does not support transactions, the driver fails with UnsupportedProtocol. If
        `required` is false, that is reported through `Scheduler.call_refused` instead.
        """
        with self._shared as session:
            session.watch_cell(Watch(tasks=tasks), required=required)

    def unwatch_cell(self) -> None:
        """Stop following the state of the agents."""
        with self._shared as session:
            session.watch_cell(None)

    def cell(self) -> CellView | None:
        """Return the latest cell state, or None while disconnected or receiving a snapshot.

        It includes the effects of every commit whose result has been delivered. A
        `SchedulerClient` yields no further CELL event until this has been called.
        """
        with self._shared as session:
            return session.cell()

    def recheck_cell(self, delay_s: float = 0.0) -> None:
        """Request a `Scheduler.cell_changed` call after `delay_s`, even if nothing has changed.

        Of several outstanding delays, only the one that ends first is kept.
        """
        if validation.seconds("delay_s", delay_s):
            self._shared.notify_later(delay_s)
            return
        with self._shared as session:
            session.notify_cell()

    def commit(self, transaction: Transaction) -> str:
        """Send a transaction and return its ID. The result arrives in `Scheduler.commit_result`.

        The commit is resent after reconnects until it has a final result, and is applied at most
        once.

        Raises:
            InvalidValue: The transaction is empty, or one with its ID has no final result yet.
            TooLarge: The tasks exceed the message size limit.
            Unavailable: 1000 commits have no final result yet.
        """
        with self._shared as session:
            return session.commit(transaction.message)

    # --- Offer preferences -----------------------------------------------------------------------

    def set_needs_offers(self, needs: bool, roles: str | Iterable[str] | None = None) -> None:
        """Revive or suppress offers. The setting persists across reconnects.

        Args:
            needs: False sends SUPPRESS, which leaves resources to other frameworks; use it whenever
                no work is pending. True sends REVIVE, which also clears the decline filters from
                `decline_offers` and `launch_tasks`.
            roles: Roles to change. Defaults to all roles of the framework.
        """
        with self._shared as session:
            session.set_needs_offers(needs, roles)

    def set_filters(
        self,
        hosts: Sequence[str] | None = None,
        min_free: Resources | Sequence[Resources] | None = None,
        constraints: RoleConstraints | None = None,
    ) -> None:
        """Restrict which agents are offered, in all roles.

        Each call replaces the previous filters, and None clears one. An agent must satisfy all of
        them. The filters persist across reconnects.

        Args:
            hosts: Allowed host names.
            min_free: Minimum free resources, or a list of alternatives.
            constraints: Conditions on agent attributes; see `mesos_py.constraints`.

        Raises:
            InvalidValue: `hosts` is empty, or `min_free` or `constraints` is invalid.
        """
        with self._shared as session:
            session.set_filters(hosts, min_free, constraints)

    def request_resources(self, needs: Iterable[NeedLike]) -> None:
        """Declare the framework's minimum total demand, including resources that it holds.

        While needs are unmet, the master may revoke resources from frameworks that exceed their
        share. Resources within the needs are revoked last. Operators can cap needs; the result
        arrives through `Scheduler.needs_answered`. Use `state_waiting` for demand beyond the
        minimum.

        Each call replaces the previous needs. They are sent only when changed, and persist across
        reconnects.

        Args:
            needs: `Need` objects or `(name, resources, count)` tuples. An empty list reverts to
                plain fair sharing.

        Raises:
            InvalidValue: A need is empty or has a count below 1, or there are more than 1000.
            TooLarge: The request exceeds 1 MiB.
        """
        items = list(needs)
        with self._shared as session:
            session.request(items)

    def state_waiting(self, waiting: Iterable[NeedLike]) -> None:
        """Report pending work for diagnostics, in the format of `request_resources`.

        This does not affect allocation. It lets `mesos-py explain` show why work does not fit. Each
        call replaces the previous list, which is sent only when changed and persists across
        reconnects.
        """
        items = list(waiting)
        with self._shared as session:
            session.wait_for(items)

    def update_framework(self, framework: FrameworkInfo) -> None:
        """Replace the framework's name, roles, labels, failover timeout and other settings.

        Unset fields get the same defaults as at start-up. Filters from `set_filters` are preserved.
        Raises InvalidValue if the id, user, principal or checkpoint flag differs.
        """
        info = validation.complete_framework(
            framework,
            self._shared.default_user,
            self._shared.default_hostname,
            self._shared.default_role,
        )
        with self._shared as session:
            session.update_framework(info)

    # ---- Tasks and executors -------------------------------------------------

    def kill_task(
        self, task: TaskLike, agent: AgentLike | None = None, *, grace_s: float | None = None
    ) -> None:
        """Kill a task with SIGTERM, followed by SIGKILL after the grace period.

        The request is resent after reconnects until the task has ended. For an unknown task, the
        master responds as for `reconcile_tasks`.

        Args:
            task: Task id.
            agent: Id of the task's agent. Pass it if known.
            grace_s: Grace period in seconds. Defaults to the task's kill policy.
        """
        kill = Call.Kill(
            task_id=TaskID(value=check_id("task_id", text_of(task))),
            agent_id=_agent(agent),
            kill_policy=validation.kill_policy_of(grace_s),
        )
        with self._shared as session:
            session.kill(kill)

    def reconcile_tasks(
        self, tasks: Iterable[ReconcileLike] = (), *, until_answered: bool = False
    ) -> None:
        """Request the current state of tasks. Results arrive through `status_update`.

        After each resubscription, call this with `until_answered` for the tasks that you consider
        active. A new master reports nothing about a task whose agent died during the failover,
        and does not answer while that agent may still re-register.

        Args:
            tasks: Task ids, `(task_id, agent_id)` pairs or last statuses. If empty, all tasks known
                to the master are reported, except with `until_answered`.
            until_answered: Ask after 1 s, and again with backoff up to every 10 s, until each task
                has had a status update. This continues across reconnects, but not as a standby.
        """
        items = list(tasks)
        with self._shared as session:
            if until_answered:
                session.reconcile_until_answered(items)
            else:
                session.reconcile(items)

    def acknowledge(self, status: TaskStatus | Iterable[TaskStatus]) -> None:
        """Acknowledge one or more status updates, which releases each task's next update.

        Statuses without a UUID are ignored. Raises Conflict unless the driver was created with
        `implicit_acknowledgements=False`.
        """
        if self._implicit:
            raise Conflict("explicit acknowledgement requires implicit_acknowledgements=False")
        self._acknowledge([status] if isinstance(status, TaskStatus) else status)

    def _acknowledge(self, statuses: Iterable[TaskStatus]) -> None:
        with self._shared as session:
            session.acknowledge(statuses)

    def send_framework_message(self, executor: ExecutorLike, agent: AgentLike, data: bytes) -> None:
        """Send `data` to a custom executor on an agent. Delivery is best effort.

        While disconnected, the call is rejected through `Scheduler.call_refused`.
        """
        message = Call.Message(
            executor_id=ExecutorID(value=check_id("executor_id", text_of(executor))),
            agent_id=_agent(agent),
            data=data,
        )
        with self._shared as session:
            session.message(message)

    def shutdown_executor(self, executor: ExecutorLike, agent: AgentLike) -> None:
        """Shut down a custom executor and its tasks. It is killed after its grace period."""
        shutdown = Call.Shutdown(
            executor_id=ExecutorID(value=check_id("executor_id", text_of(executor))),
            agent_id=_agent(agent),
        )
        with self._shared as session:
            session.say(Call.SHUTDOWN, shutdown=shutdown)


def _agent(agent: AgentLike | None) -> AgentID | None:
    return None if agent is None else AgentID(value=check_id("agent_id", text_of(agent)))


__all__ = ["SchedulerCalls", "SharedSession"]
