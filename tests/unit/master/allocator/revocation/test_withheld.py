"""Revocation when resources are free, but a rule keeps them from the claimant."""

import pytest

from tests.kit.master.revocable import RevocableHarness, need, victims

TASK = "cpus:1;mem:32"


def cluster(agents, tasks, **options):
    """Build agents of these sizes, with that many tasks of x on each. Both x and y need 8."""
    h = RevocableHarness(**options)
    for name in "xy":
        h.framework(name, f"eng/{name}", needs=(need(TASK, 8, f"eng/{name}"),))
    for number, (cpus, count) in enumerate(zip(agents, tasks, strict=True)):
        h.agent(f"a{number}", f"cpus:{cpus};mem:4096")
        h.fill("x", f"a{number}", TASK, count, "eng/x")
    return h


def settle(h):
    """Run until stable; return the CPUs of x and y and the number of killed tasks."""
    killed = []
    for _ in range(12):
        for grant in h.cycle():
            fitting = int(min(grant.resources.scalar("cpus"), grant.resources.scalar("mem") / 32))
            h.launch(grant, TASK, fitting if grant.max_task_s is None else 0)
        killed += h.carry_out(h.open)
        h.revocations()
        h.advance(1.0)
    assert not h.allocator.failures()
    return h.held_by("x"), h.held_by("y"), len(killed)


@pytest.mark.parametrize("guarantee", [{"cpus": 4000}, {"cpus": 4000, "mem": 2048000}])
@pytest.mark.parametrize(
    ("agents", "tasks"), [([8], [4]), ([4, 4], [2, 2]), ([4, 4], [4, 0]), ([2] * 4, [1] * 4)]
)
def test_revocation_equalizes_roles_despite_an_unused_guarantee(agents, tasks, guarantee):
    h = cluster(agents, tasks)
    h.rule("prod", guarantee=guarantee)
    assert settle(h) == (2, 2, 2)


@pytest.mark.parametrize(("agents", "tasks"), [([8], [8]), ([8], [6]), ([2] * 4, [2] * 4)])
def test_unused_guarantee_on_a_busy_cluster_causes_no_extra_revocations(agents, tasks):
    h = cluster(agents, tasks)
    h.rule("prod", guarantee={"cpus": 4000})
    assert settle(h) == (sum(tasks) - 2, 2, 2)


def test_idle_capacity_set_aside_for_short_tasks_does_not_prevent_revocation():
    # x keeps its guarantee, half of the agent.
    assert settle(cluster([8], [6], short_share=0.25)) == (4, 2, 2)


def test_revocation_equalizes_roles_despite_an_idle_dedicated_agent():
    h = cluster([4, 4], [4, 0])
    h.rule("prod", agents=frozenset({"a1"}))
    assert settle(h) == (2, 2, 2)


def test_revocation_equalizes_roles_under_a_shared_limit_and_spares_other_roles():
    h = cluster([16], [4])
    h.rule("eng", limit={"cpus": 4000})
    h.framework("other", suppressed=frozenset({"*"}))
    for _ in range(10):
        h.task("other", "a0", TASK)
    assert settle(h) == (2, 2, 2)


def test_reduced_need_does_not_cancel_a_revocation_that_is_still_required():
    h = cluster([8], [4], revocation_cap=1.0)
    h.rule("prod", guarantee={"cpus": 4000})
    assert len(victims(h.round())) == 2
    h.change_framework("y", needs=(need(TASK, 1, "eng/y"),))
    h.round()
    assert not h.stopped
