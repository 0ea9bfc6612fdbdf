"""Reproduce the worked round of docs/internals/allocator.md."""

import math
from dataclasses import replace

from master.allocator.drf import DrfAllocator
from master.allocator.scheduler.calendar import State
from mesos_py.allocation import AllocatorOptions, Freed, Grant, Need, Tenant
from mesos_py.resources import Resources
from mesos_py.testing.allocator_harness import AllocatorHarness

HOUR_S = 3600.0
# The agent, name, CPUs, age and remaining time limit of each of Alice's tasks.
TASKS = (
    ("a", "train", 4, 3 * HOUR_S, HOUR_S),
    ("a", "etl", 2, 2 * HOUR_S, math.inf),
    ("b", "index", 3, 2 * HOUR_S, 2 * HOUR_S),
    ("b", "test-1", 1, 40.0, math.inf),
    ("b", "test-2", 1, 10.0, math.inf),
)


def declare(h, user, cpus, count):
    """Declare a need of a framework that, like the job scheduler, takes no offers."""
    needs = (Need("*", Resources.of(cpus=cpus), count),)
    h.framework(user, user=user, needs=needs, suppressed=frozenset("*"), watching=True)


def worked_round():
    options = AllocatorOptions(revocation_patience_s=0.0)
    h = AllocatorHarness(DrfAllocator(options), options)
    h.agent("a", "cpus:6")
    h.agent("b", "cpus:6")
    h.framework("alice", user="alice", suppressed=frozenset("*"))
    for agent_id, name, cpus, age_s, left_s in TASKS:
        size = Resources.of(cpus=cpus)
        h.cluster.hold(Grant("alice", "*", agent_id, size))
        task = Tenant(
            "alice", "*", name, size, h.now_s - age_s, agent_id=agent_id, until_s=h.now_s + left_s
        )
        if name.startswith("test"):
            task = replace(task, cost=59.0)
        h.cluster.tasks.setdefault(agent_id, []).append(task)
    declare(h, "bob", cpus=1, count=2)
    declare(h, "carol", cpus=4, count=1)
    h.cycle()
    return h


def bookings(h):
    calendar = h.allocator.scheduler.calendar
    return {(each.owner.framework_id, each.agent_id, each.state, each.count) for each in calendar}


def test_alice_gets_the_share_that_bob_and_carol_do_not_want():
    h = worked_round()
    scheduler = h.allocator.scheduler
    policy = h.allocator.make_policy(h.cluster, None, list(scheduler.waits), h.now_s)
    nodes = policy.pools[0].shares.nodes
    shares = {key.name: node.share["cpus"] for key, node in nodes.items() if key.kind == "user"}
    assert shares == {"alice": 6000, "bob": 2000, "carol": 4000}


def test_bob_preempts_the_youngest_task_and_carol_books_the_end_of_train():
    h = worked_round()
    (notice,) = h.allocator.revocations(h.cluster, h.now_s)
    assert (notice.task_ids, notice.beneficiary) == (("test-2",), "bob")
    assert bookings(h) == {
        ("bob", "b", State.READY, 1),
        ("bob", "b", State.FREEING, 1),
        ("carol", "a", State.FUTURE, 1),
    }
    (future,) = h.allocator.scheduler.calendar.on("a")
    assert (future.start_s, future.is_certain) == (h.now_s + HOUR_S, True)


def test_freed_cpus_go_to_bob_and_carol_although_alice_wants_them_back():
    h = worked_round()
    h.allocator.revocations(h.cluster, h.now_s)
    for agent_id, name in (("b", "test-2"), ("a", "train")):
        (task,) = (each for each in h.cluster.tasks[agent_id] if each.task_id == name)
        h.cluster.tasks[agent_id].remove(task)
        h.cluster.release(Grant("alice", "*", agent_id, task.resources))
        h.allocator.tell(Freed(agent_id))
    h.change_framework("alice", needs=(Need("*", Resources.of(cpus=1), 11),), watching=True)
    h.advance(5)
    h.cycle()
    assert h.allocator.revocations(h.cluster, h.now_s) == []
    started = {each for each in bookings(h) if each[2] is not State.FUTURE}
    assert started == {("bob", "b", State.READY, 2), ("carol", "a", State.READY, 1)}
