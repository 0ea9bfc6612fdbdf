"""Shrunk scenarios in which the master has broken a rule before."""

from dataclasses import replace
from math import inf

import pytest

from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run
from tests.kit.sharing.scenario import Fault, Job, Plan, Role, Scenario, Window

pytestmark = pytest.mark.long

SMALL, MEDIUM, LARGE = (1, 2, 0), (2, 4, 0), (4, 8, 0)


def stream(user, count, *run_s, **fields):
    return Job(user, count, MEDIUM, run_s=run_s, repeats=True, **fields)


SCENARIOS = {
    "gang-beside-a-partial-reservation-is-not-taken-for-one-that-declined": Scenario(
        ((4, 16, 0),) * 3,
        (
            Job("ann", 5),
            Job("ann", 3, MEDIUM, start_s=23, run_s=(4657,), limit_s=9314, gang=True),
            Job("ann", 1, start_s=2141),
        ),
        length_s=72000,
        windows=(Window((0, 2), 2241, 5290, "lab", size=MEDIUM, lead_s=600),),
    ),
    "no-start-is-promised-behind-a-task-that-waits-for-its-victims": Scenario(
        (LARGE,),
        (
            Job("ann", 2, MEDIUM, role="b/y"),
            Job("ann", 1, start_s=2155),
            Job("ann", 1, MEDIUM, role="b/y", start_s=3000, run_s=(190,), limit_s=191, priority=1),
        ),
        plan=Plan(delay_s=0),
    ),
    "preemptible-gang-and-task-of-one-user-do-not-preempt-each-other": Scenario(
        (LARGE, LARGE),
        (
            Job("ann", 5, role="b/x", gang=True, preemptible=True),
            Job("ann", 1, LARGE, role="b/x", preemptible=True),
            Job("ann", 1, MEDIUM),
        ),
    ),
    "no-start-is-promised-under-a-limit-that-other-agents-can-use-up": Scenario(
        (MEDIUM, MEDIUM, (4, 8, 2)),
        (
            Job("ann", 2, (1, 2, 1), run_s=(4304,), limit_s=4305),
            Job("bob", 1, (1, 2, 1), role="b/x", start_s=19),
            Job("ann", 3, role="b/x", start_s=1808),
        ),
        (Role("b/x", limit=(3, inf, inf)),),
    ),
    "promised-task-keeps-its-room-while-other-works-victims-hold-the-quota": Scenario(
        (LARGE, MEDIUM, LARGE),
        (
            Job("ann", 3, role="b/y", priority=-1),
            Job("ann", 1),
            Job("dee", 4, MEDIUM, start_s=5942, run_s=(5967, 3978), limit_s=5968),
            Job("ann", 2, MEDIUM, role="b/y", start_s=11907, scheduler="transactions"),
        ),
        (Role("a", guarantee=(3, 6, 0)),),
    ),
    "work-that-awaits-an-ending-gang-does-not-move-to-that-gangs-booked-agent": Scenario(
        ((6, 8, 0), MEDIUM, LARGE),
        (
            Job("ann", 5, run_s=(30098,), limit_s=30099, gang=True),
            Job("dee", 1, MEDIUM, start_s=30096),
            Job("bob", 2, (3, 6, 0), gang=True),
        ),
    ),
    "work-does-not-take-a-booking-back-for-its-owners-preemptible-work-to-take": Scenario(
        (LARGE, LARGE),
        (
            Job("bob", 3, MEDIUM, preemptible=True),
            Job("cy", 1, LARGE, role="b", preemptible=True),
            Job("cy", 2, MEDIUM, role="b", gang=True, priority=-1),
        ),
        (Role("a", weight=3),),
    ),
    "guests-within-the-booked-roles-own-guarantee-are-not-killed-in-a-loop": Scenario(
        (LARGE, MEDIUM, LARGE),
        (
            Job("ann", 5, role="b/x", run_s=(1159,)),
            Job("dee", 3, LARGE, run_s=(730,)),
            Job("ann", 3, preemptible=True, hosts=(1, 2)),
        ),
        (Role("a", guarantee=LARGE), Role("b/x", guarantee=LARGE)),
    ),
    "work-that-has-preempted-does-not-move-to-a-small-tasks-promised-agent": Scenario(
        (LARGE, MEDIUM, LARGE),
        (
            Job("ann", 3, role="b/y", priority=-1),
            Job("ann", 1),
            Job("dee", 4, MEDIUM, start_s=5942, run_s=(5967, 3978), limit_s=5968),
            Job("ann", 3, MEDIUM, role="b/y", start_s=11907),
        ),
        (Role("a", guarantee=(3, 6, 0)), Role("b", weight=2)),
    ),
    "gang-that-arrives-behind-a-lone-users-sweep-gets-the-start-that-the-queue-shows": Scenario(
        (MEDIUM, LARGE),
        (
            stream("ann", 4, 9886, limit_s=10801),
            Job("eve", 3, MEDIUM, start_s=10798, run_s=(6544,), gang=True),
        ),
        length_s=3600,
    ),
    "preemptible-work-does-not-take-its-booking-back-from-a-user-who-holds-less": Scenario(
        ((8, 16, 0),) * 3,
        (
            Job("ann", 3, (5, 10, 0), preemptible=True),
            Job("bob", 1, (5, 10, 0), start_s=48, preemptible=True),
            Job("cy", 1, LARGE),
        ),
    ),
    "no-start-is-promised-on-the-strength-of-a-reservation-that-ends-before": Scenario(
        ((4, 16, 0),) * 3,
        (
            Job("ann", 6),
            Job("cy", 2),
            Job("eve", 3, MEDIUM, role="lab/x", start_s=12285, run_s=(3140,), limit_s=3141),
        ),
        (Role("b/x", guarantee=(3, 6, 0)),),
        length_s=72000,
        windows=(Window((0,), 13185, 15644, "lab"),),
    ),
    "small-task-that-gave-way-does-not-take-the-promised-agent": Scenario(
        (MEDIUM, LARGE),
        (
            stream("ann", 3, 8741, limit_s=10801),
            stream("bob", 1, 9673, start_s=34),
            Job("eve", 1, LARGE, start_s=10798, run_s=(5226,)),
        ),
        length_s=3600,
    ),
    "work-does-not-preempt-for-room-that-its-owners-urgent-work-would-take": Scenario(
        ((6, 8, 0), LARGE),
        (
            Job("ann", 1, role="b/y"),
            Job("ann", 1, MEDIUM, role="b/x"),
            Job("ann", 3, (2, 1, 0), start_s=10170),
            Job("ann", 2, MEDIUM, role="b/y", priority=1, preemptible=True),
        ),
        fair_share_wait_s=0,
    ),
    "urgent-preemptible-work-is-not-killed-in-a-loop-with-its-owners-smaller-work": Scenario(
        ((6, 8, 0), LARGE),
        (
            Job("ann", 2, role="b/y"),
            Job("ann", 3, (2, 1, 0)),
            Job("ann", 2, MEDIUM, role="b/y", priority=1, preemptible=True),
        ),
        fair_share_wait_s=0,
    ),
    "no-start-is-promised-on-an-agent-that-an-earlier-small-task-may-take": Scenario(
        (MEDIUM, LARGE),
        (
            stream("bob", 4, 8785, 10208, 7596, limit_s=10801),
            Job("eve", 1, LARGE, start_s=32, run_s=(11539,)),
        ),
        length_s=3600,
    ),
    "loan-does-not-delay-a-promised-start-that-waits-for-quota": Scenario(
        ((4, 16, 0),) * 2,
        (
            Job("ann", 4, run_s=(7680,), limit_s=7681, gang=True, pausable=True),
            Job("ann", 1, MEDIUM, run_s=(10183,), limit_s=20366),
            Job("ann", 2, gang=True),
            Job("cy", 2, start_s=1225, run_s=(56,), limit_s=120),
        ),
        (Role("b/x", guarantee=SMALL),),
        length_s=50400,
    ),
    "preempted-job-does-not-take-the-start-promised-to-its-owners-next-job": Scenario(
        ((4, 16, 0),) * 2,
        (
            Job("bob", 3, role="b"),
            Job("bob", 1, MEDIUM, role="b"),
            Job("ann", 3, run_s=(465,), limit_s=600),
        ),
        (Role("b/x", guarantee=LARGE),),
        fair_share_wait_s=0,
    ),
    "guest-beside-a-subroles-unused-guarantee-is-not-killed-in-a-loop": Scenario(
        (LARGE, LARGE),
        (Job("cy", 1), Job("bob", 2, MEDIUM, role="b", preemptible=True)),
        (Role("b/x", guarantee=LARGE),),
    ),
    "failover-does-not-put-an-owners-later-job-first": Scenario(
        (LARGE, MEDIUM),
        (
            Job("ann", 1, run_s=(7970,), limit_s=7971),
            Job("bob", 3, MEDIUM, role="b/x", gang=True),
            Job("bob", 1, role="b/x", start_s=1379, scheduler="jobs"),
        ),
        faults=(Fault(2303.3),),
    ),
    "nothing-is-promised-ahead-of-work-whose-scheduler-restarts": Scenario(
        (MEDIUM, LARGE),
        (
            Job("bob", 2, MEDIUM),
            Job("dee", 2, MEDIUM, run_s=(4789,), limit_s=4790),
            Job("ann", 1, start_s=1695),
        ),
        faults=(Fault(3071.3, user="dee"),),
    ),
    "fair-share-takes-no-booked-room-by-preempting-its-guest": Scenario(
        (LARGE,),
        (
            Job("ann", 1, run_s=(15437,), limit_s=15438),
            Job("eve", 1, LARGE),
            Job("dee", 1, start_s=520),
            Job("ann", 1, preemptible=True),
        ),
    ),
    "promised-start-stays-ahead-of-a-booking-of-the-same-pass": Scenario(
        (LARGE, MEDIUM),
        (
            Job("ann", 1, MEDIUM),
            Job("ann", 2, MEDIUM, run_s=(59466, 39644)),
            Job("ann", 1),
            Job("ann", 1, MEDIUM, role="b", start_s=1947, scheduler="transactions"),
            Job("ann", 1, MEDIUM, role="b", start_s=2119, run_s=(3334,), limit_s=3335, priority=1),
            Job("bob", 1, start_s=2159),
        ),
        (Role("a", weight=2),),
    ),
    "no-start-is-promised-that-maintenance-forbids": Scenario(
        ((4, 16, 0),) * 3,
        (Job("ann", 3), Job("dee", 5, MEDIUM, start_s=6751, run_s=(595,), limit_s=600)),
        windows=(Window((1, 2), 7451, 14176),),
    ),
    "rejected-transaction-does-not-restart-the-wait": Scenario(
        ((4, 16, 0),) * 2,
        (Job("ann", 2, scheduler="jobs"),),
        length_s=72000,
        windows=(Window((0, 1), 13641, 19719, "lab"),),
    ),
    "no-loan-delays-a-start-that-time-limits-guarantee": Scenario(
        agents=((4, 16, 0), (4, 16, 0)),
        jobs=(
            Job(user="ann", count=2, size=(2, 4, 0), scheduler="transactions"),
            Job(user="ann", count=1, pausable=True),
            Job(user="dee", count=1, start_s=6241, run_s=(20,), limit_s=600),
            Job(
                user="dee",
                count=2,
                size=(3, 6, 0),
                role="b/x",
                start_s=6641,
                run_s=(390,),
                limit_s=620,
            ),
        ),
        length_s=72000,
        windows=(Window(hosts=(1,), start_s=6341, end_s=9140),),
    ),
    "preemptions-of-one-pass-are-confirmed-in-their-order": Scenario(
        agents=((4, 8, 0), (4, 8, 0)),
        jobs=(
            Job(user="bob", count=13, role="b", scheduler="transactions", preemptible=True),
            Job(user="bob", count=2, role="b", start_s=16, preemptible=True),
            Job(user="bob", count=5, start_s=38, preemptible=True),
        ),
        roles=(
            Role(name="a", guarantee=(4, 8, 0), lend=True),
            Role(name="b", borrow=True),
        ),
        plan=Plan(delay_s=0),
        length_s=108000,
        steady=True,
    ),
    "gang-that-needs-a-gpu-agent-is-told-of-the-guarantee-in-its-way": Scenario(
        (LARGE, LARGE, (4, 8, 2)),
        (Job("bob", 5, MEDIUM, scheduler="jobs", gang=True),),
        (Role("b", guarantee=(3, 6, 0)),),
    ),
    "single-task-keeps-its-booking": Scenario(
        (MEDIUM, MEDIUM),
        (
            Job("ann", 1),
            Job("bob", 1, MEDIUM, start_s=2031, run_s=(2287,), limit_s=4574),
            Job("ann", 1, MEDIUM, start_s=2211),
            Job("bob", 1, MEDIUM, start_s=2687),
        ),
    ),
    "only-waiting-need-books": Scenario(
        (LARGE, LARGE),
        (
            stream("ann", 5, 9688, limit_s=10801),
            Job("eve", 7, start_s=8, run_s=(11634,), gang=True),
        ),
        length_s=3600,
    ),
    "claimant-with-victims-leaves-booked-resources-alone": Scenario(
        (LARGE, MEDIUM, LARGE),
        (
            Job("bob", 2, MEDIUM),
            Job("bob", 1, MEDIUM, run_s=(48544,), limit_s=48545),
            Job("ann", 3, MEDIUM, start_s=1383, gang=True),
            Job("cy", 1, start_s=1554),
        ),
        fair_share_wait_s=0,
    ),
    "gang-behind-its-owners-tasks-keeps-its-booking": Scenario(
        (LARGE, MEDIUM),
        (
            Job("ann", 2, MEDIUM, role="b", run_s=(5380,), limit_s=10760),
            Job("ann", 3, MEDIUM, role="b", gang=True),
            Job("cy", 1, MEDIUM, start_s=2600),
        ),
    ),
    "backlog-does-not-take-a-ready-booking": Scenario(
        (LARGE, LARGE),
        (
            stream("ann", 3, 8810),
            stream("bob", 3, 8706),
            Job("eve", 1, start_s=6624, run_s=(7910,), scheduler="jobs"),
        ),
        length_s=3600,
    ),
    "second-booking-does-not-take-the-first-ones-agent": Scenario(
        (MEDIUM, LARGE),
        (stream("bob", 4, 9489, 10484, 10009), Job("eve", 1, LARGE, start_s=11503, run_s=(10295,))),
        length_s=3600,
    ),
    "task-larger-than-its-share-finishes-beside-a-backlog": Scenario(
        (LARGE,),
        (stream("ann", 2, 10504, role="b"), Job("eve", 1, LARGE, run_s=(12255,))),
        (Role("b", weight=3),),
        length_s=3600,
    ),
    "user-in-a-busy-role-gets-a-booking": Scenario(
        (MEDIUM, LARGE),
        (
            stream("ann", 5, 8428, 9810, 8936, role="b"),
            stream("bob", 5, 10100, 7670, 9588, start_s=9),
            Job("eve", 1, LARGE, start_s=11, run_s=(8776,)),
        ),
        (Role("b", weight=2),),
        length_s=3600,
    ),
    "engines-with-a-whole-task-to-spare-lose-first": Scenario(
        (LARGE, LARGE),
        (
            Job("cy", 9, preemptible=True),
            Job("bob", 9, start_s=63, preemptible=True),
            Job("ann", 9, start_s=176, preemptible=True),
        ),
        steady=True,
    ),
    "parent-cannot-preempt-on-its-subroles-guarantee": Scenario(
        (LARGE, LARGE),
        (Job("ann", 3), Job("eve", 2, role="b", start_s=27855)),
        (Role("b/x", guarantee=LARGE),),
    ),
    "kill-under-a-limit-is-used": Scenario(
        ((8, 16, 0), LARGE),
        (Job("bob", 3), Job("ann", 5, start_s=49), Job("bob", 2, (2, 1, 0), start_s=27)),
        (Role("a", limit=(11, inf, inf)),),
        fair_share_wait_s=0,
    ),
    "gang-beyond-its-share-does-not-make-the-master-poll": Scenario(
        (LARGE, LARGE),
        (
            Job("ann", 2, LARGE, preemptible=True),
            Job("bob", 2, LARGE, start_s=100, gang=True, priority=1),
        ),
    ),
    "job-that-guarantees-leave-no-room-does-not-poll": Scenario(
        (LARGE,),
        (Job("bob", 2, MEDIUM, role="b", gang=True, scheduler="jobs"),),
        (Role("a", guarantee=SMALL),),
    ),
    "users-remainders-do-not-add-up-for-one-engine": Scenario(
        (LARGE, LARGE, LARGE, LARGE),
        (
            Job("ann", 6, role="b", preemptible=True),
            Job("ann", 11, role="c", preemptible=True),
            Job("bob", 3, role="b", start_s=92, preemptible=True),
        ),
        (Role("c", weight=2),),
        steady=True,
    ),
    "user-with-less-than-a-task-of-share-starts": Scenario(
        (LARGE, LARGE),
        (
            Job("bob", 2, role="c", preemptible=True),
            Job("cy", 5, role="b", preemptible=True),
            Job("ann", 1, role="c", start_s=219, preemptible=True),
        ),
        (
            Role("a", guarantee=MEDIUM),
            Role("b", weight=3),
        ),
        steady=True,
    ),
    "users-of-a-role-are-within-one-task": Scenario(
        (LARGE, LARGE, LARGE),
        (
            Job("cy", 5, preemptible=True),
            Job("cy", 5, role="b", start_s=44, preemptible=True),
            Job("bob", 4, start_s=44, preemptible=True),
        ),
        (
            Role("a", weight=3),
            Role("b", weight=2),
        ),
        steady=True,
    ),
    "idle-guarantee-of-a-subrole-counts-for-its-parent": Scenario(
        (LARGE, LARGE),
        (
            Job("cy", 4, preemptible=True),
            Job("cy", 2, role="b/y", preemptible=True),
        ),
        (Role("b/x", guarantee=LARGE),),
        steady=True,
    ),
    "bookings-of-one-pass-keep-their-order": Scenario(
        (LARGE, MEDIUM),
        (
            Job("ann", 3, MEDIUM, run_s=(10660, 9867, 10302), repeats=True),
            Job("bob", 3, MEDIUM, run_s=(9592, 9526, 8852), scheduler="jobs", repeats=True),
            Job("eve", 1, LARGE, start_s=10798, run_s=(5842,)),
        ),
        length_s=3600,
    ),
    "booking-gives-up-on-endless-tasks": Scenario(
        ((4, 16, 0), LARGE),
        (
            Job("bob", 2, MEDIUM),
            Job("bob", 2, LARGE, role="c", run_s=(32983,)),
            Job("bob", 1, role="b", start_s=5225),
            Job("bob", 1, run_s=(66361,)),
        ),
        (Role("c", weight=3),),
    ),
    "framework-without-needs-outlasts-a-hopeless-booking": Scenario(
        (LARGE, LARGE),
        (
            Job("ann", 2, LARGE, role="b/x"),
            Job("bob", 1, start_s=2556, run_s=(731,), scheduler="no-needs"),
            Job("bob", 2, MEDIUM, role="b/x", start_s=7654, run_s=(4509,)),
            Job("bob", 3, start_s=15622),
        ),
    ),
    "hopeless-booking-releases-its-guarantee-headroom": Scenario(
        (LARGE, LARGE),
        (
            Job("cy", 1, run_s=(10936,)),
            Job("bob", 2, MEDIUM, role="b", run_s=(5721,), preemptible=True),
            Job("ann", 1, MEDIUM, start_s=7251),
            Job("ann", 1, LARGE, role="b", start_s=81),
        ),
        (Role("b/x", guarantee=LARGE),),
    ),
    "placement-stays-usable-after-a-later-booking": Scenario(
        ((4, 16, 0), LARGE),
        (
            Job("cy", 1, MEDIUM, role="c", run_s=(11700,)),
            Job("ann", 1, (3, 6, 0), role="c", scheduler="no-needs"),
            Job("bob", 2, (2, 1, 0), role="c"),
            Job("bob", 1, role="c"),
            Job("cy", 2, role="c", start_s=10294, run_s=(2691,), limit_s=5382, scheduler="jobs"),
        ),
        (Role("a", guarantee=(3, 6, 0)),),
    ),
}


@pytest.mark.parametrize("scenario", SCENARIOS.values(), ids=SCENARIOS)
def test_scenario_breaks_no_rule(scenario):
    result = run(scenario)

    assert not result.violation, result.report()


# Generated scenarios that reach a rare case and are too large to write out.
SEEDS = {
    "loan-is-not-withdrawn-for-a-preemption-of-its-lender": 501459,
    "lost-owned-host-entitles-to-nothing": 504215,
    "lost-owned-host-leaves-other-shares-intact": 505435,
    "nothing-is-booked-for-tasks-that-already-run": 897288,
    "transaction-does-not-backfill-into-a-reservation": 520031,
    "equal-users-of-a-role-take-turns": 30041,
    "ready-service-keeps-its-room-if-its-users-batch-work-launches-first": 1485833,
    "booking-does-not-count-on-the-quota-of-borrowed-cpus": 883547,
    "gang-in-one-rack-preempts-elsewhere-for-headroom": 883582,
    "preemptible-work-yields-while-its-user-replaces-own-work": 96498,
    "undeclared-need-does-not-make-a-booking-firm": 421497,
    "search-of-600-agents-slows-down-while-nothing-changes": 1030374,
    "plan-limit-scales-the-demand": 2253,
    "ended-task-no-longer-covers-its-need": 2425,
    "impossible-need-does-not-unbind-a-booking": 2758,
    "backfill-is-not-left-to-the-offers": 3031,
    "placement-under-a-limit-stays-usable": 204772,
    "booking-stays-on-the-agent-where-it-has-collected": 301814,
    "users-engines-do-not-undo-another-users-preemption": 301935,
    "consumers-are-within-one-task-of-their-targets": 301170,
    "guarantee-smaller-than-a-gang-preempts-nothing": 402757,
    "unit-past-its-bound-lends-to-no-further-transaction": 500100,
    "short-work-that-cannot-pause-does-not-poll": 500137,
    "unit-past-its-bound-does-not-resume-on-a-new-loan": 500283,
    "loan-beside-an-idle-guarantee-is-used": 500317,
    "third-loan-on-an-agent-is-used": 500407,
    "gang-wants-other-agents-only-beyond-its-owned-hosts": 500245,
    "share-of-the-group-does-not-keep-a-gang-off-its-owned-host": 500775,
    "short-gang-borrows-beside-its-own-guarantee": 500597,
    "unit-that-takes-over-a-loan-gets-its-lease": 500777,
    "small-unit-resumes-once-a-large-one-covers-the-loans": 502053,
    "loan-stays-with-the-unit-whose-lease-covers-it": 502143,
    "long-task-takes-no-headroom-against-a-paused-task": 503320,
    "pause-for-headroom-ends-once-a-gang-has-idle-cpus": 500820,
    **{f"loan-is-used-{seed}": seed for seed in (504120, 504553, 505797, 505886)},
    **{f"no-loan-under-a-plan-{seed}": seed for seed in (502717, 695990)},
    "loan-does-not-open-a-guarantee-on-another-agent": 504980,
    "new-lender-is-not-used-up-by-an-earlier-borrower": 500150,
    "small-lender-is-released-once-a-gang-lends": 500053,
    "own-priority-spares-a-service-at-its-minimum": 40804,
    "gang-too-large-for-the-gpu-surplus-is-explained-on-a-busy-cluster": 40822,
    "lender-is-lost-just-after-its-loan-begins": 540070,
    "cycle-sees-the-loan-chosen-before-a-transaction": 540390,
    "new-loan-stays-ahead-of-a-booking-of-the-same-pass": 560293,
    "gang-fills-its-reservation-before-other-agents": 560379,
    "preempted-job-takes-over-the-booking-of-its-users-later-job": 500534,
    "queue-shows-a-start-within-the-grace-period-of-a-time-limit": 1611675,
    "victims-of-a-booking-and-a-share-get-the-same-grace-under-a-plan": 406321,
    "killed-preemptible-task-opens-no-gap-in-a-guarantee": 470782,
    "limit-on-cpus-also-caps-the-memory-demand-of-several-users": 391539,
    "gang-that-is-larger-than-its-reservation-evicts-from-it": 915989,
    "free-agent-is-found-after-another-agent-is-lost": 660526,
    "preemptible-work-within-its-target-is-not-reclaimed": 197028,
    "preemptible-task-within-its-target-is-not-reclaimed-for-another-department": 362449,
    "booking-opens-promptly-once-its-start-is-distant": 1715594,
    "start-behind-a-partial-reservation-is-not-promised": 929541,
    "no-start-is-promised-from-a-victim-that-is-then-spared": 1902364,
    "exited-task-does-not-take-the-place-of-its-users-promised-job": 402430,
    "queue-shows-no-promise-that-only-a-dry-run-made": 1802,
    "preempting-task-does-not-take-what-a-promised-gang-keeps": 1955,
    "no-start-is-promised-while-an-earlier-jobs-scheduler-restarts": 1500349,
}
# In these, a fair share must be able to preempt any work.
SEEDS_WITH_FAIR_SHARE_WAIT = {
    "kill-leaves-room-for-its-claimant": 397285,
    "ready-booking-survives-a-further-preemption": 422106,
    "limit-is-free-only-when-the-victim-has-exited": 101032,
    "preempted-job-does-not-take-its-place-back": 202757,
    "victim-on-another-agent-makes-headroom": 3034,
    "gang-does-not-take-the-room-of-an-earlier-preemption": 300843,
    "room-under-a-limit-is-not-ready-before-the-victims-exit": 301344,
    "victims-on-two-agents-make-room-and-headroom": 301884,
    "victim-does-not-take-the-headroom-that-it-leaves": 401598,
    "loan-is-used-while-the-needs-victims-exit": 502350,
    "idle-cpus-of-a-paused-task-cause-no-kill-loop": 503509,
    "each-of-several-claimants-gets-what-it-preempted": 40404,
}


@pytest.mark.parametrize("seed", SEEDS.values(), ids=SEEDS)
def test_generated_scenario_breaks_no_rule(seed):
    result = run(generate(seed))

    assert not result.violation, result.report()


@pytest.mark.parametrize(
    "seed", SEEDS_WITH_FAIR_SHARE_WAIT.values(), ids=SEEDS_WITH_FAIR_SHARE_WAIT
)
def test_generated_scenario_breaks_no_rule_with_a_fair_share_wait_of_zero(seed):
    result = run(replace(generate(seed), fair_share_wait_s=0))

    assert not result.violation, result.report()


@pytest.mark.parametrize("gang", [False, True])
@pytest.mark.parametrize("scheduler", ["jobs", "transactions"])
def test_scheduler_that_places_its_own_tasks_fills_its_owned_host_first(scheduler, gang):
    job = Job("eve", 6, role="web", scheduler=scheduler, gang=gang)
    result = run(Scenario((LARGE,) * 3, (job,), (Role("web", hosts=(2,)),), plan=Plan()))

    assert not result.violation, result.report()
    assert [text for _, text in result.timeline].count("j0 on h2 starts") == 4


@pytest.mark.parametrize("urgent_run_s", [0.01, 30])
@pytest.mark.parametrize("urgent_start_s", [4, 600])
@pytest.mark.parametrize("scheduler", ["jobs", "offers", "transactions"])
def test_preempted_job_resumes_before_its_users_later_job(scheduler, urgent_start_s, urgent_run_s):
    train = Job("ann", 1, LARGE, scheduler="jobs", run_s=(3600,))
    sweep = Job("ann", 8, scheduler="jobs", start_s=2, run_s=(3600,))
    timing = {"start_s": urgent_start_s, "run_s": (urgent_run_s,)}
    urgent = Job("ann", 1, LARGE, scheduler=scheduler, priority=1, **timing)
    result = run(Scenario((LARGE,), (train, sweep, urgent)))

    assert not result.violation, result.report()
    starts = [text.split()[0] for _, text in result.timeline if text.endswith("h0 starts")]
    assert starts == ["j0", "j2", "j0", *["j1"] * 8], result.report()


@pytest.mark.parametrize("gang", [False, True])
@pytest.mark.parametrize("scheduler", ["jobs", "offers", "transactions"])
def test_cpu_work_preempts_no_gpu_task_that_would_restart_at_once(scheduler, gang):
    sweep = Job("ann", 8, (2, 4, 1))
    urgent = Job("ann", 2, (2, 4, 0), scheduler=scheduler, start_s=600, priority=1, gang=gang)
    result = run(Scenario(((8, 16, 4),), (sweep, urgent), length_s=1200))

    assert not result.violation, result.report()
    assert sum("is killed" in text for _, text in result.timeline) == 2, result.report()
