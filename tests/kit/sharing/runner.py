"""The runner that applies all checks to a scenario."""

import traceback
from functools import partial

from master.simulator.events import EventLoop
from tests.kit.sharing.books import Books
from tests.kit.sharing.checks.base import SAMPLE_S, Failure, Result
from tests.kit.sharing.checks.causes import CausesAreTrue
from tests.kit.sharing.checks.idle import NothingIdles
from tests.kit.sharing.checks.kills import KillsAreUsed, KillsEnd, VictimsExceedShare
from tests.kit.sharing.checks.limits import LimitsHold
from tests.kit.sharing.checks.starts import LargeWorkStarts, StartsWithinShare
from tests.kit.sharing.cluster import Cluster
from tests.kit.sharing.schedulers import KINDS
from tests.kit.sharing.shares import CurrentShares

_CHECKS = (
    StartsWithinShare,
    LargeWorkStarts,
    KillsAreUsed,
    VictimsExceedShare,
    KillsEnd,
    NothingIdles,
    LimitsHold,
)
# Samples fall shortly after the whole seconds at which most events happen.
_FIRST_SAMPLE_S = 0.005
# Events this close to the end are left out, because they would disturb check 4.
_CALM_S = 10


def run(scenario, **allocator_options):
    """Return the result of a scenario. An exception becomes a failure of the kind "error"."""
    loop = EventLoop()
    books = Books(scenario, loop)
    result = Result(scenario, books.timeline)
    try:
        _run(Cluster(books, loop, **allocator_options), result)
    except Exception:
        result.failures["error"] = Failure("error", loop.now_s, traceback.format_exc(limit=-4))
    return result


def _run(cluster, result):
    books, shares = cluster.books, CurrentShares(cluster.books)
    books.observers = [each(cluster, shares, result) for each in _CHECKS]
    set_up(cluster, result.scenario)
    cluster.run_for(_FIRST_SAMPLE_S)
    while books.now_s < result.scenario.length_s:
        for check in books.observers:
            check.sample()
        for work in books.works:
            work.peak = work.running
        cluster.run_for(SAMPLE_S)
    books.observers = []
    CausesAreTrue(cluster, shares, result).probe()


def set_up(cluster, scenario):
    """Add the agents and policies, and schedule the jobs and events."""

    def at(at_s, action):
        def act():
            if cluster.books.recovering:
                cluster.after(1, act)
            else:
                action()

        if at_s < scenario.length_s - _CALM_S:
            cluster.after(at_s, act)

    def start(scheduler, work):
        if scheduler.framework.name not in cluster.books.framework_ids:
            cluster.schedulers[scheduler.framework.name] = scheduler
            scheduler.subscribe()
        if scheduler.link is not None:
            scheduler.set_wanted(work, work.job.count)

    for agent in scenario.agents:
        cluster.add_agent(agent)
    cluster.set_policies(scenario.policies)
    for framework in scenario.frameworks:
        scheduler = KINDS[framework.kind](cluster, framework)
        cluster.books.works += scheduler.works
        for work in scheduler.works:
            at(work.job.start_s, partial(start, scheduler, work))
        if scheduler.works[0].job.start_s + 5 < framework.leave_s:
            at(framework.leave_s, scheduler.leave)
    for event in scenario.events:
        if event.kind == "failover":
            at(event.at_s, cluster.fail_over)
        else:
            at(event.at_s, partial(getattr(cluster, event.kind), event.host))
