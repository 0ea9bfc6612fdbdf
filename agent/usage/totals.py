"""Measure the total CPU and memory that an agent's containers use, for the master's console."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable

from agent.core.operator_views import Container
from agent.usage.collector import UsageCollector
from agent.usage.statistics import cpu_and_memory
from mesos_py.telemetry import logs
from mesos_py.v1.agent_pb2 import Call

log = logs.get("agent.usage")


class Totals:
    """Turns samples of the containers into totals. A container that ends between two is missed."""

    def __init__(self) -> None:
        self._cpu_s: dict[str, float] = {}
        self._sampled_s: float | None = None

    def add(self, containers: Iterable[Container], now_s: float) -> Call.Usage | None:
        """Record a sample, and return the usage since the previous one, if there was one."""
        cpu_s, mem_bytes = {}, 0
        for each in containers:
            container_id = each.container_id.value
            measured_s, used_bytes = cpu_and_memory(each.resource_statistics)
            cpu_s[container_id] = measured_s or self._cpu_s.get(container_id, 0.0)
            mem_bytes += used_bytes
        growth_s = sum(max(0.0, each - self._cpu_s.get(key, 0.0)) for key, each in cpu_s.items())
        before_s, self._sampled_s, self._cpu_s = self._sampled_s, now_s, cpu_s
        if before_s is None or now_s <= before_s:
            return None
        return Call.Usage(cpus=growth_s / (now_s - before_s), mem=mem_bytes / 2**20)


async def report_totals(
    collector: UsageCollector, interval_s: float, report: Callable[[Call.Usage | None], None]
) -> None:
    """Report the totals after every interval, until cancelled."""
    totals, loop = Totals(), asyncio.get_running_loop()
    try:
        while True:
            try:
                report(totals.add(await collector.sample(), loop.time()))
            except Exception:
                log.exception("measuring the total usage failed")
                report(None)
            await asyncio.sleep(interval_s)
    finally:
        await collector.close()
