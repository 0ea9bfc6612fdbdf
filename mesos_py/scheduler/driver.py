"""The `Scheduler` callback interface and the threaded driver that runs it."""

from __future__ import annotations

from mesos_py.base.clock import Clock
from mesos_py.election import Detector
from mesos_py.errors import MesosPyError
from mesos_py.scheduler.aio import STOP_TIMEOUT_S, Acknowledgements, SchedulerClient
from mesos_py.scheduler.api import Scheduler
from mesos_py.scheduler.calls import SchedulerCalls
from mesos_py.scheduler.session import Disconnected, Item
from mesos_py.transport.driver_threads import CallbackDriver
from mesos_py.transport.rpc import LINK_TIMEOUTS, LinkTimeouts
from mesos_py.v1.scheduler_pb2 import Event
from mesos_py.v1.types_pb2 import FrameworkInfo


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
    """

    def __init__(
        self,
        scheduler: Scheduler,
        framework: FrameworkInfo,
        master: str | Detector,
        *,
        implicit_acknowledgements: bool = True,
        standby: bool = False,
        connect_timeout_s: float | None = None,
        election_timeout_s: float = 0.0,
        stop_timeout_s: float = STOP_TIMEOUT_S,
        timeouts: LinkTimeouts = LINK_TIMEOUTS,
        clock: Clock | None = None,
    ) -> None:
        """Create a driver, which connects on `start` or `run`. Calls may be made before that.

        Args:
            scheduler: Receiver of the callbacks.
            framework: Framework description. `name` is required. The user, host name and failover
                timeout (one hour) have defaults. Set `id` to take over from an earlier scheduler.
            master: `host:port[,host:port...]`, `zk://h1:p1,h2:p2/path` or a `Detector`. Use
                `http://[principal:secret@]host:port[,...]` or `http+zk://...` for the v1 HTTP API,
                which also works with Apache Mesos.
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
        )
        SchedulerCalls.__init__(self, self._client._shared, implicit_acknowledgements)
        CallbackDriver.__init__(self, f"scheduler {framework.name}")
        self._scheduler = scheduler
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
        self._quiet = True
        self._outside_callback(lambda: self._client.stop(failover))

    def abort(self) -> None:
        """Disconnect without sending queued calls. Tasks keep running, as with `failover`."""
        self._quiet = True
        self._client.abort()

    # --- CallbackDriver hooks --------------------------------------------------------------------

    async def _link(self) -> None:
        async with self._client:
            async for batch in self._client.batches():
                await self._take_in(batch)

    def _dispatch(self, batch: list[Item]) -> None:
        try:
            for item in batch:
                if self._quiet:
                    break
                self._tell(item)
        finally:
            # Even if a callback raised, acknowledge the updates handled before it.
            self._acks.flush()
            self._settle_callback()

    def _tell(self, item: Item) -> None:
        scheduler = self._scheduler
        self._client._note_role(item)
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
        elif item.type == Event.SUBSCRIBED:
            self._tell_subscribed(item.subscribed)
        elif item.type == Event.FAILURE:
            self._tell_failure(item.failure)
        else:
            self._tell_rare(item)

    def _tell_rare(self, event: Event) -> None:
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

    def _tell_failure(self, failure: Event.Failure) -> None:
        agent_id, executor_id = failure.agent_id.value, failure.executor_id.value
        if executor_id:
            status = failure.status if failure.HasField("status") else -1
            self._scheduler.executor_lost(self, agent_id, executor_id, status)
        else:
            self._scheduler.agent_lost(self, agent_id)

    def _tell_subscribed(self, subscribed: Event.Subscribed) -> None:
        if self._registered:
            self._scheduler.reregistered(self, subscribed.master_info)
        else:
            self._registered = True
            self._scheduler.registered(self, subscribed.framework_id.value, subscribed.master_info)

    def _link_ended(self, error: BaseException | None) -> None:
        if error is not None:
            text = error.message if isinstance(error, MesosPyError) else repr(error)
            self._scheduler.error(self, text)
        self._shared.failure = error

    def _cut(self) -> None:
        self._shared.failure = self._failure
        self._client.abort()

    def _interrupted(self) -> None:
        self.stop()


__all__ = ["SchedulerDriver"]
