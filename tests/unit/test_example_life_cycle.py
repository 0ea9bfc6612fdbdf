"""Reconciliation, retries and outcomes in the small example schedulers."""

from unittest.mock import create_autospec

import pytest

import mesos_py
from examples.best_fit import BestFit
from examples.custom_executor import PrimeScheduler
from examples.hello import Hello
from examples.stdlib_census import Census
from mesos_py import MasterInfo, Offer, Resources, SchedulerDriver
from mesos_py.testing.builders import make_status


@pytest.fixture
def driver():
    return create_autospec(SchedulerDriver, instance=True)


def launch_one(scheduler, driver, agent_id="a"):
    resources = Resources.of(cpus=1, mem=256).to_proto()
    offer = Offer(id={"value": "o"}, agent_id={"value": agent_id}, resources=resources)
    scheduler.resource_offers(driver, [offer])
    (task,) = driver.launch_tasks.call_args.args[1]
    return task.task_id.value


@pytest.mark.parametrize(
    ("example", "work"), [(Hello, 1), (Census, [["a.py"]]), (PrimeScheduler, [10])]
)
def test_example_scheduler_reconciles_its_tasks_after_reconnecting(driver, example, work):
    scheduler = example(work)
    task_id = launch_one(scheduler, driver)
    scheduler.reregistered(driver, MasterInfo())
    call = driver.reconcile_tasks.call_args
    assert (list(call.args[0]), call.kwargs) == ([task_id], {"until_answered": True})


def test_custom_executor_example_retries_twice_with_backoff_and_then_stops(driver):
    driver.call_later.side_effect = lambda _, function, *args: function(*args)
    scheduler, task_ids = PrimeScheduler([10]), set()
    for _ in range(3):
        driver.stop.assert_not_called()
        task_ids.add(task_id := launch_one(scheduler, driver))
        scheduler.status_update(driver, make_status(task_id, mesos_py.TASK_FAILED))
    driver.stop.assert_called_once()
    assert [call.args[0] for call in driver.call_later.call_args_list] == [0.5, 1.0]
    assert len(task_ids) == 3


def test_custom_executor_example_does_not_wait_for_the_executor_of_a_lost_agent(driver):
    driver.call_later.side_effect = lambda _, function, *args: function(*args)
    scheduler = PrimeScheduler([10])
    for agent_id, state in ("a", mesos_py.TASK_LOST), ("b", mesos_py.TASK_FINISHED):
        status = make_status(launch_one(scheduler, driver, agent_id), state)
        status.data = b'{"primes": 4}'
        scheduler.status_update(driver, status)
    assert (scheduler.answers, scheduler.unanswered) == ({10: 4}, {"b"})


def test_best_fit_example_fails_if_a_task_is_lost(driver):
    scheduler = BestFit([mesos_py.command_task("t", "t", None, "true", cpus=1, mem=32)])
    scheduler.status_update(driver, make_status("t", mesos_py.TASK_LOST))
    driver.stop.assert_called_once()
    assert scheduler.failed
