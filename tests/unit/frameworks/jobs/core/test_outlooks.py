"""How jobs follow the master's bookings, and what a wait costs."""

from collections import Counter

import pytest

from frameworks.jobs.core.placement import claims
from frameworks.jobs.core.scheduler import JobScheduler
from master.core import explain
from mesos_py.allocation import Outlook
from mesos_py.v1.scheduler_pb2 import Call
from tests.kit.job_world.world import World, batch, system

HOUR_S = 3600


def report(world, outlook):
    """Make the allocator report one outlook for every framework, whatever it has decided."""
    c = world.core.cluster
    c.allocator.outlooks = lambda: dict.fromkeys(c.frameworks, outlook)


def record_calls(world):
    calls = Counter()
    world.invariants.on_call = lambda call: calls.update([call.type])
    return calls


@pytest.mark.parametrize("gang", [False, True])
def test_ready_job_claims_its_booked_agents_first(gang):
    world = World(checked=False)
    report(world, Outlook({"work": {world.hosts["h2"].id: 3}}))

    world.apply(batch(instances=3, gang=gang))
    world.run_for(1)

    assert world.placement() == ["h2"] * 3


def test_blocked_job_claims_nothing_until_it_is_unblocked():
    world = World(checked=False)
    report(world, Outlook(blocked=frozenset({"work"})))
    world.apply(batch())
    world.run_for(60)
    assert (world.launches(), world.status("work")["blocked"]) == ([], True)
    assert "the master keeps" in world.wait_reason("work")

    report(world, Outlook())
    world.set_role("other")

    world.until(world.launches, within_s=1)


def test_job_that_is_blocked_by_mistake_starts_at_its_first_probe():
    world = World(checked=False)
    report(world, Outlook(blocked=frozenset({"work"})))

    world.apply(batch())

    world.until(world.launches, within_s=claims.FIRST_PROBE_S + 2)


def test_denied_job_is_retried_if_the_allocator_reports_no_outlook():
    world = World(checked=False)
    report(world, Outlook())
    world.set_role("a", limits={"cpus": 1})
    world.apply(batch(command="forever", role="a", instances=2))
    world.run_for(30)

    world.set_role("a")

    world.until(lambda: len(world.alive()) == 2, within_s=3)


def test_master_names_the_need_of_a_blocked_job_as_job_status_expects():
    world = World(1, 1, checked=False)
    for name in ("first", "second"):
        world.apply(batch(name, "forever"))
        world.run_for(1)

    c = world.core.cluster
    [framework] = c.frameworks.values()

    assert world.status("second")["blocked"]
    assert any("task of 'second'" in each for each in explain.findings(c, framework, world.now()))


def test_idle_wait_costs_almost_no_rounds_or_calls():
    world = World(1, checked=False, heartbeat_s=48 * HOUR_S)
    world.apply(batch("long", "forever", cpus=3, timeout="48h"))
    for number in range(5):
        world.run_for(1)
        world.apply(batch(f"gang{number}", instances=4, gang=True))
    world.run_for(8 * HOUR_S)
    calls, before = record_calls(world), world.shell.rounds

    world.run_for(8 * HOUR_S)

    assert world.shell.rounds - before < 20
    assert not calls[Call.COMMIT] + calls[Call.REQUEST]


def test_end_of_a_task_runs_only_the_job_that_starts_next(monkeypatch):
    world = World(1, 1, checked=False)
    for number in range(20):
        world.apply(batch(f"work{number}", "forever"))
        world.run_for(0.5)
    ran, run_job = set(), JobScheduler._run_job
    monkeypatch.setattr(
        JobScheduler, "_run_job", lambda self, job: (ran.add(job.name), run_job(self, job))
    )

    world.alive()[0].exit(0)
    world.run_for(5)

    assert (ran, [each.job for each in world.alive()]) == ({"work0", "work1"}, ["work1"])


def test_system_job_with_more_full_agents_than_needs_starts_on_a_new_agent():
    world = World(22, 1, checked=False)
    world.apply(batch(command="forever", instances=22, priority=1))
    world.run_for(1)
    world.apply(system())
    world.run_for(10)

    world.add_host(1)

    world.until(lambda: world.alive("logs"), within_s=3)


def test_queued_jobs_use_their_roles_reservation_on_a_full_agent():
    world = World(0, checked=False)
    world.add_host(1, "cpus(ours):1")
    world.apply(batch("filler", "forever", role="other"))
    world.run_for(120)

    for name in "abc":
        world.apply(batch(name, role="ours"))

    world.until(lambda: len(world.launches()) == 4, within_s=15)
