"""Preemptible work uses idle resources that are booked, reserved or guaranteed, and yields."""

import math

import pytest

from mesos_py.allocation import Window
from mesos_py.policy import RolePolicy
from tests.kit.master.revocable import cluster, cpus_of, hog, holder, need, victims

HOUR_S = 3600.0
SLOT = "cpus:1;mem:64"
AGENT = "cpus:4;mem:256"


def run(h, name, count, *, preemptible, role="*"):
    """Let a new framework ask for tasks and launch what it is offered. Return the tasks."""
    h.framework(name, role, needs=(need(SLOT, count, role, preemptible=preemptible),))
    return launch(h, name, cost=0.0 if preemptible else None)


def launch(h, name, cost):
    tasks, [wanted] = [], h.frameworks[name].needs
    for _ in range(3):
        h.advance(1.0)
        for grant in h.cycle():
            count = min(int(grant.resources.scalar("cpus")), wanted.count - len(tasks))
            if grant.framework_id == name and count:
                tasks += h.launch(grant, SLOT, count, cost=cost)
            else:
                h.decline(grant, 600.0)
    h.advance(1.0)
    return tasks


def booked(limit_s=HOUR_S, **options):
    """Return a harness in which `wide` waits for the whole agent, and the task in its way."""
    h = cluster(AGENT, **options)
    [old] = hog(h, "a0", SLOT, 1, cost=None, limit_s=limit_s)
    holder(h, "wide", watching=True, needs=(need("cpus:4"),))
    h.round()
    return h, old


def reserved(**options):
    h = cluster(AGENT, **options)
    h.change_agent("a0", windows=(Window("paper", "owner", h.now_s, math.inf),))
    return h


def guaranteed(cpus=4, **options):
    return cluster(
        AGENT, policies={"owner": RolePolicy(guarantee={"cpus": cpus * 1000})}, **options
    )


@pytest.mark.parametrize(
    ("make", "idle"),
    [(lambda **options: booked(**options)[0], 3), (reserved, 4), (guaranteed, 4)],
    ids=["booked", "reserved", "guaranteed"],
)
def test_only_preemptible_work_uses_what_is_kept_and_only_if_it_can_be_preempted(make, idle):
    assert len(run(make(), "f", 9, preemptible=True)) == idle
    assert run(make(), "f", 9, preemptible=False) == []
    assert run(make(victims="off"), "f", 9, preemptible=True) == []


def test_guests_yield_to_a_booked_job_beyond_its_share_once_that_job_can_start():
    h, old = booked()
    start_s = h.allocator.queue(h.cluster, h.now_s)[0].start_s
    guests = run(h, "f", 1, preemptible=True)
    assert h.round() == []
    [entry] = h.allocator.queue(h.cluster, h.now_s)
    assert (entry.start_s, entry.is_certain) == (start_s, True)
    h.end(old)
    assert victims(h.round()) == guests


@pytest.mark.parametrize("limit_s", [HOUR_S, math.inf])
def test_fair_share_does_not_take_booked_resources_by_preempting_their_guests(limit_s):
    h, _ = booked(limit_s)
    assert len(run(h, "f", 3, preemptible=True)) == 3
    h.framework("n", needs=(need(SLOT),))
    assert h.round() == []


def test_preemptible_work_that_was_first_in_line_does_not_yield_to_a_later_booking():
    h = cluster(AGENT)
    [old] = hog(h, "a0", AGENT, 1, cost=None)
    h.framework("f", needs=(need(SLOT, preemptible=True),))
    h.round()
    h.advance(10.0)
    holder(h, "wide", watching=True, needs=(need("cpus:4"),))
    h.round()
    h.end(old)
    assert len(launch(h, "f", cost=0.0)) == 1
    assert h.round() == []


@pytest.mark.parametrize("make", [reserved, guaranteed])
def test_owner_takes_its_resources_back_and_the_guests_do_not_return_the_blow(make):
    h = make()
    guests = run(h, "f", 4, preemptible=True)
    h.framework("o", "owner", needs=(need(SLOT, 4, "owner", preemptible=True),))
    assert sorted(h.carry_out(h.round())) == sorted(guests)
    assert len(launch(h, "o", cost=0.0)) == 4
    assert h.round() == []


def test_wait_behind_a_reservation_names_it_although_guests_fill_the_agent():
    h = reserved()
    run(h, "f", 4, preemptible=True)
    run(h, "n", 1, preemptible=False)
    [entry] = h.allocator.queue(h.cluster, h.now_s)
    assert entry.reason == "advance reservation 'paper' has begun, and no end is scheduled"
    assert entry.reason in h.why("n")[0]


def test_other_work_gets_exactly_what_a_guarantee_leaves_although_guests_run():
    h = guaranteed(3)
    guests = run(h, "f", 3, preemptible=True)
    # The job scheduler declares its running tasks without the mark.
    h.change_framework("f", needs=(need(SLOT, 3, name="running"),))
    assert (len(guests), len(run(h, "n", 4, preemptible=False))) == (3, 1)
    assert h.round() == []


def test_guarantee_preempts_a_guest_within_its_share_before_work_that_is_not_preemptible():
    h = guaranteed(1)
    hog(h, "a0", SLOT, 3, cost=None, ran_s=1.0)
    guests = run(h, "f", 1, preemptible=True)
    h.framework("o", "owner", needs=(need(SLOT, 1, "owner"),))
    assert victims(h.round()) == guests


def test_other_work_uses_the_unreserved_part_of_an_agent_beside_guests():
    h = cluster(AGENT)
    part = need("cpus:3;mem:192").resources
    h.change_agent("a0", windows=(Window("paper", "owner", h.now_s, math.inf, part),))
    assert len(run(h, "f", 3, preemptible=True)) == 3
    h.framework("n", needs=(need(SLOT),))
    assert cpus_of(h.cycle()) == {"n": 1}


def test_preemptible_work_stays_within_its_limit_and_out_of_maintenance():
    h = guaranteed()
    h.rule("lab", limit={"cpus": 2000})
    assert len(run(h, "f", 4, preemptible=True, role="lab")) == 2
    h = cluster(AGENT)
    h.change_agent("a0", windows=(Window("", "", h.now_s + 60, math.inf),))
    h.framework("f", needs=(need(SLOT, preemptible=True, max_task_s=HOUR_S),))
    assert h.cycle() == []
