"""Memory use of the agent and its warden per running task."""

from __future__ import annotations

import asyncio

import psutil

from bench.isolation.tasks import TaskRunner
from bench.processes import processes
from bench.report import Row, step
from bench.stats import Spread


@step
def measure(root: str, tasks: int) -> dict[str, float]:
    """Return the proportional set size per task in bytes, by isolation mode."""
    results = {}
    for isolation in ("posix", "cgroups"):
        with processes() as running:
            _, master = running.daemon("master")
            flags = ["--master", master, "--resources", f"cpus:{tasks};mem:{tasks * 32}"]
            flags += ["--isolation", isolation, "--tasks-on-exit=end", "--cgroups-root", root]
            agent, _ = running.daemon("agent", *flags)
            results[isolation] = asyncio.run(_per_task(agent.pid, master, tasks))
    return results


async def _per_task(agent: int, master: str, tasks: int) -> float:
    async with TaskRunner(master) as started:
        await started.start("cpus:0.1;mem:1", ("first", ["sleep", "1000"]))
        # List the children now; later the list could include tasks that are starting.
        watched = [psutil.Process(agent), *psutil.Process(agent).children()]
        before = sum(each.memory_full_info().pss for each in watched)
        names = [f"t{number}" for number in range(tasks)]
        await started.start("cpus:0.1;mem:1", *((name, ["sleep", "1000"]) for name in names))
        after = sum(each.memory_full_info().pss for each in watched)
        await started.kill("first", *names)
    return (after - before) / tasks


def rows(results: dict[str, float]) -> list[Row]:
    return [
        Row(f"memory per task, {isolation}", Spread.of([value / 1024]), "KB")
        for isolation, value in results.items()
    ]
