"""What a framework's scheduler implements.

A scheduler is told of offers and of what becomes of its tasks through the methods
of `Scheduler`, and acts through the `SchedulerDriver` that each of them is given
(`driver.py`; what it can ask for is in `calls.py`).
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING

from mesos_py.resources import Resources
from mesos_py.telemetry import logs
from mesos_py.v1.scheduler_pb2 import Call, Event
from mesos_py.v1.types_pb2 import InverseOffer, MasterInfo, Offer, OperationStatus, TaskStatus

if TYPE_CHECKING:
    # Only the name of a type: the driver is built on this module.
    from mesos_py.scheduler.driver import SchedulerDriver

log = logs.get("scheduler")


class Scheduler:
    """Base class of framework schedulers. Override the callbacks that you need.

    Callbacks run one at a time on the driver's callback thread, in the order of the master's
    events. Do long work on your own threads, which may call the driver at any time. No callback
    runs before `SchedulerDriver.start` or after `stop`, `abort` or `error`. Ids are strings.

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
        needs and pending kills. Call `driver.reconcile_tasks` to catch up on task states, which a
        new master may take a while to learn.

        With standby instances, another one may have been active in the meantime even if `standby`
        was never called, so reload persistent state.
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


__all__ = ["Scheduler", "call_name"]
