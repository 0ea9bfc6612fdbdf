"""Fair shares by placement, role-level rights and all-or-nothing revocation."""

import pytest

from mesos_py.constraints import Where
from tests.kit.master.revocable import RevocableHarness, need, victims


def cluster(*sizes, **options):
    h = RevocableHarness(**options)
    for number, size in enumerate(sizes):
        h.agent(f"a{number}", size)
    return h


def hog(h, agent_id, size, count, name="hog", **fields):
    if name not in h.frameworks:
        needs = (need(size, 100, name),)
        h.framework(name, name, suppressed=frozenset({name}), needs=needs, **fields)
    return h.fill(name, agent_id, size, count, role=name)


def on_hosts(h, *agent_ids):
    return Where(frozenset(h.agents[each].host.hostname for each in agent_ids))


def test_agents_that_no_framework_can_use_do_not_count_towards_shares():
    h = cluster("cpus:4", "cpus:12;gpus:2")
    hog(h, "a0", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", 4),))

    assert (h.guaranteed("hog"), h.guaranteed("f")) == (2, 2)
    assert len(victims(h.round())) == 2


def test_need_pinned_to_a_host_revokes_all_tasks_there_if_within_the_fair_share():
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 4)
    pinned_tasks = hog(h, "a1", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", 4, where=on_hosts(h, "a1")),))

    assert sorted(victims(h.round())) == sorted(pinned_tasks)


def test_resource_need_pinned_to_an_unknown_host_gets_no_share_and_revokes_nothing():
    h = cluster("cpus:4")
    hog(h, "a0", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", 2, where=Where(frozenset({"typo"}))),))

    assert h.round() == []
    assert h.guaranteed("hog") == 4


def test_gpus_are_shared_in_whole_units_among_frameworks_that_need_them():
    h = cluster("cpus:64;gpus:3")
    hog(h, "a0", "cpus:1;gpus:1", 3, gpu_capable=True)
    h.framework("cpu-only", gpu_capable=True, needs=(need("cpus:1"),))
    h.framework("f", "ml", gpu_capable=True, needs=(need("cpus:1;gpus:1", 3, "ml"),))

    assert len(victims(h.round())) == 1
    assert (h.guaranteed("f", "gpus"), h.guaranteed("cpu-only", "gpus")) == (1, 0)


def test_many_small_frameworks_together_get_their_roles_share():
    h = cluster("cpus:8")
    hog(h, "a0", "cpus:1", 8)
    for number in range(10):
        h.framework(f"f{number}", "ml", needs=(need("cpus:1", 1, "ml"),))

    assert len(victims(h.round())) == 4


def test_task_only_partly_above_the_fair_share_is_revoked_after_its_minimum_run_time():
    h = cluster("cpus:4")
    h.framework("big", "big", needs=(need("cpus:4", 1, "big"),))
    task = h.task("big", "a0", "cpus:4", 5.0, role="big")
    h.framework("f", needs=(need("cpus:1"),))

    assert h.round() == []
    h.advance(3.0)
    assert victims(h.round()) == [task]


@pytest.mark.parametrize(("count", "killed"), [(4, 4), (5, 0)])
def test_revocation_for_a_gang_is_all_or_nothing(count, killed):
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 4)
    hog(h, "a1", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", count, gang=True),))

    assert len(victims(h.round())) == killed


def test_gang_respects_its_per_agent_limit_and_is_offered_only_when_complete():
    h = cluster("cpus:4", "cpus:4")
    hog(h, "a0", "cpus:1", 4)
    hog(h, "a1", "cpus:1", 4)
    h.framework("f", needs=(need("cpus:1", 4, gang=True, per_agent=2),))
    first, second = h.round()

    h.carry_out([first])
    assert h.cycle() == []
    h.carry_out([second])
    assert {g.agent_id: str(g.resources) for g in h.cycle()} == {"a0": "cpus:2", "a1": "cpus:2"}


def test_declining_spare_memory_does_not_cancel_a_revocation():
    h = cluster("cpus:4;mem:4096")
    hog(h, "a0", "cpus:1;mem:128", 4)
    h.framework("f", needs=(need("cpus:1;mem:128"),))
    assert len(victims(h.revocations())) == 1

    for _ in range(2):
        for grant in list(h.held):
            h.decline(grant, 0.0)
        h.round()
    assert h.stopped == []


def test_share_that_a_framework_does_not_need_is_divided_among_the_others():
    h = cluster("cpus:11", "cpus:1", revocation_cap=1.0)
    hog(h, "a0", "cpus:1", 11)
    h.framework("small", "small", needs=(need("cpus:1", 1, "small"),))
    h.fill("small", "a1", "cpus:1", 1, role="small")
    h.framework("f", needs=(need("cpus:1", 12),))

    assert h.guaranteed("f") == 4
    assert len(victims(h.round())) == 5
