"""Release of revoked executors at task boundaries, so that no work is lost."""

from __future__ import annotations

from typing import Final

from frameworks.rdd.core.state import Executor, State

_REASON: Final = "its resources were asked back"


def hand_back(state: State) -> None:
    """Drop the leaving executors that are idle. Call this before placing tasks.

    The master accepts any resources on the same agent, so an idle executor without cached data
    leaves in place of a busy one.
    """
    if not state.leaving:
        return
    # Large results stay on their executor until the driver has fetched them.
    serving = {result.executor_id for result in state.fetching.values()}

    def is_idle(executor: Executor) -> bool:
        return not executor.running and executor.id not in serving

    spare: dict[str, list[Executor]] = {}
    for executor in state.free.values():
        if executor.agent_id and is_idle(executor) and not state.cached.any_on(executor.id):
            spare.setdefault(executor.agent_id, []).append(executor)
    for executor in list(state.leaving.values()):
        if is_idle(executor):
            state.drop(executor, _REASON)
        elif others := spare.get(executor.agent_id):
            state.drop(others.pop(), _REASON)
            state.set_leaving(executor, False)
