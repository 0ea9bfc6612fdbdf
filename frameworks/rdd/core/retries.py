"""Choose the agents to avoid when retrying a stage's failed tasks."""

from __future__ import annotations

from typing import Final

from frameworks.rdd.core.state import Stage, State
from mesos_py.scheduler.avoidance import NO_AGENTS

# After failures on this many agents, assume a bug in the program and request no new executor.
_CONCLUSIVE_AGENTS: Final = 3


def review_retries(state: State, now_s: float) -> frozenset[str]:
    """Update each stage's `avoided_agents`.

    If a retry needs a new executor, returns the agents that the new executor must avoid. Otherwise
    returns an empty set.
    """
    elsewhere = NO_AGENTS
    for stage in state.queued_stages.values():
        if stage.avoided_agents:
            elsewhere = _review(state, stage, now_s) or elsewhere
    return elsewhere


def _review(state: State, stage: Stage, now_s: float) -> frozenset[str]:
    executors = [
        each
        for each in state.executors.values()
        if not (each.leaving or each.dropped or state.blame.excluded(each.id, now_s))
    ]
    agents = {each.agent_id for each in executors}
    occupied = {each.agent_id for each in executors if each.running}
    suspects, elsewhere = stage.avoidance.suspects, NO_AGENTS
    # Consider a new executor if all executors are on agents where tasks have failed. The exception
    # is an executor with cached data. Such an executor has run tasks successfully, and replacing it
    # would lose the data.
    stranded = (
        agents <= suspects
        and len(suspects) < _CONCLUSIVE_AGENTS
        and not any(state.cached.any_on(each.id) for each in executors)
    )
    for index in list(stage.avoided_agents):
        if index not in stage.pending:
            if index not in stage.unfinished:
                del stage.avoided_agents[index]
            continue
        avoided = NO_AGENTS
        if stranded and stage.parts[index].failures == state.rules.max_failures - 1:
            avoided = stage.avoidance.avoided(index, now_s, state.suitable, occupied)
        if avoided and agents <= avoided:
            # Request an executor for one retry at a time. Combining the avoided agents of all
            # retries might rule out every agent.
            elsewhere = elsewhere or avoided
        else:
            avoided = stage.avoidance.avoided(index, now_s, agents, occupied)
        stage.avoided_agents[index] = avoided
    return elsewhere
