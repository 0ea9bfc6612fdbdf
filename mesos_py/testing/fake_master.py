"""A scriptable master for testing schedulers, using real gRPC on loopback.

```python
with FakeMaster() as master:
    driver = SchedulerDriver(MyScheduler(), framework, master.address)
    driver.start()
    master.wait_for_subscription()
    master.offer(make_offer("o1"))
    [accept] = master.wait_for(Call.ACCEPT)
```

Use `fake_cluster.FakeCluster` for automatic offers and status updates.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable
from typing import Any, Self

import grpc.aio

from mesos_py.errors import NotLeader
from mesos_py.testing.fake_server import FakeServer, Stream
from mesos_py.testing.loop_thread import PATIENCE_S, Log
from mesos_py.transport import rpc
from mesos_py.v1.scheduler_pb2 import Call, Event, Events
from mesos_py.v1.scheduler_pb2_grpc import (
    SchedulerServiceServicer,
    add_SchedulerServiceServicer_to_server,
)
from mesos_py.v1.types_pb2 import (
    AgentID,
    ExecutorID,
    FrameworkID,
    InverseOffer,
    MasterInfo,
    Offer,
    OfferID,
    Request,
    Resource,
    TaskStatus,
)


class FakeMaster(FakeServer[Call, Event]):
    """A master that records a scheduler's calls and sends the events that a test requests.

    Use it as a context manager. By itself, it only accepts subscriptions and promotes standby
    instances in order of arrival.

    Args:
        heartbeat_s: Interval reported to schedulers. To keep tests deterministic, heartbeats are
            sent only after SUBSCRIBED and when `heartbeat` is called.
        guaranteed_share: Guarantee reported in SUBSCRIBED.
    """

    def __init__(
        self, *, heartbeat_s: float = 15.0, guaranteed_share: Iterable[Resource] = ()
    ) -> None:
        super().__init__("fake master")
        self.heartbeat_s = heartbeat_s
        self.guaranteed_share = list(guaranteed_share)
        self._port = 0
        self._frameworks = 0
        self._standby_log = Log()

    def __enter__(self) -> Self:
        self._enter()
        return self

    @property
    def address(self) -> str:
        """The `host:port` to pass to the scheduler driver."""
        return f"127.0.0.1:{self._port}"

    # --- Events ----------------------------------------------------------------------------------

    def offer(self, *offers: Offer) -> None:
        """Send the offers in one OFFERS event."""
        self.send(Event(type=Event.OFFERS, offers=Event.Offers(offers=offers)))

    def rescind(self, offer_id: str) -> None:
        """Send RESCIND for an offer."""
        rescind = Event.Rescind(offer_id=OfferID(value=offer_id))
        self.send(Event(type=Event.RESCIND, rescind=rescind))

    def inverse_offer(self, *offers: InverseOffer) -> None:
        """Send the inverse offers in one INVERSE_OFFERS event."""
        inverse_offers = Event.InverseOffers(inverse_offers=offers)
        self.send(Event(type=Event.INVERSE_OFFERS, inverse_offers=inverse_offers))

    def rescind_inverse_offer(self, offer_id: str) -> None:
        """Send RESCIND_INVERSE_OFFER for an inverse offer."""
        rescind = Event.RescindInverseOffer(inverse_offer_id=OfferID(value=offer_id))
        self.send(Event(type=Event.RESCIND_INVERSE_OFFER, rescind_inverse_offer=rescind))

    def answer_needs(
        self, accepted: Iterable[Request] = (), *, admitted: bool = True, message: str = ""
    ) -> None:
        """Send a NEEDS event in response to `request_resources`."""
        needs = Event.Needs(accepted=accepted, admitted=admitted, message=message)
        self.send(Event(type=Event.NEEDS, needs=needs))

    def guarantee(self, *resources: Resource) -> None:
        """Change the framework's guaranteed share and send GUARANTEE."""
        self.guaranteed_share = list(resources)
        guarantee = Event.Guarantee(resources=resources)
        self.send(Event(type=Event.GUARANTEE, guarantee=guarantee))

    def update(self, *statuses: TaskStatus) -> None:
        """Send an UPDATE event for each status."""
        self.send(*(update_event(status) for status in statuses))

    def message(self, agent_id: str, executor_id: str, data: bytes) -> None:
        """Send a framework message on behalf of an executor."""
        message = Event.Message(
            agent_id=AgentID(value=agent_id), executor_id=ExecutorID(value=executor_id), data=data
        )
        self.send(Event(type=Event.MESSAGE, message=message))

    def failure(self, agent_id: str, executor_id: str = "", status: int | None = None) -> None:
        """Send FAILURE for a lost agent or, with `executor_id`, for an exited executor."""
        failure = Event.Failure(agent_id=AgentID(value=agent_id), status=status)
        if executor_id:
            failure.executor_id.value = executor_id
        self.send(Event(type=Event.FAILURE, failure=failure))

    def heartbeat(self) -> None:
        """Send one HEARTBEAT event."""
        self.send(Event(type=Event.HEARTBEAT))

    def error(self, message: str) -> None:
        """Send a fatal ERROR and close the stream."""
        self.end_with(Event(type=Event.ERROR, error=Event.Error(message=message)))

    def does_not_lead(self, leader: str | None) -> None:
        """Reject new subscriptions with NotLeader, redirecting to `leader` if given."""
        self.refusal = NotLeader(leader)

    def wait_for_standby(self, count: int = 1, timeout_s: float = PATIENCE_S) -> None:
        """Wait until a total of `count` streams have received STANDBY."""
        self._standby_log.wait(lambda _: True, count, timeout_s)

    # ---- On the loop ---------------------------------------------------------

    def _bind(self, server: grpc.aio.Server) -> None:
        add_SchedulerServiceServicer_to_server(_Service(self), server)
        self._port = rpc.bind(server, "127.0.0.1", self._port)

    def _batch(self, events: list[Event]) -> Events:
        return Events(events=events)

    def _end_after(self, call: Call) -> bool:
        return call.type == Call.TEARDOWN

    def _answer(self, call: Call) -> list[Event]:
        self._frameworks += 1
        framework_id = call.subscribe.framework_info.id.value or f"framework-{self._frameworks}"
        subscribed = Event.Subscribed(
            framework_id=FrameworkID(value=framework_id),
            heartbeat_interval_seconds=self.heartbeat_s,
            master_info=MasterInfo(id="fake-master", port=self._port),
            guaranteed_share=self.guaranteed_share,
            protocol_version=1,
        )
        return [
            Event(type=Event.SUBSCRIBED, subscribed=subscribed),
            Event(type=Event.HEARTBEAT),
        ]

    def _is_standby(self, call: Call) -> bool:
        return call.subscribe.standby and self._current is not None

    def _notify_standbys(self) -> None:
        for ahead, stream in enumerate(self._waiting):
            if stream.told == ahead:
                continue
            if stream.told is None:
                self._standby_log.add(stream)
            stream.told = ahead
            standby = Event.Standby(
                framework_id=stream.call.subscribe.framework_info.id,
                ahead=ahead,
                heartbeat_interval_seconds=self.heartbeat_s,
                master_info=MasterInfo(id="fake-master", port=self._port),
                protocol_version=1,
            )
            events = [Event(type=Event.STANDBY, standby=standby)]
            stream.queue.put_nowait(self._batch(events))

    def _on_standby_call(self, stream: Stream, call: Call) -> None:
        refused = Event.Refused(
            call=call.type, code="refused", message="this instance is a standby"
        )
        stream.queue.put_nowait(self._batch([Event(type=Event.REFUSED, refused=refused)]))


class _Service(SchedulerServiceServicer):
    def __init__(self, master: FakeMaster) -> None:
        self._master = master

    async def Subscribe(self, request_iterator: Any, context: Any) -> AsyncIterator[Events]:
        async for batch in self._master.serve(aiter(request_iterator), context):
            yield batch


def update_event(status: TaskStatus) -> Event:
    """Wrap a task status in an UPDATE event."""
    return Event(type=Event.UPDATE, update=Event.Update(status=status))


__all__ = ["FakeMaster", "update_event"]
