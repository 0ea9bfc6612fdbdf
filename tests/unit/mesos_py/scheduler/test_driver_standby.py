"""Standby instances of one scheduler, and detectors that report leader changes, against the fake
master.
"""

import asyncio
import contextlib

import pytest

from mesos_py.base.address import Address, parse_address
from mesos_py.election import Detector
from mesos_py.errors import InvalidValue, Refused
from mesos_py.model.task_states import TASK_LOST
from mesos_py.resources import Resources
from mesos_py.scheduler import SchedulerDriver
from mesos_py.scheduler.aio import SchedulerClient
from mesos_py.testing.builders import make_framework, make_offer, make_task
from mesos_py.testing.fake_cluster import FakeCluster
from mesos_py.testing.fake_master import FakeMaster
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.master.raw_peers import RawScheduler
from tests.kit.sdk.scheduler_driver import QUICK, TIMEOUT_S, Recorder

pytestmark = pytest.mark.long


@pytest.fixture
def master():
    with FakeMaster() as fake:
        yield fake


@pytest.fixture
def instance(master):
    """Yield a function that starts instances of the framework "fw", and stop them later."""
    drivers = []

    def start(scheduler, first=None, at=None, **options):
        options = {"standby": True, "timeouts": QUICK, **options}
        framework = make_framework(id="fw")
        driver = SchedulerDriver(scheduler, framework, at or master.address, **options)
        drivers.append(driver)
        driver.start()
        if first is not None:
            scheduler.next(first)
        return driver

    yield start
    for driver in drivers:
        driver.abort()
        with contextlib.suppress(Refused):
            assert driver.join(TIMEOUT_S)


def types_of(master):
    return [Call.Type.Name(call.type) for call in master.calls]


@pytest.mark.parametrize(
    "make", [SchedulerClient, lambda *a, **k: SchedulerDriver(Recorder(), *a, **k)]
)
def test_standby_scheduler_requires_a_framework_id(make):
    with pytest.raises(InvalidValue) as caught:
        make(make_framework(), "127.0.0.1:1", standby=True)
    assert caught.value.field == "framework.id"


def test_standbys_take_over_in_order_when_the_active_instance_exits(instance):
    one, two, three = Recorder(), Recorder(), Recorder()
    active = instance(one, "registered")
    second = instance(two)
    assert two.next("standby") == (0,)
    third = instance(three)
    assert three.next("standby") == (1,)
    assert (second.connected, second.standing_by) == (False, True)
    active.abort()
    framework_id, _ = two.next("registered")
    assert framework_id == "fw"
    assert (second.connected, second.standing_by) == (True, False)
    assert three.next("standby") == (0,)
    second.abort()
    three.next("registered")
    assert third.connected


def test_disconnected_scheduler_instance_becomes_a_standby_after_a_takeover(instance, master):
    one, two = Recorder(), Recorder()
    driver = instance(one, "registered")
    instance(two, "standby")
    master.cut()
    one.next("disconnected")
    assert one.next("standby") == (0,)
    two.next("registered")
    assert driver.standing_by
    master.cut()
    two.next("disconnected")
    one.next("reregistered")


@pytest.mark.parametrize("failover", [False, True])
def test_stopping_a_standby_does_not_tear_the_framework_down(instance, master, failover):
    one, two = Recorder(), Recorder()
    active = instance(one, "registered")
    standby = instance(two, "standby")
    standby.stop(failover=failover)
    assert standby.join(TIMEOUT_S)
    assert "TEARDOWN" not in types_of(master)
    active.stop()
    assert active.join(TIMEOUT_S)
    assert types_of(master)[-1] == "TEARDOWN"


def test_standby_promoted_while_stopping_does_not_tear_down(instance, master):
    one, two = Recorder(), Recorder()
    active = instance(one, "registered")
    drivers = []

    def stop_when_the_other_has_gone(driver, ahead):
        active.abort()
        master.wait_for_subscription(2)
        driver.stop()

    two.on["standby"] = stop_when_the_other_has_gone
    drivers.append(instance(two))
    assert drivers[0].join(TIMEOUT_S)
    assert "TEARDOWN" not in types_of(master)


def test_driver_stop_does_not_tear_down_if_another_instance_took_over(instance, master):
    one, two = Recorder(), Recorder()
    one.on["disconnected"] = lambda driver: driver.stop()
    driver = instance(one, "registered")
    instance(two, "standby")
    master.cut()
    two.next("registered")
    assert driver.join(TIMEOUT_S)
    assert "TEARDOWN" not in types_of(master)


def test_calls_from_a_demoted_scheduler_instance_are_refused_or_reported_lost(instance, master):
    one = Recorder()
    driver = instance(one, "registered")
    instance(Recorder(), "standby")
    master.offer(make_offer("o1"))
    one.next("resource_offers")
    master.cut()
    one.next("disconnected")
    one.next("standby")
    driver.kill_task("t1")
    (refusal,) = one.next("call_refused")
    assert (refusal.call, refusal.value) == (Call.KILL, "t1")
    assert "is a standby" in refusal.message
    driver.launch_tasks("o1", make_task("t2"))
    (status,) = one.next("status_update")
    assert (status.task_id.value, status.state) == ("t2", TASK_LOST)


def test_standby_scheduler_reconnects_after_missed_heartbeats(instance, master):
    one, two = Recorder(), Recorder()
    instance(one, "registered")
    master.heartbeat_s = 0.05
    instance(two, "standby")
    two.next("disconnected")
    two.next("standby")


def test_connect_timeout_does_not_apply_to_a_connected_standby(instance):
    one, two = Recorder(), Recorder()
    instance(one, "registered")
    driver = instance(two, "standby", connect_timeout_s=0.2)
    assert not driver.join(0.4)


def test_standby_stays_queued_when_a_non_standby_instance_takes_over(instance):
    one, two, three = Recorder(), Recorder(), Recorder()
    instance(one, "registered")
    instance(two, "standby")
    plain = instance(three, "registered", standby=False)
    plain.abort()
    two.next("registered")


def test_fake_master_refuses_calls_from_a_standby(instance, master):
    """Use a raw stream, because the session would refuse the call locally."""
    instance(Recorder(), "registered")
    info = make_framework(id="fw")
    with RawScheduler(master.address) as raw:
        raw.call(Call.SUBSCRIBE, subscribe=Call.Subscribe(framework_info=info, standby=True))
        raw.event(Event.STANDBY)
        master.wait_for_standby()
        raw.call(Call.KILL)
        assert raw.event(Event.REFUSED).refused.call == Call.KILL
        master.wait_for(Call.KILL)


def test_an_asyncio_client_gets_standby_as_an_event(instance, master):
    async def main(active):
        framework = make_framework(id="fw")
        kinds = []
        async with SchedulerClient(framework, master.address, standby=True) as client:
            async for event in client:
                kinds.append(Event.Type.Name(event.type))
                if event.type == Event.STANDBY:
                    assert client.standing_by
                    active.abort()
                else:
                    client.stop(failover=True)
        return kinds

    active = instance(Recorder(), "registered")
    assert asyncio.run(main(active)) == ["STANDBY", "SUBSCRIBED"]


def test_tasks_of_a_fake_cluster_go_to_the_instance_that_takes_over(instance):
    with FakeCluster({"a1": Resources.of(cpus=2)}, outcome=lambda _: ()) as cluster:
        one, two = Recorder(), Recorder()
        driver = instance(one, "registered", at=cluster.address)
        (offers,) = one.next("resource_offers")
        driver.launch_tasks(offers[0], make_task("t1", resources=Resources.of(cpus=1)))
        cluster.wait_for(Call.ACCEPT)
        other = instance(two, "standby", at=cluster.address)
        driver.abort()
        two.next("registered")
        (offers,) = two.next("resource_offers")
        assert Resources.from_proto("offer", offers[0].resources).scalar("cpus") == 1
        other.kill_task("t1")
        (status,) = two.next("status_update")
        assert status.task_id.value == "t1"


# ---- Detectors -------------------------------------------------------------------


class TestDetector(Detector):
    """Detector that reports the leader that the test sets."""

    __test__ = False

    def __init__(self, address):
        self.address: Address | None = parse_address(address)
        self.loop: asyncio.AbstractEventLoop | None = None
        self.changed = asyncio.Event()
        self.seen = asyncio.Event()

    async def leader(self):
        self.loop = asyncio.get_running_loop()
        return self.address

    async def watch(self):
        while True:
            self.changed.clear()
            yield self.address
            await self.changed.wait()

    def say(self, address):
        """Set the leader, or None for no leader, from the test's thread."""

        def change():
            self.address = None if address is None else parse_address(address)
            self.changed.set()

        assert self.loop is not None
        self.loop.call_soon_threadsafe(change)


@pytest.fixture
def detector(master):
    return TestDetector(master.address)


def test_driver_switches_masters_when_the_detector_reports_a_new_leader(master, detector, instance):
    with FakeMaster() as other:
        scheduler = Recorder()
        instance(scheduler, "registered", at=detector, standby=False)
        detector.say(other.address)
        scheduler.next("disconnected")
        scheduler.next("reregistered")
        other.wait_for_subscription()


def test_standby_scheduler_switches_masters_when_the_detector_reports_a_new_leader(
    master, detector, instance
):
    with FakeMaster() as other:
        scheduler = Recorder()
        instance(Recorder(), "registered")
        instance(scheduler, "standby", at=detector)
        detector.say(other.address)
        scheduler.next("disconnected")
        scheduler.next("registered")


def test_connection_is_kept_while_the_detector_reports_no_leader(master, detector, instance):
    scheduler = Recorder()
    driver = instance(scheduler, "registered", at=detector, standby=False)
    detector.say(None)
    driver.kill_task("t1")
    master.wait_for(Call.KILL)
    master.message("a1", "e1", b"still here")
    scheduler.next("framework_message")


def test_invalid_leader_address_in_a_redirect_is_retried(master, instance):
    master.does_not_lead("no address at all")
    scheduler = Recorder()
    instance(scheduler)
    master.wait_for(Call.SUBSCRIBE, 3)
    master.refusal = None
    scheduler.next("registered")
