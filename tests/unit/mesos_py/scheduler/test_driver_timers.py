"""The driver's timers and its task life cycle support, against the fake master."""

import queue
import threading

import pytest

from mesos_py import TASK_ERROR, FrameworkRemoved, InvalidValue, Refused
from mesos_py.testing.builders import make_status
from mesos_py.testing.fake_master import FakeMaster
from mesos_py.v1.scheduler_pb2 import Call, Event
from tests.kit.sdk.scheduler_driver import TIMEOUT_S, Recorder, drivers_on

pytestmark = pytest.mark.long


@pytest.fixture
def master():
    with FakeMaster() as fake:
        yield fake


@pytest.fixture
def started(master):
    with drivers_on(master) as start:
        yield start


def test_driver_timers_run_in_order_on_the_callback_thread(started):
    fired = queue.Queue()

    def fire(name):
        fired.put((name, threading.current_thread().name))

    def registered(driver, *_):
        driver.call_later(float("inf"), fire, "never")
        driver.call_later(0, fire, "first")
        driver.call_later(0.01, fire, "second")

    scheduler = Recorder(registered=registered)
    started(scheduler)
    [thread] = scheduler.threads
    assert [fired.get(timeout=TIMEOUT_S) for _ in "12"] == [("first", thread), ("second", thread)]


def test_driver_stop_in_a_timer_tears_down_and_cancels_later_timers(master, started):
    fired = []

    def registered(driver, *_):
        driver.call_later(0, driver.stop)
        driver.call_later(0, fired.append, "late")

    assert started(Recorder(registered=registered)).join(TIMEOUT_S)
    assert (master.calls[-1].type, fired) == (Call.TEARDOWN, [])


def test_exception_in_a_timer_is_raised_by_join(started):
    driver = started(Recorder())
    driver.call_later(0, divmod, 1, 0)
    with pytest.raises(ZeroDivisionError):
        driver.join(TIMEOUT_S)


@pytest.mark.parametrize(
    ("arguments", "field"), [((-1, print), "delay_s"), ((1, None), "function")]
)
def test_invalid_timer_argument_is_named_in_the_error(started, arguments, field):
    with pytest.raises(InvalidValue, match=field):
        started(Recorder()).call_later(*arguments)


def test_driver_repeats_reconciliation_for_unanswered_tasks(master, started, monkeypatch):
    monkeypatch.setattr("mesos_py.scheduler.reconciliation.FIRST_PAUSE_S", 0.01)
    monkeypatch.setattr("mesos_py.scheduler.aio._RECONCILE_POLL_S", 0.01)
    scheduler = Recorder()
    driver = started(scheduler)
    driver.reconcile_tasks(["t1", "t2"], until_answered=True)
    master.update(make_status("t1"))
    # The acknowledgement separates the requests made before the update from those made after it.
    master.wait_for(Call.ACKNOWLEDGE)
    before = sum(call.type == Call.RECONCILE for call in master.calls)
    last = master.wait_for(Call.RECONCILE, before + 2)[-1]
    assert [task.task_id.value for task in last.reconcile.tasks] == ["t2"]


@pytest.mark.parametrize(
    ("error", "kind"),
    [
        (Event.Error(message="reworded", reason=Event.Error.FRAMEWORK_REMOVED), FrameworkRemoved),
        (Event.Error(message="framework f1: Framework has been removed"), FrameworkRemoved),
        (Event.Error(message="Framework failed over"), Refused),
    ],
)
def test_driver_detects_framework_removal_from_the_error_reason_or_the_mesos_message(
    master, started, error, kind
):
    driver = started(Recorder())
    master.end_with(Event(type=Event.ERROR, error=error))
    with pytest.raises(Refused) as raised:
        driver.join(TIMEOUT_S)
    assert (type(raised.value), raised.value.code) == (kind, "refused")


def test_driver_does_not_reconcile_a_task_whose_terminal_update_was_queued(master, started):
    pending = queue.Queue()

    def status_update(driver, status):
        if status.task_id.value == "other":
            driver.reconcile_tasks(["t1"], until_answered=True)
        else:
            pending.put(driver._shared.session.reconciling)

    started(Recorder(status_update=status_update))
    master.update(make_status("other"), make_status("t1", TASK_ERROR, acknowledged=False))
    assert not pending.get(timeout=TIMEOUT_S)
