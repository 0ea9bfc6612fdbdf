"""Slow a job down while the master rejects its claims, each of which costs registry writes."""

from __future__ import annotations

import math
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mesos_py.cell.loop import backoff_s
from mesos_py.cell.refusals import AGAIN_S, ELSEWHERE_S, REFUSALS
from mesos_py.cell.transaction import CONFLICTS
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.resources import Resources
from mesos_py.v1.cell_pb2 import CommitResult, Rejection

# Per commit, which keeps the rounds of both the scheduler and the master short.
MAX_CLAIMS: Final = 100
# The pause grows by this much per waiting job, and a refusal's lifetime per refusing agent.
_PER_JOB_S: Final = 0.05
_PER_AGENT_S: Final = 0.25
_OWN_FAULTS: Final = (Rejection.INVALID, Rejection.WITHDRAWN)


class _Refusal(NamedTuple):
    time_s: float
    free: Resources
    message: str


@dataclass(slots=True)
class Pace:
    """When a job may commit next, with how many claims, and on which agents it should not try.

    `limit` is the master's latest reason that no other agent would overcome.
    """

    window: int = MAX_CLAIMS
    not_before_s: float = -math.inf
    limit: str = ""
    refusals: dict[str, _Refusal] = field(default_factory=dict)
    _fruitless: int = 0

    def on_result(
        self, result: CommitResult, view: CellView | None, jobs: int, now_s: float
    ) -> None:
        """Learn from a final result, while `jobs` jobs of the framework wait."""
        self._fruitless = 0 if result.launched else self._fruitless + 1
        self.limit, pause_s, denied = "", 0.0, False
        for each in result.rejections:
            agent = view.agents.get(each.agent_id) if view is not None else None
            if each.reason in CONFLICTS:
                pause_s = max(pause_s, min(AGAIN_S, backoff_s(self._fruitless, 1.0)))
            elif each.reason in REFUSALS and agent is not None:
                self.refusals[agent.id] = _Refusal(now_s, agent.free, each.message)
                pause_s, denied = max(pause_s, ELSEWHERE_S, _PER_JOB_S * jobs), True
            elif result.reason or each.reason not in _OWN_FAULTS:
                self.limit = each.message
                pause_s, denied = max(AGAIN_S, _PER_JOB_S * jobs), True
        self.not_before_s = now_s + pause_s
        self.window = max(1, result.launched) if denied else min(MAX_CLAIMS, 2 * self.window)

    def on_accepted(self, agent_ids: Iterable[str]) -> None:
        """Forget the refusals whose reason these agents no longer give."""
        lifted = {self.refusals[each].message for each in agent_ids if each in self.refusals}
        self.refusals = {k: each for k, each in self.refusals.items() if each.message not in lifted}

    def refusal(self, agent: CellAgent, now_s: float) -> str:
        """Return why an agent refused a claim, unless that was long ago or it has more room now."""
        found = self.refusals.get(agent.id)
        if found is None or not found.free.contains(agent.free):
            return ""
        lifetime_s = max(AGAIN_S, _PER_AGENT_S * len(self.refusals))
        return found.message if now_s < found.time_s + lifetime_s else ""
