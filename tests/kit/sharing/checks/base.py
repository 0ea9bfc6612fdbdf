"""The hooks and results that all checks share."""

from collections import Counter
from dataclasses import dataclass, field

from tests.kit.sharing.scenario import Scenario

SAMPLE_S = 2.0


@dataclass(frozen=True)
class Failure:
    """A broken promise, with what `explain` said about the framework at that time."""

    kind: str
    at_s: float
    message: str
    findings: tuple = ()


@dataclass
class Result:
    """The outcome of a scenario.

    Attributes:
        applied: How often each check had something to judge.
        failures: The first failure of each kind.
    """

    scenario: Scenario
    timeline: list
    applied: Counter = field(default_factory=Counter)
    failures: dict = field(default_factory=dict)


class Check:
    """An observer of the books."""

    def __init__(self, cluster, shares, result):
        self.cluster, self.books, self.shares = cluster, cluster.books, shares
        self.applied, self._failures = result.applied, result.failures

    def fail(self, kind, name, message):
        """Record a failure that concerns the framework of this name."""
        if kind not in self._failures:
            findings = self.cluster.explain(name) if name in self.cluster.schedulers else ()
            self._failures[kind] = Failure(kind, self.books.now_s, message, tuple(findings))

    def sample(self):
        """Inspect the books. Called every `SAMPLE_S`."""

    def on_launch(self, task):
        """Handle the start of a task."""

    def on_notice(self, task):
        """Handle an inverse offer that names a task."""

    def on_kill(self, task, reason):
        """Handle the order to kill a revoked task."""
