"""Container start times through a real master and agent."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from bench.launch import AGENT, Launch, Run
from bench.launch import measure as launch_all
from bench.processes import processes
from mesos_py.v1.types_pb2 import ContainerInfo

# Milliseconds of each launch, by stage and run.
type StageTimes = dict[str, list[list[float]]]
STAGES: Final[dict[str, Callable[[Launch], float]]] = {
    "agent to process": lambda one: one.running_at_agent - one.starting_at_agent,
    "accept to RUNNING": lambda one: one.running,
}


def measure_launches(
    root: str,
    isolation: str,
    runs: int,
    launches: int,
    container: ContainerInfo | None = None,
    more_flags: Sequence[str] = (),
) -> StageTimes:
    """Start a cluster with the given isolation and time each stage of repeated launches."""
    with processes() as running:
        _, master = running.daemon("master")
        flags = ["--master", master, "--resources", AGENT, "--isolation", isolation]
        flags += ["--tasks-on-exit=end", "--cgroups-root", root, *more_flags]
        running.daemon("agent", *flags)
        output: list[Run] = asyncio.run(launch_all(master, runs, launches, container))
    return {
        part: [[value(one) for one in run.launches] for run in output]
        for part, value in STAGES.items()
    }
