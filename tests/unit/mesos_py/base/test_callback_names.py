"""Warnings about misspelled callbacks."""

from types import SimpleNamespace

import pytest

from mesos_py import Executor, FrameworkInfo, Scheduler, SchedulerDriver, SharedStateScheduler
from mesos_py.base import callback_names


@pytest.fixture
def warnings(monkeypatch):
    found = []
    log = SimpleNamespace(warning=lambda _, **fields: found.append(fields))
    monkeypatch.setattr(callback_names, "log", log)
    return found


def callback(self, driver, argument):
    pass


def helper(self, job):
    pass


@pytest.mark.parametrize(
    ("interface", "name", "meant"),
    [
        (Scheduler, "resourceOffers", "resource_offers"),
        (Scheduler, "resource_offer", "resource_offers"),
        (Scheduler, "on_status_update", "status_update"),
        (Scheduler, "status_udpate", "status_update"),
        (Scheduler, "slaveLost", "agent_lost"),
        (Scheduler, "registerd", "registered"),
        (Executor, "launchTask", "launch_task"),
    ],
)
def test_misspelled_callback_warning_suggests_the_right_name(warnings, interface, name, meant):
    receiver = type("Mine", (interface,), {name: callback})()
    callback_names.warn_of_misspelled_callbacks(receiver, interface)
    assert warnings == [{"method": f"Mine.{name}", "did_you_mean": meant}]


@pytest.mark.parametrize(
    "methods",
    [
        {"register": helper},
        {"_resource_offers": callback},
        {"requeue": callback},
        {"resourceOffers": callback, "resource_offers": callback},
    ],
)
def test_helper_and_adapter_methods_are_not_reported_as_misspelled_callbacks(warnings, methods):
    callback_names.warn_of_misspelled_callbacks(type("Mine", (Scheduler,), methods)(), Scheduler)
    assert warnings == []


def test_driver_warns_of_a_misspelled_callback_in_a_mixin(warnings):
    mixin = type("Mixin", (), {"statusUpdate": callback})
    SchedulerDriver(type("Mine", (mixin, Scheduler), {})(), FrameworkInfo(name="n"), "127.0.0.1:1")
    assert [each["did_you_mean"] for each in warnings] == ["status_update"]


def test_driver_warns_of_callbacks_that_are_async_or_lack_a_parameter(warnings):
    class Mine(Scheduler):
        async def status_update(self, driver, status):
            pass

        def reregistered(self, driver):
            pass

        def registered(self, *arguments):
            pass

    SchedulerDriver(Mine(), FrameworkInfo(name="n"), "127.0.0.1:1")
    assert warnings == [
        {"method": "Mine.reregistered", "expected": "self, driver, master_info"},
        {"method": "Mine.status_update"},
    ]


def test_misspelled_callback_of_a_shared_state_scheduler_is_reported(warnings):
    mine = type("Mine", (SharedStateScheduler,), {"place": callback, "statusUpdate": callback})
    SchedulerDriver(mine(), FrameworkInfo(name="n"), "127.0.0.1:1")
    assert warnings == [{"method": "Mine.statusUpdate", "did_you_mean": "status_update"}]


def test_method_assigned_as_a_callback_is_not_reported_as_misspelled(warnings):
    receiver = type("Mine", (Scheduler,), {"statusUpdate": callback})()
    receiver.status_update = receiver.statusUpdate
    callback_names.warn_of_misspelled_callbacks(receiver, Scheduler)
    assert warnings == []
