"""Helpers that run a range of seeds as a test."""

from collections import Counter

from tests.kit.sharing import report
from tests.kit.sharing.generator import generate
from tests.kit.sharing.runner import run

# The extended tests run 10,000 seeds in chunks, half of them in each of two files.
CHUNK = 250
CHUNKS = range(0, 10_000, CHUNK)


def assert_promise_kept(seeds):
    """Fail with the smallest failing scenario, or return how often each check applied."""
    failed, applied = run_all(seeds)
    if failed:
        smallest = min(failed, key=lambda result: report.weight(result.scenario))
        raise AssertionError(f"{report.summary(failed)}\n\n{report.details(smallest)}")
    return applied


def run_all(seeds):
    """Return the results that have failures, and how often each check applied."""
    failed, applied = [], Counter()
    for seed in seeds:
        result = run(generate(seed))
        applied += result.applied
        if result.failures:
            failed.append(result)
    return failed, applied
