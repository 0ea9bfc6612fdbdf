"""Periodically adjust the CPU weights and process limits of the agent's containers."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from typing import Final

from agent.containers.events import ContainerEvents
from agent.core.state.agent_state import AgentState
from agent.core.tasks import loans
from agent.governor.cpu import CpuWeights
from agent.governor.members import Member, member_of
from agent.governor.pids import ProcessShares, lift
from agent.isolation.base import Limitation
from agent.isolation.cgroups.files import MOUNTINFO, SELF_CGROUP
from mesos_py.host.cgroup_mounts import choose_mounts, mounts_of, own_groups
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.governor")

INTERVAL_S: Final = 0.25


class Governor:
    """Adjusts containers' CPU weights and process limits in a background thread.

    The thread works on snapshots of the containers that are taken on the event loop.
    """

    def __init__(
        self,
        state: AgentState,
        events: ContainerEvents,
        weights: CpuWeights,
        pids_limit: int,
    ) -> None:
        self._state = state
        self._events = events
        self._weights = weights
        self._pids_limit = pids_limit
        self._processes = ProcessShares()
        own = own_groups(SELF_CGROUP.read_text())
        self._mounts = choose_mounts(mounts_of(MOUNTINFO.read_text()), own)
        # Keyed by (container ID, *task IDs), so that an entry is rebuilt when the executor's tasks
        # change.
        self._members: dict[tuple[str, ...], Member] = {}

    def count(self, metrics: Metrics) -> None:
        """Register the metrics about CPU weights and process limits."""
        metrics.watch(
            "containers_with_cpu_precedence",
            "Services that now have precedence on the CPU",
            lambda: len(self._weights),
        )
        metrics.watch(
            "containers_short_of_pids",
            "Containers with a lowered process limit, because their user holds too many",
            lambda: len(self._processes),
        )

    async def run(self) -> None:
        """Adjust the cgroups until cancelled, and then restore their normal settings."""
        loop = asyncio.get_running_loop()
        # Start a dedicated thread now, because no thread can start once the process IDs have run
        # out.
        with ThreadPoolExecutor(1, "governor") as thread:
            try:
                await loop.run_in_executor(thread, self._recover, self._snapshot())
                while True:
                    reports = await loop.run_in_executor(thread, self._adjust, self._snapshot())
                    for container_id, limitation in reports.items():
                        log.warning(
                            "process limit", container=container_id, message=limitation.message
                        )
                        self._events.container_limited(container_id, limitation)
                        self._events.flush_container_events()
                    await asyncio.sleep(INTERVAL_S)
            finally:
                thread.submit(self._adjust, [])

    def _snapshot(self) -> list[Member]:
        known, self._members = self._members, {}
        for executor in self._state.containers.values():
            if executor.pid is not None:
                key = (executor.container_id, *executor.tasks)
                self._members[key] = known.get(key) or member_of(
                    executor, self._state.agent_id, self._pids_limit, self._mounts
                )
        ceded = loans.ceded(self._state)
        return [
            replace(each, ceded=ceded[each.container_id]) if each.container_id in ceded else each
            for each in self._members.values()
        ]

    def _recover(self, members: list[Member]) -> None:
        """Undo the process limits and CPU settings that a crashed agent may have left."""
        for each in members:
            lift(each)
        self._weights.recover(members)

    def _adjust(self, members: list[Member]) -> dict[str, Limitation]:
        self._weights.adjust(members, time.monotonic())
        try:
            return self._processes.adjust(members)
        except OSError as error:
            log.warning("cannot count the host's processes", error=error)
            return {}
