"""Back off while the master rejects a job's launches, because each try costs registry writes."""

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

# The most task launches in one commit, so that a commit does not block the scheduler or the master
# for long.
MAX_CLAIMS: Final = 100
# When the master denies launches, only this many of a framework's jobs keep retrying at full speed.
# The other jobs back off until a successful launch wakes them.
_FRONT_JOBS: Final = 3
_PER_JOB_S: Final = 3.0
_MAX_PAUSE_S: Final = 300.0
# Backoff delays grow while the master keeps denying a job's launches. They are multiplied by
# _STRETCH_PER_S times the seconds since the first denial, clamped between 1 and _MAX_STRETCH.
_STRETCH_PER_S: Final = 0.05
_MAX_STRETCH: Final = 8.0
# A job temporarily avoids an agent on which a launch was rejected. The base duration is this value
# times the number of agents with rejections, and at least AGAIN_S.
_PER_AGENT_S: Final = 0.25
_QUOTAS: Final = (Rejection.LIMIT, Rejection.GUARANTEE)
_OWN_FAULTS: Final = (Rejection.INVALID, Rejection.WITHDRAWN, Rejection.GANG)


class _Refusal(NamedTuple):
    time_s: float
    free: Resources
    message: str
    # For a gang, the number of members that the master would have accepted on this agent.
    accepted: int


@dataclass(slots=True)
class Pace:
    """A job's backoff after the master has rejected its launches.

    Attributes:
        window: The most launches that the next commit may contain.
        not_before_s: The earliest time of the next commit.
        limit: The master's latest reason for a rejection on all agents, such as a quota.
        refusals: The rejections that apply to a single agent, by agent ID.
    """

    window: int = MAX_CLAIMS
    not_before_s: float = -math.inf
    limit: str = ""
    refusals: dict[str, _Refusal] = field(default_factory=dict)
    # Whether a role's limit or guarantee caused a rejection in the latest commit.
    over_quota: bool = False
    # When to make a trial launch even though the master reports the job as blocked, or infinity.
    probe_s: float = math.inf
    _fruitless: int = 0
    _denied_s: float = math.inf

    @property
    def is_denied(self) -> bool:
        """Whether the master denied a launch in the latest commit, for example due to a quota.

        Conflicts with other launches and invalid tasks do not count as denials.
        """
        return self._denied_s < math.inf

    @property
    def is_held_up(self) -> bool:
        """Whether the master is rejecting all commits, for example while it recovers."""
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
        """Forget the rejections on agents where a launch has now succeeded.

        Rejections with the same message on other agents are forgotten too.
        """
        lifted = {self.refusals[each].message for each in agent_ids if each in self.refusals}
        self.refusals = {k: each for k, each in self.refusals.items() if each.message not in lifted}

    def refusal(self, agent: CellAgent, now_s: float, placed: int = 0) -> str:
        """Return why a recent launch was rejected on an agent, or "" if the job may try again.

        The job may try again once the rejection has expired or the agent has more free resources.
        """
        found = self.refusals.get(agent.id)
        if found is None or placed < found.accepted or not found.free.contains(agent.free):
            return ""
        lifetime_s = max(AGAIN_S, _PER_AGENT_S * len(self.refusals)) * self._stretch(now_s)
        return found.message if now_s < found.time_s + lifetime_s else ""

    def _stretch(self, now_s: float) -> float:
        return min(_MAX_STRETCH, max(1.0, _STRETCH_PER_S * (now_s - self._denied_s)))
