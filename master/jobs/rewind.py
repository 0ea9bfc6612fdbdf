"""Tell the job scheduler when the registry seems outdated, or has been restored or accepted."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Task
from master.core.validation.permissions import JOB_FRAMEWORK
from mesos_py.errors import Conflict, Unavailable
from mesos_py.model.job_requests import PREFIX
from mesos_py.v1.jobs_pb2 import Input, Request

_AWAITING: Final = "the registry was restored or accepted; jobs wait until the agents have reported"
# The allowance for clock skew, because launch times come from the clocks of earlier leaders.
_CLOCK_ERROR_S: Final = 86400.0


def hold_reason(c: Cluster) -> str:
    """Return why jobs must neither launch nor kill tasks, or an empty string."""
    return c.identity.warning or (_AWAITING if c.identity.record.awaits_agents else "")


def check_request(c: Cluster, request: Request) -> None:
    """Raise MesosPyError for a request that is unsafe while the stored jobs may be outdated."""
    if request.method != "GET":
        if c.identity.is_suspect:
            raise Conflict(c.identity.warning)
    elif (reason := hold_reason(c)) and not request.path.startswith(f"{PREFIX}/jobs"):
        # Fail instead of returning outdated endpoints. A load balancer keeps its current backends
        # after an error, but would replace them with an outdated list.
        raise Unavailable(reason)


def reported_tasks(c: Cluster) -> Iterator[Task]:
    """Yield newly reported tasks of jobs that a restored or accepted registry may not know of."""
    until_s = c.identity.record.rewind.restore_time.nanoseconds / 1e9 + _CLOCK_ERROR_S
    for agent_id in sorted(each for each in c.identity.reported if each in c.agents):
        for framework_id, task_id in sorted(c.agents[agent_id].tasks):
            task = c.frameworks[framework_id].tasks[task_id]
            if JOB_FRAMEWORK.fullmatch(framework_id) and (task.launched_wall_s or 0) < until_s:
                yield task


def fill(c: Cluster, message: Input) -> None:
    """Add the registry's recovery state and newly reported tasks to the job scheduler's input."""
    state = c.identity
    message.hold = hold_reason(c)
    if state.is_suspect or not state.record.rewind.id:
        return
    message.rewind.CopyFrom(state.record.rewind)
    if message.HasField("start"):
        state.reported.update(c.agents)
    for task in reported_tasks(c):
        entry = message.reported.add(task=task.extras, host=c.agents[task.agent_id].info.hostname)
        entry.framework.CopyFrom(c.frameworks[task.framework_id].info)
        item = entry.task
        item.task_id.value, item.agent_id.value = task.task_id, task.agent_id
        item.state, item.launched_time = task.state, task.launched_wall_s or 0.0
        item.resources.extend(task.resources.to_proto())
        if task.statuses:
            item.statuses.append(task.statuses[-1])
            task.statuses.add_venv_versions(item.statuses[-1])
    state.reported.clear()
