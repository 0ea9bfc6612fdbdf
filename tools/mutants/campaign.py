"""A pytest plug-in that tests every mutant in the instrumented copy of the source tree.

Usage: python -m tools.mutants.campaign PLAN, where PLAN is the JSON file that `__main__` wrote.
"""

from __future__ import annotations

import itertools
import json
import os
import sys
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import TextIO

import pytest

from tools.mutants import forked_tests
from tools.mutants.forked_tests import Outcome, Result
from tools.mutants.switch import NO_MUTANT

ALL_KILLED, SURVIVORS, NO_VERDICT = 0, 1, 2


@dataclass
class Plan:
    # The number and description of each selected mutant.
    mutants: list[tuple[int, str]]
    tests: list[str]
    timeout_s: float


class UnmutatedFailure(Exception):
    """A test failed even though no authorization check was disabled."""


class Campaign:
    """A pytest plug-in that looks for a failing test for each disabled authorization check.

    It tries the unit, property and real-process tests in turn.
    """

    def __init__(self, plan: Plan, output: TextIO) -> None:
        self._plan = plan
        self._output = output
        self._names = dict(plan.mutants)
        # The mutants that no test has detected yet, each with the reason to report.
        self._alive = dict.fromkeys(self._names, "no test makes this check deny")
        self._pass_alone: set[pytest.Item] = set()
        self.status: int | None = None

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            return True
        self._say(f"Found {len(self._names)} checks")
        try:
            for _, items in itertools.groupby(sorted(session.items, key=_stage), _stage):
                if self._alive:
                    self._run_stage(list(items))
        except UnmutatedFailure as error:
            self._say(f"mutants: {error}")
            self.status = NO_VERDICT
        else:
            self._summarize()
        return True

    def _run_stage(self, items: list[pytest.Item]) -> None:
        self._say(f"Running {len(items)} tests without a mutant")
        denying: dict[int, list[tuple[float, pytest.Item]]] = defaultdict(list)
        for directory, group in itertools.groupby(items, lambda each: each.path.parent):
            batch = list(group)
            self._say(f"  {directory.relative_to(Path.cwd())}: {len(batch)}")
            for item, result in zip(batch, self._run_unmutated(batch), strict=True):
                for number in result.denials:
                    denying[number].append((result.seconds, item))
        pending = list(self._alive)
        for count, number in enumerate(pending, 1):
            cheapest = [item for _, item in sorted(denying[number], key=lambda each: each[0])]
            killer = self._find_killer(number, cheapest)
            verdict = f"killed by {killer.nodeid}" if killer else "alive"
            self._say(f"[{count}/{len(pending)}] {self._names[number]}\n    {verdict}")
            if killer:
                del self._alive[number]

    def _run_unmutated(self, items: list[pytest.Item]) -> list[Result]:
        results = forked_tests.run(items, NO_MUTANT, self._plan.timeout_s)
        if not forked_tests.is_clean(last := results[-1]):
            raise UnmutatedFailure(f"{last.test} fails without a mutant:\n{last.details}")
        return results

    def _find_killer(self, number: int, items: list[pytest.Item]) -> pytest.Item | None:
        if items:
            self._alive[number] = f"it denies in {len(items)} tests, which pass without it"
        for item, result in self._failures(number, items):
            # Count a failure only if the mutant changed an authorization decision during the test.
            # Any other failure is flakiness.
            if result.outcome == Outcome.FAILED and number in result.denials:
                if item not in self._pass_alone:
                    self._run_unmutated([item])
                    self._pass_alone.add(item)
                return item
            reason = result.details.strip().rpartition("\n")[2]
            self._alive[number] = f"no verdict from {item.nodeid}: {reason}"
        return None

    def _failures(
        self, number: int, items: list[pytest.Item]
    ) -> Iterator[tuple[pytest.Item, Result]]:
        while items:
            results = forked_tests.run(items, number, self._plan.timeout_s)
            if not forked_tests.is_clean(results[-1]):
                yield items[len(results) - 1], results[-1]
            items = items[len(results) :]

    def _summarize(self) -> None:
        total, alive = len(self._names), len(self._alive)
        if alive:
            self._say("\nSurvivors:")
        for number, reason in self._alive.items():
            self._say(f"{self._names[number]}\n    {reason}")
        self._say(f"\n{total} mutants: {total - alive} killed, {alive} survived")
        self.status = SURVIVORS if alive else ALL_KILLED

    def _say(self, text: str) -> None:
        print(text, file=self._output, flush=True)


def _stage(item: pytest.Item) -> int:
    kinds = [item.nodeid.startswith(f"tests/{name}/") for name in ("unit", "property")]
    return [*kinds, True].index(True)


def main(plan_file: Path) -> int:
    """Test the mutants that `plan_file` lists, and return the exit status."""
    plan, log = Plan(**json.loads(plan_file.read_text())), plan_file.with_name("pytest.log")
    with os.fdopen(os.dup(1), "w") as output, log.open("w") as file:
        # Redirect pytest's report to a log, because it lists the failures that mutants are meant to
        # cause.
        os.dup2(file.fileno(), 1)
        campaign = Campaign(plan, output)
        options = ["-q", "--tb=native", "-m", "not extended", "-p", "no:cacheprovider"]
        # Not TMPDIR itself: pytest closes this directory to the other users that tasks run as.
        options.append(f"--basetemp={plan_file.with_name('base')}")
        pytest.main([*options, *plan.tests], plugins=[campaign])
        if campaign.status is None:
            sys.stdout.flush()
            print(f"{log.read_text()}\nmutants: pytest did not finish", file=output)
            return NO_VERDICT
        return campaign.status


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1])))
