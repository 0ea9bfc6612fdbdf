"""Formatting of scenario results."""

import itertools
from collections import defaultdict

from tests.kit.sharing.scenario import describe

_TIMELINE_LINES = 25
_SEEDS_SHOWN = 8


def timeline(entries):
    """Return the lines of a timeline, with repeats of the same instant merged."""
    lines = []
    for (at_s, text), repeats in itertools.groupby(entries, lambda e: (round(e[0], 1), e[1])):
        count = len(list(repeats))
        lines.append(f"  {at_s:6.1f} {text}{f' ({count} times)' if count > 1 else ''}")
    return lines


def details(result, verbose=False):
    """Return the scenario and its failures, each after the events that led to it."""
    lines = [f"python -m tests.kit.sharing {result.scenario.seed}", describe(result.scenario)]
    if verbose:
        lines += ["Timeline:", *timeline(result.timeline), f"Applied: {dict(+result.applied)}"]
    for failure in result.failures.values():
        lines.append(f"FAILED {failure.kind} at {failure.at_s:.1f} s: {failure.message}")
        if not verbose:
            before = [entry for entry in result.timeline if entry[0] <= failure.at_s]
            lines += timeline(before)[-_TIMELINE_LINES:]
        lines += [f"  explain: {finding}" for finding in failure.findings]
    return "\n".join(lines)


def weight(scenario):
    """Return a measure of how hard a scenario is to read."""
    return len(describe(scenario))


def summary(failed):
    """Return the seeds of failed results by kind of failure, the smallest scenario first."""
    by_kind = defaultdict(list)
    for result in sorted(failed, key=lambda result: weight(result.scenario)):
        for kind in result.failures:
            by_kind[kind].append(f"{result.scenario.seed} ({result.scenario.allocator})")
    return "\n".join(
        f"{kind}: {len(seeds)} failed: {', '.join(seeds[:_SEEDS_SHOWN])}"
        for kind, seeds in sorted(by_kind.items())
    )
