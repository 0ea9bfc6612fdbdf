"""Collection of container usage from isolators and /proc, shared between concurrent requests."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Coroutine, Mapping
from typing import Any, Final

from agent.core import operator_views
from agent.core.operator_views import Container
from agent.core.state.agent_state import AgentState
from agent.core.state.records import fill_usage
from agent.core.state.usage_series import UsageSeries
from agent.usage import processes
from agent.usage.statistics import add_soft_limits, cpu_and_memory, statistics
from mesos_py.base.clock import Clock
from mesos_py.base.consumption import Consumption
from mesos_py.telemetry import logs

log = logs.get("agent.usage")

# Timeout after which a slow isolator's statistics are omitted.
ISOLATOR_TIMEOUT_S: Final = 1.0
# A container is checkpointed again when its peak memory has grown by this factor.
_CHECKPOINT_GROWTH: Final = 1.05


# Returns a container's usage (see agent.isolation.base.Usage), or {} if it is not measured.
type UsageOf = Callable[[str], Coroutine[Any, Any, Mapping[str, float]]]


class UsageCollector:
    """Measures container usage on demand. Must be used from the event loop."""

    def __init__(self, state: AgentState, usage_of: UsageOf, clock: Clock) -> None:
        self._state = state
        self._usage_of = usage_of
        self._clock = clock
        self._running: asyncio.Task[list[Container]] | None = None
        # Queries in progress, so that a slow isolator is not queried twice.
        self._pending: dict[str, asyncio.Task[Mapping[str, float]]] = {}
        self._sample: Callable[[Mapping[str, int]], Mapping[str, Mapping[str, float]]] = (
            processes.sample
        )

    async def collect(self) -> list[Container]:
        """Return all containers with their usage. Concurrent callers share one result."""
        if self._running is None:
            self._running = asyncio.create_task(self._collect())
            self._running.add_done_callback(self._done)
        return await asyncio.shield(self._running)

    async def sample(self) -> list[Container]:
        """Collect each container's resource usage, and append it to its `UsageSeries`."""
        found = await self.collect()
        now_s = self._clock.now().monotonic_s
        for each in found:
            executor = self._state.containers.get(each.container_id.value)
            cpu_s, mem_bytes = cpu_and_memory(each.resource_statistics)
            if executor is not None and (cpu_s or mem_bytes):
                executor.usage = executor.usage or UsageSeries()
                executor.usage.add(now_s, cpu_s, mem_bytes / 2**20, executor.gpu_use)
        return found

    async def close(self) -> None:
        pending: list[asyncio.Task[Any]] = list(self._pending.values())
        if self._running is not None:
            pending.append(self._running)
        for each in pending:
            each.cancel()
        if pending:
            await asyncio.wait(pending)

    def _done(self, _: asyncio.Task[list[Container]]) -> None:
        self._running = None

    async def _collect(self) -> list[Container]:
        found = operator_views.containers(self._state)
        ids = [each.container_id.value for each in found]
        usage = await self._query_isolators(ids)
        unmeasured = {
            each.container_id.value: each.container_status.executor_pid
            for each in found
            if each.container_status.executor_pid
            and not usage.get(each.container_id.value, {}).keys() >= processes.BASICS
        }
        sampled = await asyncio.to_thread(self._sample, unmeasured) if unmeasured else {}
        now = self._clock.now()
        for each in found:
            container_id = each.container_id.value
            own = usage.get(container_id, {})
            if own or container_id in sampled:
                merged = {**sampled.get(container_id, {}), **own}
                used = statistics(merged, now.wall_s)
                add_soft_limits(used, each.resources)
                each.resource_statistics.CopyFrom(used)
                self._update_total(each)
        return found

    def _update_total(self, container: Container) -> None:
        if (executor := self._state.containers.get(container.container_id.value)) is None:
            return
        now = container.resource_statistics
        sample = Consumption(now.mem_rss_bytes, now.cpus_user_time_secs, now.cpus_system_time_secs)
        executor.used = executor.used.at_least(sample)
        fill_usage(container.total_usage, executor)
        if (gpus := executor.gpu_use) is not None and gpus.utilization is not None:
            now.gpu_utilization, now.gpu_idle_secs = math.ceil(gpus.utilization), gpus.idle_s
        if gpus is not None and gpus.memory_bytes is not None:
            now.gpu_memory_bytes = gpus.memory_bytes
        if executor.used.peak_bytes > executor.saved_peak_bytes * _CHECKPOINT_GROWTH:
            executor.saved_peak_bytes = executor.used.peak_bytes
            self._state.journal.container(executor)

    async def _query_isolators(self, ids: list[str]) -> dict[str, Mapping[str, float]]:
        for container_id in ids:
            if container_id not in self._pending:
                query = asyncio.create_task(self._usage_of(container_id))
                self._pending[container_id] = query
        if not self._pending:
            return {}
        await asyncio.wait(self._pending.values(), timeout=ISOLATOR_TIMEOUT_S)
        usage: dict[str, Mapping[str, float]] = {}
        for container_id, query in list(self._pending.items()):
            if not query.done():
                log.warning("timed out reading usage from isolators", container=container_id)
                continue
            del self._pending[container_id]
            if query.cancelled():
                continue
            error = query.exception()
            if error is not None:
                log.warning("failed to read container usage", container=container_id, error=error)
            else:
                usage[container_id] = query.result()
        return usage
