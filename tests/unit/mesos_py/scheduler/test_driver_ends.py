"""Stopping and failure of the callback driver, against the fake master."""

import threading

import pytest

from mesos_py.errors import (
    InvalidValue,
    Refused,
    Unavailable,
    UnsupportedProtocol,
)
from mesos_py.scheduler import SchedulerDriver
from mesos_py.testing.builders import make_framework, make_offer, make_status
from mesos_py.testing.fake_master import FakeMaster
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.sdk.scheduler_driver import QUICK, TIMEOUT_S, Recorder, drivers_on

pytestmark = pytest.mark.long


@pytest.fixture
def master():
    with FakeMaster() as fake:
        yield fake


@pytest.fixture
def started(master):
    with drivers_on(master) as start:
        yield start


def test_stop_tears_the_framework_down_before_the_stream_ends(master, started):
    driver = started(Recorder())
    driver.stop()
    assert driver.join(TIMEOUT_S)
    assert master.calls[-1].type == Call.TEARDOWN


def test_driver_stop_in_a_callback_acknowledges_the_current_update_first(master, started):
    scheduler = Recorder(status_update=lambda driver, status: driver.stop())
    driver = started(scheduler)
    master.update(make_status("t1"), make_status("t2"))
    assert driver.join(TIMEOUT_S)
    scheduler.next("status_update")
    assert scheduler.notes.empty()
    last = master.calls[-2:]
    assert [call.type for call in last] == [Call.ACKNOWLEDGE, Call.TEARDOWN]
    assert last[0].acknowledge.task_id.value == "t1"


def test_driver_stop_with_failover_acknowledges_but_does_not_tear_down(master, started):
    scheduler = Recorder(status_update=lambda driver, status: driver.stop(failover=True))
    driver = started(scheduler)
    master.update(make_status("t1"))
    assert driver.join(TIMEOUT_S)
    assert [call.type for call in master.calls] == [Call.SUBSCRIBE, Call.ACKNOWLEDGE]


def test_driver_abort_sends_no_call_to_the_master(master, started):
    driver = started(Recorder())
    driver.abort()
    assert driver.join(TIMEOUT_S)
    assert [call.type for call in master.calls] == [Call.SUBSCRIBE]


def test_driver_stop_while_disconnected_tears_down_after_reconnecting(master, started):
    scheduler = Recorder()
    driver = started(scheduler)
    master.stop_server()
    scheduler.next("disconnected")
    driver.stop()
    master.start_server()
    assert driver.join(TIMEOUT_S)
    assert master.calls[-1].type == Call.TEARDOWN


def test_driver_stop_times_out_if_the_master_stays_unreachable(master, started):
    scheduler = Recorder()
    driver = started(scheduler, stop_timeout_s=0.2)
    master.stop_server()
    scheduler.next("disconnected")
    driver.stop()
    assert driver.join(TIMEOUT_S)


def test_driver_stop_before_any_master_was_found_ends_at_once():
    driver = SchedulerDriver(
        Recorder(), make_framework(), "127.0.0.1:1", stop_timeout_s=60, timeouts=QUICK
    )
    driver.start()
    driver.stop()
    assert driver.join(TIMEOUT_S)


def test_driver_stopped_before_start_exits_when_started(master):
    driver = SchedulerDriver(Recorder(), make_framework(), master.address, timeouts=QUICK)
    driver.stop()
    driver.start()
    assert driver.join(TIMEOUT_S)


def test_master_error_stops_the_driver_without_resubscribing(master, started):
    scheduler = Recorder()
    driver = started(scheduler)
    master.error("Framework failed over")
    with pytest.raises(Refused, match="Framework failed over"):
        driver.join(TIMEOUT_S)
    assert scheduler.next("error") == ("Framework failed over",)
    assert len(master.wait_for(Call.SUBSCRIBE)) == 1
    with pytest.raises(Unavailable, match="Framework failed over"):
        driver.kill_task("t1")


def test_events_before_an_error_are_still_delivered(master, started):
    scheduler = Recorder()
    driver = started(scheduler)
    master.update(*[make_status(f"t{n}") for n in range(50)])
    master.error("enough")
    with pytest.raises(Refused):
        driver.join(TIMEOUT_S)
    for n in range(50):
        assert scheduler.next("status_update")[0].task_id.value == f"t{n}"
    scheduler.next("error")


@pytest.mark.parametrize(
    "refusal", [InvalidValue("framework.role", "?", "no"), UnsupportedProtocol("too new")]
)
def test_permanent_subscription_refusal_is_raised_by_run(master, refusal):
    master.refusal = refusal
    driver = SchedulerDriver(Recorder(), make_framework(), master.address, timeouts=QUICK)
    with pytest.raises(type(refusal), match=str(refusal).replace("?", r"\?")):
        driver.run()


def test_callback_exception_stops_the_driver_without_teardown(master, started, caplog):
    def fail(driver, offers):
        raise ZeroDivisionError("my bug")

    scheduler = Recorder(resource_offers=fail)
    driver = started(scheduler)
    master.offer(make_offer("o1"))
    with pytest.raises(ZeroDivisionError, match="my bug"):
        driver.join(TIMEOUT_S)
    assert "a callback failed" in caplog.text
    assert "ZeroDivisionError" in caplog.text
    assert Call.TEARDOWN not in [call.type for call in master.calls]
    with pytest.raises(Unavailable, match="my bug"):
        driver.kill_task("t1")


def test_status_callback_exception_in_a_batch_is_raised_by_join(master, started):
    def fail(driver, status):
        if status.task_id.value == "t2":
            raise ValueError("t2")

    driver = started(Recorder(status_update=fail))
    master.update(make_status("t1"), make_status("t2"))
    with pytest.raises(ValueError, match="t2"):
        driver.join(TIMEOUT_S)


def test_exception_in_the_error_callback_does_not_mask_the_original_error(master, started):
    def fail(driver, message):
        raise ValueError("in error()")

    driver = started(Recorder(error=fail))
    master.error("the real reason")
    with pytest.raises(Refused, match="the real reason"):
        driver.join(TIMEOUT_S)


def test_driver_calls_after_stop_do_nothing(master, started):
    driver = started(Recorder())
    driver.stop()
    driver.kill_task("t1")
    assert driver.join(TIMEOUT_S)
    driver.kill_task("t1")
    assert Call.KILL not in [call.type for call in master.calls]


def test_driver_raises_on_join_in_a_callback_join_before_start_or_double_start(master, started):
    failed = []

    def join(driver, framework_id, info):
        try:
            driver.join()
        except RuntimeError as error:
            failed.append(error)

    started(Recorder(registered=join))
    driver = SchedulerDriver(Recorder(), make_framework(), master.address)
    with pytest.raises(RuntimeError, match="not started"):
        driver.join()
    driver.start()
    with pytest.raises(RuntimeError, match="once"):
        driver.start()
    driver.abort()
    driver.join(TIMEOUT_S)
    assert len(failed) == 1


def test_driver_join_with_a_timeout_returns_false_while_running(master, started):
    driver = started(Recorder())
    assert driver.join(0) is False


def test_keyboard_interrupt_in_run_tears_down_and_is_reraised(master, monkeypatch):
    driver = SchedulerDriver(Recorder(), make_framework(), master.address, timeouts=QUICK)

    def interrupted(timeout_s=None):
        master.wait_for_subscription()
        raise KeyboardInterrupt

    monkeypatch.setattr(driver, "join", interrupted)
    with pytest.raises(KeyboardInterrupt):
        driver.run()
    assert master.calls[-1].type == Call.TEARDOWN


def test_slow_callback_does_not_drop_the_connection(master, started):
    master.heartbeat_s = 0.1
    may_go_on = threading.Event()

    def wait(driver, offers):
        assert may_go_on.wait(TIMEOUT_S)

    scheduler = Recorder(resource_offers=wait)
    driver = started(scheduler)
    master.offer(make_offer("o1"))
    scheduler.next("resource_offers")
    for _ in range(10):
        master.heartbeat()
    assert driver.connected
    may_go_on.set()
    driver.stop()
    assert driver.join(TIMEOUT_S)


@pytest.mark.parametrize("text", ["", "nowhere", "h:0", "zk://h", "h:1,h:1"])
def test_driver_rejects_a_malformed_master_address_at_once(text):
    with pytest.raises(InvalidValue, match="master"):
        SchedulerDriver(Recorder(), make_framework(), text)
