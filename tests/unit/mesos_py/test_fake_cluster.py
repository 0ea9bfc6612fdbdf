"""The fake cluster, running typical user-written frameworks."""

import queue
import threading
from contextlib import contextmanager
from typing import Any

import pytest

from mesos_py.builders.offer_matching import match_offers
from mesos_py.model.task_states import (
    TASK_FAILED,
    TASK_FINISHED,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    is_terminal,
)
from mesos_py.resources import Resources
from mesos_py.scheduler import Scheduler, SchedulerDriver
from mesos_py.testing.builders import make_framework, make_task
from mesos_py.testing.fake_cluster import FINISHES, FakeCluster
from mesos_py.transport.rpc import LinkTimeouts
from mesos_py.v1.types_pb2 import TaskStatus
from tests.kit.waiting import until

TIMEOUT_S = 60
JOBS = [f"t{n}" for n in range(50)]
NEED = Resources.of(cpus=1, mem=16)
AGENTS = {"a1": Resources.of(cpus=2, mem=64), "a2": Resources.of(cpus=2, mem=64)}
QUICK = LinkTimeouts(backoff_first_s=0.01, backoff_cap_s=0.02)


class Batch(Scheduler):
    """Scheduler that runs each job until it finishes, with a new task ID for every attempt."""

    def __init__(self):
        self.waiting = [(job, 0) for job in JOBS]
        self.running = {}
        self.finished = []
        self.states = []
        self.done = threading.Event()

    def resource_offers(self, driver, offers):
        placed, self.waiting = match_offers(offers, self.waiting, lambda _: NEED)
        for offer, chosen in placed:
            attempts = {f"{job}.{attempt}": (job, attempt) for job, attempt in chosen}
            self.running.update(attempts)
            driver.launch_tasks(offer, [make_task(t, resources=NEED) for t in attempts])

    def status_update(self, driver, status):
        task_id = status.task_id.value
        self.states.append((task_id, status.state))
        # Reconciliation can report the end of a task more than once.
        if not is_terminal(status.state) or task_id not in self.running:
            return
        job, attempt = self.running.pop(task_id)
        if status.state == TASK_FINISHED:
            self.finished.append(job)
        else:
            self.waiting.append((job, attempt + 1))
            driver.set_needs_offers(True)
        if not self.waiting and not self.running:
            self.done.set()


@contextmanager
def running(cluster, scheduler):
    driver = SchedulerDriver(scheduler, make_framework(), cluster.address, timeouts=QUICK)
    driver.start()
    try:
        yield
    finally:
        driver.stop()
        assert driver.join(TIMEOUT_S)


def run(cluster, scheduler):
    driver = SchedulerDriver(scheduler, make_framework(), cluster.address, timeouts=QUICK)
    driver.start()
    assert driver.join(TIMEOUT_S)


def test_fifty_tasks_finish_on_a_cluster_with_four_slots():
    scheduler = Batch()
    with FakeCluster(AGENTS) as cluster, running(cluster, scheduler):
        assert scheduler.done.wait(TIMEOUT_S)
    assert sorted(scheduler.finished) == sorted(JOBS)
    assert {agent_id for _, agent_id in cluster.launched} == {"a1", "a2"}
    assert [state for task_id, state in scheduler.states if task_id == "t7.0"] == list(FINISHES)


@pytest.mark.long
def test_all_tasks_finish_despite_failures_and_disconnects():
    failures = set(JOBS[::7])

    def outcome(info):
        if (job := info.task_id.value.partition(".")[0]) in failures:
            failures.discard(job)
            return (TASK_RUNNING, TASK_FAILED)
        return FINISHES

    scheduler = Batch()
    with FakeCluster(AGENTS, outcome) as cluster, running(cluster, scheduler):
        for count in range(1, 4):
            cluster.wait_for_subscription(count)
            cluster.cut()
        cluster.wait_for_subscription(4)
        # Heartbeats trigger the reconciliation of launches that the master may have lost.
        until(lambda: cluster.heartbeat() or scheduler.done.is_set(), TIMEOUT_S)
    assert sorted(scheduler.finished) == sorted(JOBS)
    assert not failures


class Holder(Scheduler):
    """Scheduler that launches one task, kills it once it runs, and records its states."""

    def __init__(self):
        self.states = []
        self.ended = threading.Event()

    def resource_offers(self, driver, offers):
        driver.launch_tasks(offers[0], [] if self.states else make_task("t1", resources=NEED))

    def status_update(self, driver, status):
        self.states.append(status.state)
        if status.state == TASK_RUNNING:
            driver.kill_task("t1")
        if is_terminal(status.state):
            driver.stop()


def test_fake_cluster_task_without_a_terminal_outcome_runs_until_killed():
    scheduler = Holder()
    with FakeCluster(AGENTS, lambda _: (TASK_RUNNING,)) as cluster:
        run(cluster, scheduler)
    assert scheduler.states == [TASK_RUNNING, TASK_KILLED]


class TooBig(Scheduler):
    def __init__(self):
        self.status: Any = None

    def resource_offers(self, driver, offers):
        driver.launch_tasks(offers[0], make_task("t1", resources=Resources.of(cpus=100)))

    def status_update(self, driver, status):
        self.status = status
        driver.stop()


def test_fake_cluster_task_that_does_not_fit_is_lost_with_a_reason():
    scheduler = TooBig()
    with FakeCluster(AGENTS) as cluster:
        run(cluster, scheduler)
    assert scheduler.status.state == TASK_LOST
    assert scheduler.status.reason == TaskStatus.REASON_INVALID_OFFERS
    assert "cpus" in scheduler.status.message


class Reconciler(Scheduler):
    def __init__(self):
        self.answers = {}

    def registered(self, driver, framework_id, master_info):
        driver.set_needs_offers(False)
        driver.reconcile_tasks(["stranger"])

    def status_update(self, driver, status):
        self.answers[status.task_id.value] = (status.state, status.reason)
        driver.stop()


def test_reconcile_of_an_unknown_task_returns_task_lost():
    scheduler = Reconciler()
    with FakeCluster(AGENTS) as cluster:
        run(cluster, scheduler)
    assert scheduler.answers == {"stranger": (TASK_LOST, TaskStatus.REASON_RECONCILIATION)}


def test_fake_cluster_raises_assertion_error_without_a_client_or_before_start():
    with FakeCluster({}) as cluster:
        with pytest.raises(AssertionError, match="no client"):
            cluster.heartbeat()
        with pytest.raises(AssertionError, match="0 of 1"):
            cluster.wait_for(1, timeout_s=0)
    with pytest.raises(AssertionError, match="with"):
        FakeCluster({}).heartbeat()


@pytest.mark.parametrize("accepts", [False, True])
def test_resources_freed_during_an_outstanding_offer_are_offered_after_its_answer(accepts):
    offered, ended = queue.Queue(), threading.Event()

    class Collector(Scheduler):
        def resource_offers(self, driver, offers):
            offered.put((driver, *offers))

        def status_update(self, driver, status):
            if is_terminal(status.state):
                ended.set()

    agents = {"a1": NEED + NEED}
    with FakeCluster(agents, lambda _: [TASK_RUNNING]) as cluster, running(cluster, Collector()):
        driver, whole = offered.get(timeout=TIMEOUT_S)
        driver.launch_tasks(whole, [make_task("first", resources=NEED)])
        driver.set_needs_offers(True)
        _, rest = offered.get(timeout=TIMEOUT_S)
        driver.kill_task("first")
        assert ended.wait(TIMEOUT_S)
        driver.launch_tasks(rest, [make_task("second", resources=NEED)] if accepts else [])
        _, freed = offered.get(timeout=TIMEOUT_S)
    assert Resources.from_proto("offer", freed.resources) == (NEED if accepts else NEED + NEED)
