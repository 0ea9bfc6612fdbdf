"""Scheduling options parsed from a job's properties."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from frameworks.mapreduce import conf as props
from mesos_py.resources import Resources


@dataclass(frozen=True, slots=True)
class PhaseOptions:
    """Scheduling options for a job's maps or reduces.

    A task fails after `limit` failed attempts. Up to `tolerated` tasks may fail without failing the
    job.
    """

    needs: Resources
    mem_mb: int
    cpus: float
    limit: int
    tolerated: int
    speculative: bool


@dataclass(frozen=True, slots=True)
class SlotOptions:
    """How many of a job's tasks run at once. `requested` is 0 for no limit."""

    requested: int = 0
    policy: str = "none"
    utilization: float = 0.6
    factor: float = 4.0

    @property
    def opportunistic(self) -> bool:
        """Whether the job may exceed the requested number."""
        return self.policy != "none"


@dataclass(frozen=True, slots=True)
class JobOptions:
    """A job's scheduling options. Reduces start after `start_reduces_at` maps are done."""

    priority: str
    maps: PhaseOptions
    reduces: PhaseOptions
    start_reduces_at: int
    failures_per_agent: int
    wait_host_s: float
    wait_rack_s: float
    slots: SlotOptions = SlotOptions()


def parse_job_options(conf: Mapping[str, str], maps: int) -> JobOptions:
    """Parse the scheduling options of a job with `maps` map tasks. Raises InvalidValue."""
    conf = props.normalize(conf)
    props.check_slots(conf)
    percent = props.MAX_MAP_FAILURES_PERCENT.of(conf)
    slowstart = props.SLOWSTART.of(conf)
    return JobOptions(
        priority=props.PRIORITY.of(conf),
        maps=_phase(
            props.MAP_CPUS.of(conf),
            props.MAP_MEMORY_MB.of(conf),
            props.MAP_ATTEMPTS.of(conf),
            maps * percent // 100,
            props.MAP_SPECULATIVE.of(conf),
        ),
        reduces=_phase(
            props.REDUCE_CPUS.of(conf),
            props.REDUCE_MEMORY_MB.of(conf),
            props.REDUCE_ATTEMPTS.of(conf),
            0,
            props.REDUCE_SPECULATIVE.of(conf),
        ),
        start_reduces_at=-int(-slowstart * maps // 1),
        failures_per_agent=props.FAILURES_PER_AGENT.of(conf),
        wait_host_s=props.WAIT_HOST_S.of(conf),
        wait_rack_s=props.WAIT_RACK_S.of(conf),
        slots=SlotOptions(
            props.SLOTS.of(conf),
            props.OPPORTUNISTIC.of(conf),
            props.TARGET_UTILIZATION.of(conf),
            props.SIZE_FACTOR.of(conf),
        ),
    )


def _phase(cpus: float, mem_mb: int, limit: int, tolerated: int, speculative: bool) -> PhaseOptions:
    needs = Resources.of(cpus=cpus, mem=mem_mb)
    return PhaseOptions(needs, mem_mb, cpus, limit, tolerated, speculative)
