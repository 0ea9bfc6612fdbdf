"""The runner, which applies all checks to a scenario."""

import itertools
import math
import traceback
from collections import Counter
from dataclasses import dataclass
from functools import partial

from master.simulator.events import EventLoop
from tests.kit.sharing import schedulers
from tests.kit.sharing.checks import kills, limits, pauses, placement, starts, usage, windows
from tests.kit.sharing.cluster import RECOVERY_S, RESTART_S, Cluster
from tests.kit.sharing.scenario import Scenario, describe
from tests.kit.sharing.state import State, Violation

_CHECKS = (
    limits.LimitsHold,
    limits.GuaranteesAreKept,
    kills.KillsAreJustified,
    kills.KillsStop,
    starts.PromisesAreKept,
    starts.FiniteJobsFinish,
    starts.OwedWorkStarts,
    starts.NothingIdles,
    starts.WaitsAreExplained,
    usage.UsageFollowsShares,
    pauses.LoansAreBounded,
    pauses.LoansAreUsed,
    windows.WindowsAreRespected,
    windows.ReservationsStart,
    placement.PlacementsArePermitted,
)
_STEP_S = 3600


@dataclass
class Result:
    """The outcome of a run, which stops at the first violation.

    Attributes:
        reached: How often each check had something to judge.
    """

    scenario: Scenario
    timeline: list
    reached: Counter
    violation: Violation | None = None

    def report(self, lines=30):
        """Return the scenario, the last lines of its timeline and the violation."""
        timeline = []
        for (at_s, text), same in itertools.groupby(
            self.timeline, lambda x: (round(x[0], 1), x[1])
        ):
            count = len(list(same))
            timeline.append(f"{at_s:9.1f} {text}" + (f" ({count} times)" if count > 1 else ""))
        verdict = f"FAILED {self.violation}" if self.violation else "passed"
        return "\n".join([describe(self.scenario), *timeline[-lines:], verdict])


def run(scenario, **allocator_options):
    """Return the result of a scenario. An exception becomes a violation of the rule "error"."""
    state = State(scenario, EventLoop())
    result = Result(scenario, state.timeline, state.reached)
    try:
        _play(state, allocator_options)
    except Violation as violation:
        result.violation = violation
    except Exception:
        result.violation = Violation("error", traceback.format_exc(limit=-4))
    state.log("the run ends")
    return result


def _play(state, allocator_options):
    scenario = state.scenario
    cluster = Cluster(state, **allocator_options)
    state.observers += [each(cluster) for each in _CHECKS]
    restarts = [each for each in scenario.faults if each.host is None]

    def at(at_s, action):
        while any(0 <= at_s - x.at_s <= RECOVERY_S + RESTART_S * bool(x.user) for x in restarts):
            at_s += 1
        cluster.after(at_s, action)

    for window in scenario.windows:
        at(window.announced_s, partial(cluster.book, window))
    for work in state.works:
        at(work.job.start_s, partial(schedulers.submit, cluster, work))
    for fault in scenario.faults:
        if fault.host is None:
            cluster.after(fault.at_s, partial(cluster.restart, fault))
        else:
            at(fault.at_s, partial(cluster.lose, fault.host))
    cluster.run_for(max(scenario.length_s, *(job.start_s + 1 for job in scenario.jobs)))
    _run_finite_jobs(cluster)
    state.notify("on_finish")


def _run_finite_jobs(cluster):
    """Run until the finite jobs have finished, or none of their tasks has for a long time."""
    state = cluster.state
    finite = [work for work in state.works if work.job.is_finite]
    times_s = [each for work in state.works for each in work.job.run_s if each < math.inf]
    # A booking is near, and so keeps its resources, after 20 times the age of the tasks in its way.
    patience_s = _STEP_S + 22 * max(times_s, default=0)
    left, progress_s = None, state.now_s
    while starts.must_finish(state) and state.now_s < progress_s + patience_s:
        if left != (left := sum(work.wanted for work in finite)):
            progress_s = state.now_s
        cluster.run_for(_STEP_S)
