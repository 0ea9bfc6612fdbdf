"""Holds, fair shares, reservations, maintenance and the needs of the flow queue."""

from dataclasses import replace

import pytest

from bench.flow.driver import Driver
from bench.flow.workload import Workload
from frameworks.flow.core.demand import DECLARE_S, MAX_ENDED, Pace, needs_of
from frameworks.flow.core.holds import PATIENCE_S
from frameworks.flow.core.jobs import parse_job
from frameworks.flow.core.planner import REFRESH_S, Planner
from frameworks.flow.core.policies.network import NetworkAware
from frameworks.flow.core.policies.quincy import Quincy
from frameworks.flow.core.policies.spread import Spread
from frameworks.flow.core.queue import Queue
from frameworks.flow.solvers import from_scratch
from mesos_py import TASK_FAILED, InvalidValue, Resources, TaskStatus
from mesos_py.v1.types_pb2 import Unavailability
from tests.kit.flow.cell import Cell, reads
from tests.kit.sdk.cell import agent, view


def running(cell, job):
    return [each for each in cell.running if each.startswith(f"{job}.")]


def end_one(cell, job, after_s=1.0):
    cell.end(running(cell, job)[0])
    cell.settle(after_s)


def needs(cell):
    return needs_of(cell.queue.planner, cell.now_s)


def busy(policy=Quincy, **small):
    """Return a machine of four CPUs that a long job of one-CPU tasks fills."""
    cell = Cell(policy(), a="cpus:4")
    cell.submit("small", instances=100, **small)
    cell.settle()
    return cell


def take(cell, host, resources):
    """Give resources to another framework."""
    old = cell.agents[host]
    cell.agents[host] = old._replace(free=old.free - Resources.parse(resources))


@pytest.mark.parametrize("policy", [Quincy, Spread])
@pytest.mark.parametrize("priority", [0, 20])
def test_large_task_starts_on_resources_set_aside_for_it_as_running_tasks_end(policy, priority):
    cell = busy(policy)
    big = cell.submit("big", cpus=4, priority=priority)
    cell.settle(5)
    end_one(cell, "small")
    assert "on a are held for it" in cell.explain(big)["reasons"][0]
    reasons = cell.explain(cell.queue.jobs["small"], 99)["reasons"]
    assert f"held for job 'job' (priority {priority}, cpus:4;mem:128)" in reasons[0]
    for _ in range(3):
        end_one(cell, "small")
    assert list(cell.running) == ["big.0"]


def test_higher_priority_task_may_use_resources_set_aside_for_a_waiting_task():
    cell = busy()
    cell.submit("big", cpus=4, priority=5)
    end_one(cell, "small")
    cell.submit("urgent", priority=6)
    cell.settle()
    assert running(cell, "urgent")


def test_small_tasks_use_only_resources_not_set_aside_for_a_waiting_large_task():
    cell = Cell(Spread(), a="cpus:8;gpus:1", b="cpus:1")
    cell.submit("first", gpus=1)
    cell.settle()
    cell.submit("big", cpus=4, gpus=1, priority=1)
    cell.submit("small", instances=100)
    cell.settle()
    assert cell.counts("small") == {"a": 3, "b": 1}


def test_only_tasks_ending_before_the_blocked_task_can_start_are_backfilled():
    cell = busy(time_limit="100s")
    big = cell.submit("big", cpus=4, priority=1)
    cell.settle(10)
    cell.submit("late", time_limit="95s")
    end_one(cell, "small")
    assert len(cell.running) == 3
    assert "starts within 89 s" in cell.explain(big)["reasons"][0]
    cell.submit("quick", time_limit="80s")
    cell.settle()
    assert running(cell, "quick")


@pytest.mark.parametrize("foreign", [False, True])
def test_resources_set_aside_for_a_task_are_released_if_a_blocking_task_never_ends(foreign):
    cell = Cell(Quincy(), a="cpus:4")
    if foreign:
        take(cell, "a", "cpus:1")
    else:
        cell.submit("forever")
    cell.settle()
    cell.submit("big", cpus=4, priority=1)
    cell.submit("small", instances=100)
    cell.settle()
    assert not running(cell, "small")
    cell.settle(PATIENCE_S)
    for _ in range(5):
        end_one(cell, "small", 1000)
        assert len(running(cell, "small")) == 3


def test_large_task_does_not_starve_behind_long_running_small_tasks():
    cell = busy()
    cell.submit("big", cpus=4, priority=1)
    for _ in range(8):
        end_one(cell, "small", 600)
        cell.settle(600)
        if running(cell, "big"):
            return
    pytest.fail("the large task starved")


def test_no_resources_are_set_aside_for_an_unplaceable_task():
    cell = busy()
    cell.submit("huge", cpus=5, priority=9)
    cell.submit("typo", cpus=4, priority=9, hosts=["nowhere"])
    end_one(cell, "small")
    assert len(running(cell, "small")) == 4


def test_jobs_of_equal_priority_split_free_slots_by_dominant_share():
    cell = Cell(Quincy())
    cell.submit("old", instances=100)
    cell.settle(86_400)
    cell.submit("new", instances=100)
    cell.submit("wide", instances=100, cpus=2)
    cell.add("a", "cpus:12")
    cell.settle()
    assert [len(running(cell, job)) for job in ("old", "new", "wide")] == [4, 4, 2]


def test_freed_slots_go_by_priority_and_then_to_the_job_with_less_share():
    cell = busy()
    cell.settle(86_400)
    cell.submit("new", instances=100)
    for _ in range(4):
        end_one(cell, "small")
    assert len(running(cell, "new")) == 2
    cell.submit("high", instances=100, priority=1)
    for job in ("small", "new", "small", "new"):
        end_one(cell, job)
    assert len(running(cell, "high")) == 4


def test_slot_granted_to_a_job_goes_to_its_data_local_task():
    cell = Cell(Quincy(), a="cpus:1", b="cpus:1")
    cell.submit("other", instances=10)
    cell.settle()
    cell.submit("scan", tasks=[{"inputs": reads("1GB", host)} for host in "aaba"])
    cell.end(next(task for task, (host, _) in cell.running.items() if host == "b"))
    cell.settle()
    assert cell.places()["scan.2"] == "b"


def test_overloaded_cell_fills_freed_slots_without_killing_tasks():
    driver = Driver(Quincy(), Workload(machines=60, seed=19), lambda n, _: from_scratch.solve(n))
    driver.fill(1.2)
    rounds = [driver.churn(10) for _ in range(20)]
    assert (driver.cell.queue.migrations, driver.cell.queue.preemptions) == (0, 0)
    assert [len(each.launched) for each in rounds] == [10] * 20


def test_overloaded_cell_with_several_task_sizes_migrates_no_task():
    # Every freed slot fits all of these sizes.
    sizes = tuple(Resources.of(cpus=1, mem=mem) for mem in (32, 64, 96, 128))
    workload = Workload(machines=60, seed=19, sizes=sizes)
    driver = Driver(Quincy(), workload, lambda n, _: from_scratch.solve(n))
    driver.fill(1.2)
    assert sum(driver.churn(10).migrated for _ in range(20)) == 0


def test_task_started_by_fair_share_is_not_preempted_by_an_older_job():
    cell = busy()
    cell.settle(1000)
    cell.submit("new", restartable=True)
    end_one(cell, "small")
    # A new agent makes the queue compute the costs of running tasks again.
    cell.add("b", "cpus:1")
    cell.settle(REFRESH_S)
    assert (len(running(cell, "new")), cell.queue.preemptions) == (1, 0)
    cell.submit("urgent", priority=1)
    cell.settle()
    assert (len(running(cell, "urgent")), cell.queue.preemptions) == (1, 1)


def test_backfilled_task_is_not_preempted_by_the_large_task_waiting_for_its_agent():
    cell = Cell(Quincy(), a="cpus:4")
    cell.submit("first", instances=2, time_limit="2000s")
    cell.settle()
    cell.submit("big", cpus=4)
    cell.settle(1000)
    cell.submit("quick", restartable=True, time_limit="80s")
    cell.settle()
    for _ in range(2):
        end_one(cell, "first")
    assert (list(cell.running), cell.queue.preemptions) == (["quick.0"], 0)


def contended(**mover):
    """Return a cell with a restartable task on a, and a job that fills b and has more tasks."""
    cell = Cell(Quincy(), a="cpus:1")
    cell.submit("mover", restartable=True, **mover)
    cell.settle()
    cell.add("b", "cpus:4")
    cell.submit("filler", instances=4, hosts=["b"], priority=9)
    cell.settle()
    cell.settle(REFRESH_S)
    cell.submit("many", instances=10)
    return cell


@pytest.mark.parametrize(("size", "host"), [("50GB", "a"), ("500GB", "b")])
def test_running_task_migrates_to_a_contended_slot_only_for_a_large_gain(size, host):
    cell = contended(inputs=reads(size, "b"))
    cell.submit("other", instances=10)
    end_one(cell, "filler")
    assert cell.places()["mover.0"] == host


@pytest.mark.parametrize(("priority", "migrations"), [(0, 0), (1, 1)])
def test_host_pinned_task_forces_a_migration_only_with_priority_over_other_waiting_jobs(
    priority, migrations
):
    cell = contended(priority=priority)
    for _ in range(3):
        end_one(cell, "filler")
    cell.submit("tied", hosts=["a"], priority=priority)
    end_one(cell, "filler")
    assert (cell.queue.migrations, cell.queue.preemptions) == (migrations, 0)
    assert len(running(cell, "tied")) == migrations


def test_host_pinned_task_makes_another_task_migrate_to_an_idle_slot():
    cell = Cell(Quincy(), a="cpus:2")
    cell.submit("mover", restartable=True)
    cell.submit("tied", hosts=["a"], instances=2)
    cell.submit("typo", hosts=["nowhere"])
    cell.settle()
    cell.add("b", "cpus:1")
    cell.settle(1)
    assert cell.places() == {"mover.0": "b", "tied.0": "a", "tied.1": "a"}


def test_machine_due_for_maintenance_is_used_last():
    cell = Cell(Spread(), a="cpus:8", b="cpus:2")
    cell.settle()
    cell.agents["a"] = cell.agents["a"]._replace(unavailability=Unavailability())
    cell.submit("job", instances=3)
    cell.settle()
    assert cell.counts() == {"a": 1, "b": 2}


def test_in_flight_transactions_claim_distinct_reservations_of_the_role():
    size = "cpus:1;cpus(edge):1;cpus(other):8;mem:128"
    cell = replace(view(agent("a", size, total=size, roles=("edge",))), max_precedence={"edge": 0})
    queue, claimed = Queue(Planner(Quincy(), "edge"), "test"), []
    for name in "xyz":
        queue.submit(name, parse_job({"command": "true", "mem": 0}), 0.0)
        for transaction in queue.schedule(cell, 0.0, Cell(Quincy()).solve):
            (claim,) = transaction.message.claims
            claimed.append(str(Resources.from_proto("resources", claim.task.resources)))
    assert claimed == ["cpus(edge):1;mem:32", "cpus:1;mem:32"]


def test_agent_that_refused_a_task_time_limit_gets_only_tasks_with_a_shorter_one():
    cell = Cell(Quincy(), a="cpus:4")
    cell.settle()
    cell.queue.planner.avoid("a", cell.now_s, 60.0)
    for name, limit in {"equal": "60s", "short": "10s"}.items():
        cell.submit(name, time_limit=limit)
    cell.settle()
    assert list(cell.running) == ["short.0"]


def test_declared_demand_lists_running_tasks_and_then_waiting_ones_by_priority():
    cell = Cell(Quincy(), a="cpus:2")
    cell.submit("any", name="any", instances=1)
    cell.submit("tied", name="tied", hosts=["a"])
    cell.settle()
    cell.submit("typo", name="typo", instances=2, hosts=["nowhere"])
    for name in ("one", "two"):
        cell.submit(name, name=name, priority=3, time_limit="1m")
    cell.settle()
    assert [(n.name, n.count, n.agent_id, n.hosts, n.max_task_s) for n in needs(cell)] == [
        ("running", 1, "a", (), None),
        ("running", 1, "", (), None),
        ("one", 2, "", (), 60),
        ("typo", 2, "", ("nowhere",), None),
    ]


def test_declared_demand_omits_tasks_and_agents_that_the_flow_queue_would_not_use():
    cell = Cell(NetworkAware(), a="cpus:4", b="cpus:1")
    cell.submit("failing", name="failing", retries=9, hosts=["b"])
    for _ in range(4):
        cell.settle(60)
        cell.end(running(cell, "failing")[0], TASK_FAILED)
        cell.settle()
    take(cell, "a", "cpus:4")
    take(cell, "b", "cpus:1")
    cell.report_network("b", 990, 1000)
    cell.submit("big", name="big", cpus=4, priority=1)
    cell.submit("copy", name="copy", bandwidth=100)
    cell.settle()
    assert [(need.name, set(need.avoid)) for need in needs(cell)] == [
        ("big", set()),
        ("copy", {"a", "b"}),
    ]
    cell.settle(PATIENCE_S)
    assert {need.name: need.avoid for need in needs(cell)}["copy"] == ["b"]


def test_restartable_task_fails_at_its_time_limit():
    cell = Cell(Quincy(), a="cpus:1")
    job = cell.submit("job", restartable=True, time_limit=90)
    cell.settle()
    cell.end("job.0", TASK_FAILED).reason = TaskStatus.REASON_MAX_COMPLETION_TIME_REACHED
    cell.settle()
    assert (job.exit_code, job.tasks[0].note) == (124, "reached its time_limit of 90s (on a)")


@pytest.mark.parametrize("value", [0, -1, True, "soon", [], float("inf"), float("nan"), 1e300])
def test_invalid_time_limit_is_refused(value):
    with pytest.raises(InvalidValue, match="time_limit"):
        parse_job({"command": "true", "time_limit": value})


def test_killed_tasks_do_not_count_as_failed():
    cell = busy()
    cell.end("small.0", TASK_FAILED)
    cell.settle()
    cell.queue.kill(job := cell.queue.jobs["small"])
    cell.settle()
    state = cell.state(job)
    assert (state["state"], state["failed"], state["killed"]) == ("killed", 1, 99)


@pytest.mark.parametrize(("fields", "agent_id"), [({}, ""), ({"hosts": ["a"]}, "a")])
def test_task_that_has_a_target_is_declared_with_the_running_tasks(fields, agent_id):
    cell = Cell(Quincy(), a="cpus:2")
    cell.submit("job", instances=3, **fields)
    cell.queue.planner.update(cell.view(), cell.now_s)
    cell.queue.planner.plan(cell.now_s, cell.solve)
    found = [(each.name, each.count, each.agent_id) for each in needs(cell)]
    assert found == [("running", 2, agent_id), ("job", 1, "")]


def test_needs_are_declared_periodically_and_at_once_after_many_exits():
    pace = Pace()
    assert pace.take_turn(0, 0)
    assert not pace.take_turn(0, MAX_ENDED - 1)
    assert pace.take_turn(0, 1)
    assert not pace.take_turn(DECLARE_S / 2, 1)
    assert pace.take_turn(DECLARE_S, 0)
