"""Name the steps that an operator must take before a job can use its fixed ports."""

from __future__ import annotations

from collections.abc import Iterator

from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from mesos_py.resources import ranges
from mesos_py.resources.dynamic_ports import DEFAULT_PORTS, FIRST_UNPRIVILEGED
from mesos_py.resources.usable import usable


def warnings(s: State, job: Job, version: Version) -> Iterator[str]:
    """Yield warnings about the fixed ports on which the job has not run yet."""
    task = version.spec.task
    if not (new := task.fixed_ports - (job.stable.spec.task.fixed_ports if job.stable else set())):
        return
    offered: ranges.Ranges = DEFAULT_PORTS
    problem = "agents do not offer this port by default"
    framework = s.find_framework(version)
    if framework and (room := framework.room):
        totals = (usable(room.total(a)) for a in room.view if not room.exclusion(task, a))
        if spans := [span for each in totals for span in each.ranges.get("ports", ())]:
            offered, problem = ranges.normalised(spans), "no matching agent offers this port"
    if missing := ranges.difference(ranges.normalised((port, port) for port in new), offered):
        listed = ",".join(f"{low}-{high}" for low, high in ranges.union(offered, missing))
        yield (
            f"ports.host: {missing[0][0]}: {problem}; an operator can add it to an agent's "
            f"--resources, keeping any other values, as in "
            f"`mesos-py setup hosts HOST --set 'agent.resources=ports:[{listed}]'`"
        )
    if (lowest := min(new)) < FIRST_UNPRIVILEGED and not task.bridged and version.user != "root":
        yield (
            f"ports.host: {lowest}: user {version.user!r} can listen on this port only after an "
            f"operator runs `sysctl net.ipv4.ip_unprivileged_port_start={lowest}` on the agent; "
            f"with Docker or network isolation, forward it instead with container = {lowest + 8000}"
        )
