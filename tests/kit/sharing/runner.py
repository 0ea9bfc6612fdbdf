"""The runner, which applies all checks to a scenario."""

import itertools
import math
import traceback
from collections import Counter
from dataclasses import dataclass, field, replace
from functools import partial

from master.simulator.events import EventLoop
from tests.kit.sharing import schedulers
from tests.kit.sharing.checks import kills, order, pauses, placement, usage, waits, windows
from tests.kit.sharing.cluster import RECOVERY_S, Cluster
from tests.kit.sharing.scenario import Scenario, describe
from tests.kit.sharing.shares import Shares
from tests.kit.sharing.sizes import NOTHING
from tests.kit.sharing.state import FAIR_SHARE_WAIT_S, State, Violation, path_of

_CHECKS = (
    kills.KillsAreJustified,
    kills.KillsStop,
    waits.OwedWorkStarts,
    waits.NothingIdles,
    waits.BookingsAreKept,
    waits.OwnWorkIsOrdered,
    waits.WaitsAreExplained,
    order.LowestShareGoesFirst,
    order.FirstJobIsNotOvertaken,
    pauses.PausesAreJustified,
    pauses.LoansAreRepaid,
    pauses.ShortWorkStarts,
    windows.WindowsAreRespected,
    windows.ReservationsStart,
    placement.GangsStayTogether,
    placement.GpusAreKeptUsable,
    placement.OwnedHostsAreKept,
    usage.PastUsageEvensOut,
    usage.LimitsHold,
    usage.FiniteJobsFinish,
    usage.UsageFollowsShares,
)
_STEP_S = 3600
# A gang's booking may keep agents idle for this long before it lapses.
_LAPSE_S = 36 * 3600


@dataclass
class Result:
    """The outcome of a run, which stops at the first violation.

    Attributes:
        reached: How often each check had something to judge.
        usage: The average CPUs of each node of the share tree, in a steady scenario.
    """

    scenario: Scenario
    timeline: list
    reached: Counter
    violation: Violation | None = None
    usage: Counter = field(default_factory=Counter)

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
        result.usage = _play(state, allocator_options)
        if scenario.twin:
            _compare_with_twin(result, allocator_options)
    except Violation as violation:
        result.violation = violation
    except Exception:
        result.violation = Violation("error", traceback.format_exc(limit=-4))
    state.log("the run ends")
    return result


def _play(state, allocator_options):
    scenario, shares = state.scenario, Shares(state)
    cluster = Cluster(state, **allocator_options)
    checks = [each(cluster, shares) for each in _CHECKS]
    state.observers += checks
    failovers_s = [each.at_s for each in scenario.faults if each.host is None]

    def at(at_s, action):
        while any(0 <= at_s - each <= RECOVERY_S for each in failovers_s):
            at_s += 1
        cluster.after(at_s, action)

    for window in scenario.windows:
        at(window.announced_s, partial(cluster.book, window))
    for work in state.works:
        at(work.job.start_s, partial(schedulers.submit, cluster, work))
    for fault in scenario.faults:
        if fault.host is None:
            cluster.after(fault.at_s, cluster.fail_over)
        else:
            at(fault.at_s, partial(cluster.lose, fault.host))
    cluster.run_for(max(scenario.length_s, *(job.start_s + 1 for job in scenario.jobs)))
    _run_finite_jobs(cluster)
    state.notify("on_finish")
    return checks[-1].average


def _run_finite_jobs(cluster):
    """Run until the finite jobs have finished, or none of their tasks has for a long time."""
    state = cluster.state
    finite = [work for work in state.works if work.job.is_finite]
    times_s = [each for work in state.works for each in work.job.run_s if each < math.inf]
    patience_s = FAIR_SHARE_WAIT_S + 6 * max(times_s, default=0)
    if any(work.job.gang for work in state.waiting()):
        patience_s += _LAPSE_S
    left, progress_s = None, state.now_s
    while any(work.wanted for work in finite) and state.now_s < progress_s + patience_s:
        if left != (left := sum(work.wanted for work in finite)):
            progress_s = state.now_s
        cluster.run_for(_STEP_S)


def _compare_with_twin(result, allocator_options):
    """Run a variant of a steady scenario, and require that it gives its subject no more.

    A tie between equal shares may be broken either way, so the usage may differ by one task.
    """
    scenario = result.scenario
    first, *rest = scenario.jobs
    if scenario.twin == "split":
        rule, node = "splitting-gains-nothing", (*path_of(first.role), "", first.user)
        counts = filter(None, (len(range(part, first.count, 3)) for part in range(3)))
        changes = {"jobs": (*(replace(first, count=count) for count in counts), *rest)}
    else:
        rule, node = "guarantee-is-a-floor", path_of(first.role)
        roles = (
            replace(x, guarantee=NOTHING, lend=False) if x.name == first.role else x
            for x in scenario.roles
        )
        changes = {"roles": tuple(roles)}
    twin = run(replace(scenario, twin="", **changes), **allocator_options)
    if twin.violation:
        result.timeline[:] = [(0, f"in the twin ({scenario.twin}):"), *twin.timeline]
        raise twin.violation
    result.reached[rule] += 1
    if twin.usage[node] > result.usage[node] + first.size[0] + 0.01:
        message = (
            f"{node} used {result.usage[node]:.2f} CPUs, and {twin.usage[node]:.2f} in the twin"
        )
        raise Violation(rule, message)
