"""Choose the agents to avoid when retrying failed map or reduce tasks."""

from __future__ import annotations

from frameworks.mapreduce.core.state.jobs import Job, Phase
from frameworks.mapreduce.core.state.scheduler_state import State


def suitable_agents(state: State, phase: Phase) -> set[str] | None:
    """Return the agents that are large enough for a task, or None if their sizes are unknown."""
    if state.agent_sizes is None:
        return None
    if not state.agent_sizes:
        return set(state.cluster.usable(state.now_s))
    needs = phase.rules.needs + state.options.worker_needs
    return {agent_id for agent_id, size in state.agent_sizes.items() if size.contains(needs)}


class Retries:
    """A snapshot of the agents that each failed task of a map or reduce phase should avoid."""

    def __init__(self, state: State, job: Job, phase: Phase) -> None:
        self._phase, self._now_s = phase, state.now_s
        self._suitable = suitable_agents(state, phase)
        if self._suitable:
            self._suitable -= {*job.blame.current(state.now_s), *state.blame.current(state.now_s)}
        self._occupied = {attempt.agent_id for attempt in phase.live.values()}
        self._avoided: dict[int, frozenset[str]] = {}

    def avoided(self, task: int) -> frozenset[str]:
        """Return the agents on which a task must not be retried."""
        if task not in self._avoided:
            self._avoided[task] = self._phase.avoidance.avoided(
                task, self._now_s, self._suitable, self._occupied
            )
        return self._avoided[task]


def avoided_by_retries(state: State, job: Job, phase: Phase) -> frozenset[str]:
    """Return the agents that the phase's next retry should avoid.

    The set is empty unless all of the phase's waiting tasks are retries.
    """
    if not phase.waiting.only_retries():
        return frozenset()
    return Retries(state, job, phase).avoided(phase.waiting.retries()[0])
