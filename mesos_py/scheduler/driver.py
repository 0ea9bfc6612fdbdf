"""The `Scheduler` callback interface and the threaded driver that runs it."""

from __future__ import annotations

import functools
from collections.abc import Callable, Sequence

from mesos_py.base.callback_names import check_callbacks
from mesos_py.base.clock import Clock
from mesos_py.cell.view import CellView
from mesos_py.election import Detector
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.resources import Resources
from mesos_py.scheduler import validation
from mesos_py.scheduler.aio import STOP_TIMEOUT_S, Acknowledgements, SchedulerClient
from mesos_py.scheduler.calls import SchedulerCalls
from mesos_py.scheduler.session import Disconnected, Item
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.transport.driver_threads import CallbackDriver
from mesos_py.transport.rpc import LINK_TIMEOUTS, LinkTimeouts
from mesos_py.v1.cell_pb2 import CommitResult
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import (
    FrameworkInfo,
    InverseOffer,
    MasterInfo,
    Offer,
    OperationStatus,
    TaskStatus,
)

log = logs.get("scheduler")


class Scheduler:
    """Base class of framework schedulers. Override the callbacks that you need.

    Callbacks run one at a time on the driver's callback thread, in the order of the master's
    events. Do long work on your own threads, which may call the driver at any time. No callback
    runs before `SchedulerDriver.start` or after `stop`, `abort` or `error`. Ids are strings.
    The driver logs a warning if a method looks like a misspelled callback.

    An exception from a callback is logged, stops the driver, and is re-raised by
    `SchedulerDriver.run` and `join`. The framework stays registered for its failover timeout, so a
    new scheduler with the same id can take over its tasks.
    """

    def registered(
        self, driver: SchedulerDriver, framework_id: str, master_info: MasterInfo
    ) -> None:
        """Handle this driver's first subscription as the active instance.

        Called once. Only `standby` and `disconnected` can precede it. Persist `framework_id`: a
        later scheduler that sets it as `FrameworkInfo.id` inherits the tasks.

        A scheduler that supplied an id may have taken over from another instance. It should load
        its persistent state and call `driver.reconcile_tasks` before launching tasks.
        """

    def reregistered(self, driver: SchedulerDriver, master_info: MasterInfo) -> None:
        """Handle resubscription, with the same or a new master, after `disconnected`.

        All earlier offers are invalid. The driver has already resent suppressed roles, filters,
        resource requests and pending kills. Call `driver.reconcile_tasks(tasks,
        until_answered=True)` to catch up on task states, which a new master may take a while to
        learn.

        With standby instances, another instance may have been active in the meantime even if
        `standby` was never called, so reload persistent state.
        """

    def disconnected(self, driver: SchedulerDriver) -> None:
        """Handle loss of the connection to the master. The driver reconnects automatically.

        Called once per loss, also on a standby. Tasks keep running. All offers are invalid, and
        launching on one yields TASK_DROPPED or TASK_LOST. Kills, acknowledgements and
        reconciliation requests are queued until the driver reconnects.
        """

    def standby(self, driver: SchedulerDriver, ahead: int) -> None:
        """Handle becoming a standby because another instance of the framework is active.

        Requires `SchedulerDriver(..., standby=True)`. `ahead` is the number of standbys that will
        be promoted first, and the callback repeats when it changes. Promotion calls `registered`
        the first time and `reregistered` afterwards.

        If this instance was active, its offers are now invalid and the results of its pending
        launches and kills go to the new active instance. A standby's calls are not queued: launches
        fail through `status_update` and other calls through `call_refused`.
        """

    def resource_offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        """Handle the offers of one allocation cycle, each for one agent and one role.

        Respond to each offer once, now or later, with `driver.launch_tasks`, `accept_offers` or
        `decline_offers`. An outstanding offer counts towards the framework's share and is rescinded
        after the master's offer timeout.

        An offer with `max_task_duration` is for short tasks and cannot be combined with regular
        offers. Tasks that exceed the duration end as TASK_FAILED with
        REASON_MAX_COMPLETION_TIME_REACHED.
        """

    def offer_rescinded(self, driver: SchedulerDriver, offer_id: str) -> None:
        """Handle withdrawal of an offer, for example after a timeout or the loss of its agent.

        This can race with accepting the offer. In that case, `status_update` reports the outcome
        for each task.
        """

    def cell_changed(self, driver: SchedulerDriver, view: CellView) -> None:
        """Handle a new state of the cluster, after `driver.watch_cell`.

        Changes are merged while a callback runs, so `view` is always the latest state.
        """

    def commit_result(self, driver: SchedulerDriver, result: CommitResult) -> None:
        """Handle the result of `driver.commit`.

        `result.rejections` lists the tasks that were not launched, each with a reason. The others
        are reported through `status_update`. `result.outcome` is one of:

        - COMMITTED, PARTIAL, REJECTED: all, some or none of the tasks were launched.
        - PENDING: some tasks wait for offers or preempted tasks. A final result follows, which
          repeats any rejections. Killing a pending task withdraws its claim.
        - UNKNOWN: the master failed over before it answered. Treat the tasks as launched. The
          driver reconciles them, and those that were not get TASK_GONE or TASK_LOST.
        """

    def inverse_offers(self, driver: SchedulerDriver, offers: Sequence[InverseOffer]) -> None:
        """Handle requests to release resources, for revocation or maintenance.

        If `revocation` is set, another framework needs the resources. `mesos_py.asked_back(offer)`
        gives the quantity, role, deadline and selected tasks. End those or other tasks of the role
        on that agent before the deadline, or the selected tasks are killed (see
        `mesos_py.is_preempted`). Declining does not prevent this.

        Otherwise, `unavailability` is a maintenance window of a machine that the framework uses.
        Move the tasks elsewhere, and inform operators with `driver.accept_inverse_offers` or
        `decline_inverse_offers`. Nothing is killed until an operator starts the maintenance.
        Regular offers from such machines also carry `unavailability`.
        """

    def needs_answered(self, driver: SchedulerDriver, answer: Event.Needs) -> None:
        """Handle the master's response to `driver.request_resources`.

        Called after each request and whenever the result changes. `answer.accepted` lists the needs
        in effect. `answer.admitted` is true if all mandatory needs can be met; until then the
        framework gets no offers. `answer.message` explains any reduction or refusal.
        """

    def guarantee_changed(self, driver: SchedulerDriver, share: Resources) -> None:
        """Handle a change of `driver.guaranteed_share()` to `share`."""

    def inverse_offer_rescinded(self, driver: SchedulerDriver, offer_id: str) -> None:
        """Handle withdrawal of an inverse offer.

        Causes include a timeout, and maintenance that was rescheduled, cancelled or started.
        """

    def status_update(self, driver: SchedulerDriver, status: TaskStatus) -> None:
        """Handle a task status update.

        Updates for a task arrive in order, each after the previous one is acknowledged. The driver
        acknowledges when this method returns; with `implicit_acknowledgements=False`, call
        `driver.acknowledge`. Delivery is at least once, also across scheduler failover, so handle
        duplicates. The driver filters out updates that it has already acknowledged.

        A status without a UUID comes from the master, for example after reconciliation or a failed
        launch (see `status.reason`), and needs no acknowledgement. Use
        `mesos_py.is_terminal(status.state)` to check whether the task has ended.
        """

    def operation_update(self, driver: SchedulerDriver, status: OperationStatus) -> None:
        """Handle the result of an offer operation that was given an `operation_id`.

        - OPERATION_FINISHED: the agent has checkpointed the operation.
        - OPERATION_ERROR: the master rejected it; see `status.message`.
        - OPERATION_DROPPED: it did not reach the agent.
        - OPERATION_UNREACHABLE, OPERATION_GONE_BY_OPERATOR: the agent is unreachable or gone.

        OPERATION_FINISHED is repeated until acknowledged, so handle duplicates. The driver
        acknowledges when this method returns; with `implicit_acknowledgements=False`, call
        `driver.acknowledge_operation`.
        """

    def framework_message(
        self, driver: SchedulerDriver, agent_id: str, executor_id: str, data: bytes
    ) -> None:
        """Handle a message from an executor. Delivery is best effort."""

    def agent_lost(self, driver: SchedulerDriver, agent_id: str) -> None:
        """Handle the loss of an agent.

        This notification is best effort. The agent's tasks are reported through `status_update`.
        """

    def executor_lost(
        self, driver: SchedulerDriver, agent_id: str, executor_id: str, status: int
    ) -> None:
        """Handle the exit of a custom executor. `status` is its wait status, or -1 if unknown.

        This notification is best effort. The executor's tasks are reported through `status_update`.
        """

    def call_refused(self, driver: SchedulerDriver, refusal: Event.Refused) -> None:
        """Handle a rejected call. The default implementation logs a warning.

        `refusal` has a readable `message`, a stable `code`, and the offending `field` and `value`.
        The tasks of a rejected launch also get a `status_update`.
        """
        log.warning(
            "call refused",
            call=call_name(refusal.call),
            code=refusal.code,
            field=refusal.field,
            value=refusal.value,
            why=refusal.message,
        )

    def error(self, driver: SchedulerDriver, message: str) -> None:
        """Handle a fatal error.

        The master rejected the subscription, another instance took over, or no master was found in
        time. Called at most once, as the last callback. `run` and `join` raise the same error.
        """


def call_name(kind: Call.Type.ValueType) -> str:
    """Return the name of a call type, or its number as a string if it is unknown."""
    return Call.Type.Name(kind) if kind in Call.Type.values() else str(kind)


class SchedulerDriver(SchedulerCalls, CallbackDriver[Item]):
    """A driver that connects a `Scheduler` to the leading master.

    ```python
    SchedulerDriver(MyScheduler(), FrameworkInfo(name="mine"), "10.0.0.1:5060").run()
    ```

    The driver finds the master, subscribes, and reconnects indefinitely. It provides the methods of
    `SchedulerCalls`.

    It ends normally after `stop` or `abort`. It fails if a callback raises, the master rejects the
    subscription, another instance takes over, or `connect_timeout_s` expires; `run` and `join` then
    raise the cause.

    Attributes:
        fatal_error: The exception whose message `Scheduler.error` gets, such as FrameworkRemoved.
            None before that callback.
    """

    def __init__(
        self,
        scheduler: Scheduler,
        framework: FrameworkInfo,
        master: str | Detector | None = None,
        *,
        implicit_acknowledgements: bool = True,
        standby: bool = False,
        connect_timeout_s: float | None = None,
        election_timeout_s: float = 0.0,
        stop_timeout_s: float = STOP_TIMEOUT_S,
        timeouts: LinkTimeouts = LINK_TIMEOUTS,
        clock: Clock | None = None,
        identity: Identity | None = None,
    ) -> None:
        """Create a driver, which connects on `start` or `run`. Calls may be made before that.

        Args:
            scheduler: Receiver of the callbacks.
            framework: Framework description. `name` is required. The user, host name and failover
                timeout (one hour) have defaults. Set `id` to take over from an earlier scheduler.
            master: `host:port[,host:port...]`, `zk://h1:p1,h2:p2/path` or a `Detector`. Use
                `http[s]://[principal:secret@]host:port[,...]` or `http[s]+zk://...` for the v1
                HTTP API, which also works with Apache Mesos. Defaults to MESOS_PY_MASTER, the
                identity's master, or 127.0.0.1:5060.
            implicit_acknowledgements: Acknowledge each update when `status_update` returns. If
                false, the scheduler must call `acknowledge`.
            standby: Wait while another instance is active; see `Scheduler.standby`. All instances
                must set this and use the same `framework.id`.
            connect_timeout_s: Timeout for first subscribing or becoming a standby, after which the
                driver fails with MasterUnreachable. None waits indefinitely.
            election_timeout_s: Added to `connect_timeout_s` if an election is in progress.
            stop_timeout_s: How long `stop` tries to deliver TEARDOWN.
            timeouts: Connection, heartbeat and backoff settings.
            clock: Time source. Defaults to the system clock.
            identity: TLS settings, credentials, and the default master, role and user. Defaults to
                `Identity.from_environment()`.

        Raises:
            InvalidValue: `framework`, `master` or a timeout is invalid.
        """
        self._client = SchedulerClient(
            framework,
            master,
            implicit_acknowledgements=implicit_acknowledgements,
            standby=standby,
            connect_timeout_s=connect_timeout_s,
            election_timeout_s=election_timeout_s,
            stop_timeout_s=stop_timeout_s,
            timeouts=timeouts,
            clock=clock,
            identity=identity,
        )
        SchedulerCalls.__init__(self, self._client._shared, implicit_acknowledgements)
        CallbackDriver.__init__(self, f"scheduler {framework.name}")
        check_callbacks(scheduler, Scheduler)
        self._scheduler = scheduler
        self.fatal_error: BaseException | None = None
        self._registered = False
        self._acks = Acknowledgements(self._client._acknowledge)

    # --- Lifecycle -------------------------------------------------------------------------------

    def run(self) -> None:
        """Start the driver and block until it ends.

        KeyboardInterrupt tears the framework down and is re-raised.
        """
        super().run()

    def stop(self, failover: bool = False) -> None:
        """Stop the driver. Returns immediately; use `join` to wait.

        By default, this tears down the framework and kills its tasks, trying to reach the master
        for up to `stop_timeout_s`. With `failover`, tasks keep running and a scheduler with the
        same framework id can take over within the failover timeout. Stopping a standby never
        affects the framework.

        No further callbacks are made. This is safe to call from a callback or any other thread.
        """
        self._stopping = True
        self._run_or_defer(lambda: self._client.stop(failover))

    def abort(self) -> None:
        """Disconnect without sending queued calls. Tasks keep running, as with `failover`."""
        self._stopping = True
        self._client.abort()

    def call_later(self, delay_s: float, function: Callable[..., object], *args: object) -> None:
        """Call `function(*args)` on the callback thread after a delay, such as `Retry.delay_s`.

        The function is treated like a callback: it needs no lock, an exception stops the driver,
        and it is not called once the driver has stopped. Raises InvalidValue for an invalid
        argument.
        """
        if not callable(function):
            raise InvalidValue("function", function, "must be callable")
        self._schedule(validation.seconds("delay_s", delay_s), functools.partial(function, *args))

    # --- CallbackDriver hooks --------------------------------------------------------------------

    async def _link(self) -> None:
        async with self._client:
            async for batch in self._client.batches():
                await self._enqueue(batch)

    def _dispatch(self, batch: list[Item]) -> None:
        try:
            for item in batch:
                if self._stopping:
                    break
                self._dispatch_item(item)
        finally:
            # Even if a callback raised, acknowledge the updates handled before it.
            self._acks.flush()
            self._run_deferred()

    def _dispatch_item(self, item: Item) -> None:
        scheduler = self._scheduler
        self._client._delivering(item)
        if isinstance(item, Disconnected):
            scheduler.disconnected(self)
        elif item.type == Event.UPDATE:
            scheduler.status_update(self, item.update.status)
            if self._implicit:
                self._acks.add(item.update.status)
        elif item.type == Event.OFFERS:
            scheduler.resource_offers(self, item.offers.offers)
        elif item.type == Event.RESCIND:
            scheduler.offer_rescinded(self, item.rescind.offer_id.value)
        elif item.type == Event.CELL:
            if (view := self.cell()) is not None:
                scheduler.cell_changed(self, view)
        elif item.type == Event.COMMIT_RESULT:
            scheduler.commit_result(self, item.commit_result)
        elif item.type == Event.SUBSCRIBED:
            self._dispatch_subscribed(item.subscribed)
        elif item.type == Event.FAILURE:
            self._dispatch_failure(item.failure)
        else:
            self._dispatch_other(item)

    def _dispatch_other(self, event: Event) -> None:
        scheduler = self._scheduler
        if event.type == Event.STANDBY:
            scheduler.standby(self, event.standby.ahead)
        elif event.type == Event.MESSAGE:
            message = event.message
            scheduler.framework_message(
                self, message.agent_id.value, message.executor_id.value, message.data
            )
        elif event.type == Event.UPDATE_OPERATION_STATUS:
            status = event.update_operation_status.status
            scheduler.operation_update(self, status)
            if self._implicit:
                self._acknowledge_operation(status)
        elif event.type == Event.REFUSED:
            scheduler.call_refused(self, event.refused)
        elif event.type == Event.INVERSE_OFFERS:
            scheduler.inverse_offers(self, event.inverse_offers.inverse_offers)
        elif event.type == Event.NEEDS:
            scheduler.needs_answered(self, event.needs)
        elif event.type == Event.GUARANTEE:
            scheduler.guarantee_changed(self, self.guaranteed_share())
        elif event.type == Event.RESCIND_INVERSE_OFFER:
            offer_id = event.rescind_inverse_offer.inverse_offer_id.value
            scheduler.inverse_offer_rescinded(self, offer_id)

    def _dispatch_failure(self, failure: Event.Failure) -> None:
        agent_id, executor_id = failure.agent_id.value, failure.executor_id.value
        if executor_id:
            status = failure.status if failure.HasField("status") else -1
            self._scheduler.executor_lost(self, agent_id, executor_id, status)
        else:
            self._scheduler.agent_lost(self, agent_id)

    def _dispatch_subscribed(self, subscribed: Event.Subscribed) -> None:
        if self._registered:
            self._scheduler.reregistered(self, subscribed.master_info)
        else:
            self._registered = True
            self._scheduler.registered(self, subscribed.framework_id.value, subscribed.master_info)

    def _link_ended(self, error: BaseException | None) -> None:
        if error is not None:
            self.fatal_error = error
            text = error.message if isinstance(error, MesosPyError) else repr(error)
            self._scheduler.error(self, text)
        self._shared.failure = error

    def _cut(self) -> None:
        self._shared.failure = self._failure
        self._client.abort()

    def _interrupted(self) -> None:
        self.stop()


__all__ = ["Scheduler", "SchedulerDriver", "call_name"]
