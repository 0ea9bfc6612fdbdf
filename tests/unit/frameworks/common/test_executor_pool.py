from typing import Any

import pytest

from mesos_py import (
    TASK_FAILED,
    TASK_KILLED,
    TASK_LOST,
    TASK_RUNNING,
    TASK_UNREACHABLE,
    AskedBack,
    Need,
    Offer,
    Resources,
    TaskState,
    TaskStatus,
)
from mesos_py.pools.core.executor_pool import (
    MAX_FAILED_STARTS,
    ExecutorPool,
    ExecutorSize,
    LostExecutor,
    PoolCommands,
)
from mesos_py.pools.core.pool import PoolRules

SHAPE = ExecutorSize(slots=2, mem_mb=900, overhead_mb=100)


class Scene:
    """An executor pool with a clock and helpers for offers."""

    def __init__(self, **rules: Any) -> None:
        self.pool = ExecutorPool("job", SHAPE, PoolRules(**{"max_size": 100, **rules}))
        self.now_s = 1000.0
        self.offers = 0

    def offer(self, agent: str = "a", cpus: float = 2, mem: float = 1000) -> str:
        self.offers += 1
        offer = Offer(hostname=f"host-{agent}")
        offer.id.value = f"offer-{self.offers}"
        offer.agent_id.value = agent
        offer.resources.extend(Resources.of(cpus=cpus, mem=mem).to_proto())
        self.pool.offered([offer])
        return offer.id.value

    def schedule(self, after_s: float = 0) -> PoolCommands:
        self.now_s += after_s
        return self.pool.schedule(self.now_s)

    def started(self, agent: str = "a", cpus: float = 2, mem: float = 1000) -> list[str]:
        self.offer(agent, cpus, mem)
        return [start.executor_id for start in self.schedule().starts]

    def join(self, executor_id: str) -> bool:
        return self.pool.joined(executor_id, self.now_s)

    def status(
        self, executor_id: str, state: TaskState.ValueType, message: str = ""
    ) -> PoolCommands:
        status = TaskStatus(state=state, message=message)
        status.task_id.value = executor_id
        status.agent_id.value = "a"
        return self.pool.status(status, self.now_s)


@pytest.fixture
def scene() -> Scene:
    return Scene(backoff_first_s=0)


def test_pool_without_work_declines_and_suppresses_offers(scene):
    offer = scene.offer()
    orders = scene.schedule()
    assert orders == PoolCommands(declined=[offer], needs_offers=False)
    assert scene.schedule() == PoolCommands()  # sent once


def test_pool_starts_only_the_executors_that_are_needed_and_fit_the_offers(scene):
    scene.pool.request_slots(5)
    assert scene.schedule().needs_offers is True
    assert scene.started(cpus=4, mem=2999) == ["job-1", "job-2"]
    assert scene.pool.needs(scene.now_s)[-1] == Need(
        "waiting executors", SHAPE.resources, avoid=set(), preemptible=True
    )
    scene.offer(cpus=1, mem=5000)
    scene.offer(cpus=5, mem=999)
    assert scene.schedule().starts == []
    assert scene.started() == ["job-3"]
    assert scene.pool.needs(scene.now_s) == [
        Need("executors", SHAPE.resources, 3, preemptible=True)
    ]


def test_executors_are_spread_across_agents(scene):
    scene.pool.request_slots(8)
    for agent in "abc":
        scene.offer(agent, cpus=8, mem=8000)
    agents = [start.offer.agent_id.value for start in scene.schedule().starts]
    assert sorted(agents) == ["a", "a", "b", "c"]


def test_executor_pool_declines_offers_limited_to_short_tasks(scene):
    scene.pool.request_slots(2)
    short = Offer(hostname="h")
    short.max_task_duration.nanoseconds = 10**12
    short.id.value, short.agent_id.value = "short", "a"
    short.resources.extend(Resources.of(cpus=8, mem=8000).to_proto())
    scene.pool.offered([short])
    assert scene.schedule().declined == ["short"]


def test_rescinded_offers_and_offers_from_a_lost_master_are_not_used(scene):
    scene.pool.request_slots(2)
    scene.schedule()
    scene.pool.rescinded(scene.offer())
    assert scene.schedule() == PoolCommands()
    scene.offer()
    scene.pool.disconnected()
    assert scene.schedule() == PoolCommands(needs_offers=True)  # resent for the new master


def test_pool_accepts_registration_only_from_executors_that_it_launched(scene):
    scene.pool.request_slots(2)
    (executor_id,) = scene.started()
    assert scene.join(executor_id)
    assert scene.schedule() == PoolCommands()
    assert not scene.join("job-7")
    assert scene.pool.waiting(scene.now_s) == ""


@pytest.mark.parametrize(
    ("state", "lost", "blame"),
    [(TASK_FAILED, False, True), (TASK_LOST, True, False), (TASK_UNREACHABLE, True, False)],
)
def test_executor_loss_is_reported_once_with_its_cause_and_whether_outputs_were_lost(
    scene, state, lost, blame
):
    scene.pool.request_slots(2)
    (executor_id,) = scene.started()
    scene.join(executor_id)
    orders = scene.status(executor_id, state, "why\nit is so")
    (gone,) = orders.gone
    assert (gone.executor_id, gone.outputs_lost, gone.blame) == (executor_id, lost, blame)
    assert gone.reason.startswith("job-1 on host-a: ")
    assert gone.reason.endswith(": why it is so")
    assert scene.status(executor_id, state) == PoolCommands()
    assert scene.schedule().needs_offers is True  # needs a replacement


def test_executor_removed_from_the_pool_is_killed_and_not_reported_as_a_failure(scene):
    scene.pool.request_slots(2)
    (executor_id,) = scene.started()
    scene.join(executor_id)
    assert scene.pool.drop(executor_id, scene.now_s).kills == [(executor_id, "a")]
    assert scene.pool.drop(executor_id, scene.now_s) == PoolCommands()
    assert not scene.join(executor_id)  # its hello raced the kill
    orders = scene.status(executor_id, TASK_KILLED)
    assert orders.gone == [LostExecutor(executor_id, "was asked to shut down", False, False)]


def test_unreachable_executor_that_reappears_is_killed(scene):
    scene.pool.request_slots(2)
    (executor_id,) = scene.started()
    scene.status(executor_id, TASK_UNREACHABLE)
    assert scene.status(executor_id, TASK_RUNNING).kills == [(executor_id, "a")]


def test_repeated_executor_start_failures_are_fatal_and_report_the_last_reason(scene):
    scene.pool.request_slots(2)
    for count in range(1, MAX_FAILED_STARTS + 1):
        (executor_id,) = scene.started()
        orders = scene.status(executor_id, TASK_FAILED, "no module named frameworks")
        assert bool(orders.fatal_error) == (count == MAX_FAILED_STARTS)
    assert "no module named frameworks" in orders.fatal_error
    assert f"mesos-py logs --stderr {executor_id}" in orders.fatal_error


def test_executors_failing_to_start_together_count_as_one_failure(scene):
    scene.pool.request_slots(100)
    for _ in range(MAX_FAILED_STARTS - 1):
        together = scene.started(cpus=20, mem=10_000)
        assert len(together) == 10
        assert not any(scene.status(each, TASK_FAILED).fatal_error for each in together)
    first, *_ = scene.started(cpus=20, mem=10_000)
    assert scene.status(first, TASK_FAILED).fatal_error


def test_start_failures_are_not_fatal_once_an_executor_has_joined(scene):
    scene.pool.request_slots(4)
    (first,) = scene.started()
    scene.join(first)
    for _ in range(2 * MAX_FAILED_STARTS):
        (executor_id,) = scene.started()
        assert not scene.status(executor_id, TASK_FAILED).fatal_error


def test_executor_that_does_not_register_in_time_is_killed_and_retried():
    scene = Scene(start_s=30, backoff_first_s=10)
    scene.pool.request_slots(2)
    (executor_id,) = scene.started()
    assert scene.pool.wake_s(scene.now_s) == scene.now_s + 30
    assert scene.schedule(after_s=29) == PoolCommands()
    assert scene.schedule(after_s=1).kills == [(executor_id, "a")]
    assert "did not register within 30 s; retrying in 10 s" in scene.pool.waiting(scene.now_s)
    assert scene.started() == []  # backing off
    scene.now_s += 10
    assert scene.started() == ["job-2"]


def test_executor_pool_waiting_message_gives_the_executor_count_and_size(scene):
    scene.pool.request_slots(3)
    assert scene.pool.waiting(scene.now_s) == (
        "2 more executors are needed, each with 2 cpus and 1000 MB: no offer is large enough"
    )
    scene.started(cpus=4, mem=2000)
    assert scene.pool.waiting(scene.now_s) == "2 executors are starting"


def test_pool_max_size_counts_executors_that_are_still_terminating():
    scene = Scene(max_size=1)
    scene.pool.request_slots(10)
    (executor_id,) = scene.started(cpus=8, mem=8000)
    scene.pool.drop(executor_id, scene.now_s)
    assert scene.started() == []
    scene.status(executor_id, TASK_KILLED)
    assert scene.started() == ["job-2"]


def test_revocation_request_marks_only_the_named_executor_for_release(scene):
    scene.pool.request_slots(4)
    first, _ = scene.started(cpus=4, mem=2000)
    asked = AskedBack("o", "a", SHAPE.resources, (first, "other"), 5.0, "for others", "*")
    assert scene.pool.revoked(asked, scene.now_s).leaving == [first]


def test_executors_are_listed_for_reconciliation_until_they_end(scene):
    scene.pool.request_slots(2)
    [executor] = scene.started()
    assert scene.pool.tasks() == [(executor, "a")]
    assert scene.status(executor, TASK_LOST).gone
    assert scene.pool.tasks() == []


def test_agent_evacuation_drains_only_that_agents_executors(scene):
    scene.pool.request_slots(2)
    [executor] = scene.started()
    assert scene.pool.evacuate("b", scene.now_s).leaving == []
    assert scene.pool.evacuate("a", scene.now_s).leaving == [executor]


def declared(scene):
    return [(need.count, set(need.avoid)) for need in scene.pool.needs(scene.now_s)]


def test_declared_demand_lists_running_executors_first_and_excludes_idle_ones(scene):
    scene.pool.request_slots(6)
    assert declared(scene) == [(3, set())]
    scene.started(cpus=4, mem=2000)
    assert declared(scene) == [(2, set()), (1, set())]
    scene.pool.request_slots(1)
    assert declared(scene) == [(1, set())]
    scene.pool.request_slots(0)
    assert declared(scene) == []


def test_declared_demand_respects_the_pool_size_limit_and_the_launch_backoff():
    scene = Scene(max_size=2, backoff_first_s=5, settled_s=10)
    scene.pool.request_slots(100)
    assert declared(scene) == [(2, set())]
    scene.status(scene.started("a")[0], TASK_FAILED)
    assert declared(scene) == []
    scene.now_s += 5
    scene.join(*scene.started("a"))
    scene.now_s += 10
    scene.status(scene.started("b")[0], TASK_FAILED)
    scene.pool.avoid("c", scene.now_s + 60)
    assert declared(scene) == [(1, set()), (1, {"b", "c"})]
    scene.now_s += 60
    assert declared(scene) == [(1, set()), (1, set())]


def test_executors_use_reserved_resources_first(scene):
    scene.pool.request_slots(100)
    offered = Resources.parse_reserved("cpus(edge):3;cpus:2;mem(edge):2500")
    scene.pool.offered([Offer(resources=offered.to_proto())])
    assert [start.resources for start in scene.schedule().starts] == [
        Resources.parse_reserved("cpus(edge):2;mem(edge):1000"),
        Resources.parse_reserved("cpus(edge):1;cpus:1;mem(edge):1000"),
    ]


def after_a_failed_start() -> Scene:
    scene = Scene(min_size=1)
    scene.status(scene.started("a")[0], TASK_FAILED)
    scene.now_s += 2
    return scene


def test_first_executor_waits_for_a_busy_agent_after_a_failed_start():
    scene = after_a_failed_start()
    assert scene.pool.wants_suitable
    scene.pool.set_suitable({"a", "b"})
    scene.now_s += 100
    assert not scene.started("a")
    assert scene.pool.waiting(scene.now_s).startswith("retries avoid host-a")
    assert scene.pool.needs(scene.now_s)[-1].avoid == {"a"}
    assert scene.join(*scene.started("b"))
    assert not scene.pool.wants_suitable


def test_failed_start_is_repeated_after_its_backoff_on_the_only_suitable_agent():
    scene = after_a_failed_start()
    scene.pool.set_suitable({"a"})
    assert scene.started("a")


def test_failed_start_prefers_another_offered_agent_without_the_cell_state():
    scene = after_a_failed_start()
    scene.offer("a")
    scene.offer("b")
    assert [start.offer.hostname for start in scene.schedule().starts] == ["host-b"]


@pytest.mark.parametrize("max_size", [1, 2])
def test_retry_gets_an_executor_elsewhere_and_a_full_pool_gives_one_up(max_size):
    scene = Scene(min_size=1, max_size=max_size)
    scene.join(*scene.started("a"))
    scene.pool.request_elsewhere(frozenset("a"))
    scene.pool.set_suitable({"a", "b"})
    leaving = scene.schedule().leaving
    assert len(leaving) == 2 - max_size
    for name in leaving:
        scene.pool.drop(name, scene.now_s)
        scene.status(name, TASK_KILLED)
    assert not scene.started("a")
    assert len(scene.started("b", cpus=8, mem=8000)) == 1
