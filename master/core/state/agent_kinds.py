"""Track whether every agent of the cluster has GPUs."""

from __future__ import annotations


class AgentKinds:
    """The registered agents with and without GPUs."""

    def __init__(self) -> None:
        self.all_have_gpus = False
        self._agent_ids: dict[bool, set[str]] = {False: set(), True: set()}

    def put(self, agent_id: str, has_gpus: bool | None) -> bool:
        """Record an agent, or remove it if `has_gpus` is None.

        Returns whether `all_have_gpus` has changed.
        """
        for agent_ids in self._agent_ids.values():
            agent_ids.discard(agent_id)
        if has_gpus is not None:
            self._agent_ids[has_gpus].add(agent_id)
        before = self.all_have_gpus
        self.all_have_gpus = bool(self._agent_ids[True]) and not self._agent_ids[False]
        return self.all_have_gpus != before
