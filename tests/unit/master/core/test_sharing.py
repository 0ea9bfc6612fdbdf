"""Faults of sharing that must not return, on the real master core with default options."""

import pytest

from mesos_py.allocation import PolicyChanged
from mesos_py.policy import RolePolicy
from tests.kit.master.queues import Queue, Scene

DAY_S = 86400.0


@pytest.mark.parametrize("fair_share_wait_s", [0.0, 12 * 3600.0])
def test_kills_stop_under_constant_demand_with_a_gang_above_its_share(fair_share_wait_s):
    scene = Scene(16, fair_share_wait_s=fair_share_wait_s)
    gang = Queue(scene, "gang", 6, gang=True)
    queues = [gang, Queue(scene, "tiny", 1), Queue(scene, "first", 8)]
    scene.run_until(5)
    assert [len(each.running) for each in queues] == [6, 1, 8]
    queues.append(Queue(scene, "second", 10))
    scene.run_until(2 * DAY_S)

    assert len(gang.kills) in (0, 6)
    assert max(at_s for each in queues for at_s in each.kills) < fair_share_wait_s + 60
    assert len(queues[-1].running) >= 4
    assert sum(len(each.running) for each in queues) == 16


def test_small_guarantee_does_not_lower_a_roles_share():
    scene = Scene(8)
    lab = Queue(scene, "lab", 4)
    scene.run_until(1)
    other = Queue(scene, "other", 8)
    scene.run_until(12)
    core = scene.cluster.core.cluster
    core.allocator.tell(PolicyChanged("lab", RolePolicy(guarantee={"cpus": 1000})))
    other.set_needs_offers(True)
    scene.run_until(DAY_S)

    assert (len(lab.running), len(other.running), lab.kills) == (4, 4, [])


@pytest.mark.parametrize("is_first", [True, False], ids=["one run first", "many runs first"])
def test_user_with_many_runs_gets_no_more_than_a_user_with_one(is_first):
    scene = Scene(8, fair_share_wait_s=0.0)
    one = Queue(scene, "lab", 4, user="ann") if is_first else None
    many = [Queue(scene, "lab", 1, user="bob") for _ in range(8)]
    scene.run_until(5)
    one = one or Queue(scene, "lab", 4, user="ann")
    scene.run_until(DAY_S)

    assert (len(one.running), sum(len(each.running) for each in many)) == (4, 4)
    assert one.kills == []


@pytest.mark.parametrize("age_s", [9.0, 3600.0])
def test_users_short_command_waits_for_the_same_users_computation(age_s):
    scene = Scene(4)
    computation = Queue(scene, "*", 1, DAY_S, cpus=4, limit_s=2 * DAY_S)
    scene.run_until(age_s)
    command = Queue(scene, "*", 1, 1.0)
    scene.loop.run()

    assert computation.starts == [0]
    assert command.starts == [pytest.approx(DAY_S, abs=1)]


def test_wide_gang_starts_within_one_time_limit_behind_a_backlog_and_kills_nothing():
    scene = Scene(4)
    # Tasks that start 6 s apart never end together.
    queues = []
    for at_s in (0, 6, 12, 18):
        scene.run_until(at_s)
        queues.append(Queue(scene, "sweep", 1 if at_s < 18 else 20, 24.0, limit_s=26.0))
    scene.run_until(20)
    gang = Queue(scene, "mpi", 3, 1.0, limit_s=5.0, gang=True)
    scene.loop.run()

    assert len(gang.starts) == 3
    assert max(gang.starts) <= 20 + 26
    assert not any(each.kills for each in queues)


def test_guarantees_are_reused_until_a_framework_or_a_policy_changes():
    scene = Scene(8)
    core = scene.cluster.core.cluster

    def guaranteed():
        return sorted(each["cpus"] for each in core.allocator.guarantees(core.ledger).values())

    Queue(scene, "lab", 2)
    scene.run_until(5)
    assert core.allocator.guarantees(core.ledger) is core.allocator.guarantees(core.ledger)
    assert guaranteed() == [8000]
    Queue(scene, "other", 2)
    scene.run_until(10)
    assert guaranteed() == [4000, 4000]
    core.allocator.tell(PolicyChanged("lab", RolePolicy(weight=3)))
    assert guaranteed() == [2000, 6000]
