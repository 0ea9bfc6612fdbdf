"""Slow a job down while the master rejects its claims, each of which costs registry writes."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mesos_py.cell.backoff import backoff_s
from mesos_py.cell.refusals import AGAIN_S, ELSEWHERE_S, REFUSALS
from mesos_py.cell.transaction import CONFLICTS
from mesos_py.cell.view import CellAgent, CellView
from mesos_py.resources import Resources
from mesos_py.v1.cell_pb2 import CommitResult, Rejection

# The most claims in one commit. The limit keeps the rounds of both the scheduler and the master
# short.
MAX_CLAIMS: Final = 100
# This many denied jobs of a framework keep trying at full speed. A success resumes the next.
_FRONT_JOBS: Final = 3
_PER_JOB_S: Final = 3.0
_MAX_PAUSE_S: Final = 300.0
# Pauses grow with the time for which a job has been denied, up to this factor.
_STRETCH_PER_S: Final = 0.05
_MAX_STRETCH: Final = 8.0
# A refusal is remembered for this long, multiplied by the number of agents with refusals.
_PER_AGENT_S: Final = 0.25
_QUOTAS: Final = (Rejection.LIMIT, Rejection.GUARANTEE)
_OWN_FAULTS: Final = (Rejection.INVALID, Rejection.WITHDRAWN, Rejection.GANG)


class _Refusal(NamedTuple):
    time_s: float
    free: Resources
    message: str
    # How many members of a gang the agent would have accepted.
    accepted: int


@dataclass(slots=True)
class Pace:
    """When a job may commit next, with how many claims, and on which agents it should not try.

    `limit` is the master's latest reason for a rejection that applies to all agents, such as a
    quota.
    """

    window: int = MAX_CLAIMS
    not_before_s: float = -math.inf
    limit: str = ""
    refusals: dict[str, _Refusal] = field(default_factory=dict)
    # Whether the latest commit ran into a limit or guarantee.
    over_quota: bool = False
    # When to try once although the master reports the job as blocked, or infinity.
    probe_s: float = math.inf
    _fruitless: int = 0
    _denied_s: float = math.inf

    @property
    def is_denied(self) -> bool:
        """Whether the latest commit had a rejection other than a conflict."""
        return self._denied_s < math.inf

    @property
    def is_held_up(self) -> bool:
        """Whether the master accepted no commits at all, as during its recovery."""
        return bool(self.limit) and not self.over_quota

    def on_result(
        self, result: CommitResult, view: CellView | None, ahead: int, now_s: float
    ) -> None:
        """Update the backoff and the commit size from the final result of a commit.

        `ahead` is the number of denied jobs that take precedence over this job.
        """
        self._fruitless = 0 if result.launched else self._fruitless + 1
        if result.launched:
            self._denied_s = math.inf
        self.limit, pause_s, denied = "", 0.0, False
        valid = Counter(e.agent_id for e in result.rejections if e.reason == Rejection.GANG)
        for each in result.rejections:
            agent = view.agents.get(each.agent_id) if view is not None else None
            if each.reason in CONFLICTS:
                pause_s = max(pause_s, min(AGAIN_S, backoff_s(self._fruitless, 1.0)))
            elif each.reason in REFUSALS and agent is not None:
                self.refusals[agent.id] = _Refusal(now_s, agent.free, each.message, valid[agent.id])
                pause_s, denied = max(pause_s, ELSEWHERE_S), True
            elif result.reason or each.reason not in _OWN_FAULTS:
                self.limit = each.message
                pause_s, denied = AGAIN_S * self._stretch(now_s), True
        self.over_quota = any(each.reason in _QUOTAS for each in result.rejections)
        if denied:
            pause_s = max(pause_s, min(_MAX_PAUSE_S, _PER_JOB_S * (ahead + 1 - _FRONT_JOBS)))
        self.not_before_s = now_s + pause_s
        self._denied_s = min(self._denied_s, now_s) if denied else math.inf
        self.window = max(1, result.launched) if denied else min(MAX_CLAIMS, 2 * self.window)

    def on_accepted(self, agent_ids: Iterable[str]) -> None:
        """Clear the refusals of the accepting agents, and all refusals with the same message."""
        lifted = {self.refusals[each].message for each in agent_ids if each in self.refusals}
        self.refusals = {k: each for k, each in self.refusals.items() if each.message not in lifted}

    def refusal(self, agent: CellAgent, now_s: float, placed: int = 0) -> str:
        """Return why an agent refused a claim, unless that was long ago or it has more room now."""
        found = self.refusals.get(agent.id)
        if found is None or placed < found.accepted or not found.free.contains(agent.free):
            return ""
        lifetime_s = max(AGAIN_S, _PER_AGENT_S * len(self.refusals)) * self._stretch(now_s)
        return found.message if now_s < found.time_s + lifetime_s else ""

    def _stretch(self, now_s: float) -> float:
        return min(_MAX_STRETCH, max(1.0, _STRETCH_PER_S * (now_s - self._denied_s)))
