"""Stop revoked executors once their running tasks have finished, so that no work is lost."""

from __future__ import annotations

from typing import Final

from frameworks.rdd.core.state import Executor, State

_REASON: Final = "its resources were asked back"


def hand_back(state: State) -> None:
    """Stop the revoked executors that are idle. Call this before placing tasks.

    Any resources on the same agent satisfy a revocation. If a revoked executor is busy, an idle
    executor without cached data is stopped in its place.
    """
    if not state.leaving:
        return
    # An executor is not idle while the driver is still fetching a large result from it.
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
