"""The client's calls that read the files and the usage of tasks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from frameworks.jobs.client.submission_types import Usage
from frameworks.jobs.client.submissions import SubmissionCalls
from frameworks.jobs.protocol import Json, job_path
from mesos_py.errors import Conflict, NotFound


def _combined(totals: Sequence[Json]) -> Usage:
    from mesos_py.base.consumption import utilization

    busy_s = sum(each.get("gpu_busy_seconds", 0) for each in totals)
    return Usage(
        max(each.get("peak_memory_bytes", 0) for each in totals) or None,
        sum(each.get("user_seconds", 0) + each.get("system_seconds", 0) for each in totals),
        sum(each.get("system_seconds", 0) for each in totals),
        utilization(busy_s, sum(each.get("gpu_measured_seconds", 0) for each in totals)),
        max(each.get("peak_gpu_memory_bytes", 0) for each in totals) or None,
    )


class OutputCalls(SubmissionCalls):
    """The part of `JobClient` that reads output and usage."""

    def usage(self, number: int) -> dict[int, Usage]:
        """Measure the running indices of a submission, and return their usage by index.

        An index is left out if an agent of its tasks does not answer.
        """
        from frameworks.jobs.cli import log_tasks

        submission = self.submission(number, records=False)
        if submission.end_time is not None:
            return {}
        members: dict[int, list[Json]] = {}
        for task in log_tasks.status_of(self, submission)["tasks"]:
            if task["run"] == log_tasks.SUBMITTED_RUN:
                members.setdefault(task["index"] // submission.members, []).append(task)
        return self._measure(members)

    def _measure(self, groups: Mapping[int, Sequence[Json]]) -> dict[int, Usage]:
        """Return the usage of each group of a job's tasks whose agents all answer."""
        tasks = [task for each in groups.values() for task in each]
        agents = {task["agent_id"] for task in tasks}
        only = agents.pop() if len(agents) == 1 else None
        where = {} if only is None else {"agent_id": {"value": only}}
        measured = {
            container["executor_id"]["value"]: container["total_usage"]
            for framework_id in {task["framework_id"] for task in tasks}
            for wanted in [where | {"framework_id": {"value": framework_id}}]
            for agent in self._query("GET_USAGE", "agents", get_usage=wanted)
            for container in agent.get("containers", ())
            if {"executor_id", "total_usage"} <= container.keys()
        }
        return {
            key: _combined([measured[each["task_id"]] for each in group])
            for key, group in groups.items()
            if all(each["task_id"] in measured for each in group)
        }

    def output(self, job: int | str, index: int | None = None, *, file: str = "stdout") -> str:
        """Return what `read_output` yields, decoded as UTF-8 with invalid bytes replaced."""
        return b"".join(self.read_output(job, index, file=file)).decode(errors="replace")

    def read_output(
        self,
        job: int | str,
        index: int | None = None,
        *,
        file: str = "stdout",
        follow: bool = False,
        allow_gaps: bool = False,
    ) -> Iterator[bytes]:
        """Yield the output of an index's current or last task.

        Args:
            job: The number of a submission or of one of its indices, or the name of a job.
            index: The index or gang member. Defaults to the index with that number, or to 0.
            file: "stdout", "stderr" or another path in the sandbox.
            follow: Continue until the task ends.
            allow_gaps: Skip what log rotation has discarded, instead of raising Conflict.

        Raises:
            NotFound: The index has not started, or its sandbox has been removed.
        """
        from frameworks.jobs.cli import log_tasks, waiting
        from mesos_py.model.task_output import describe_gap

        if isinstance(job, str):
            status = self.request("GET", job_path(job), {"limit": str(log_tasks.MAX_TASKS)})
            run, index = waiting.latest_run(status) or 0, index or 0
        else:
            submission = self.submission(job, records=False)
            status, run = log_tasks.status_of(self, submission), log_tasks.SUBMITTED_RUN
            index = job - submission.number if index is None else index
        prefix = f"{status['task_prefix']}{run}."
        tasks = self._repeat(
            lambda: log_tasks.TaskFinder(self._operator, prefix, index).find(status)
        )
        if not (started := [each for each in tasks if each.state != "starting"]):
            raise NotFound("job", str(job), f"no task of index {index} is known to have started")
        task, offset = started[-1], 0
        for part in self._operator.read_log(task.framework_id, task.task_id, file, follow=follow):
            if part.offset != offset and not allow_gaps:
                gap = describe_gap(offset, part.offset)
                raise Conflict(f"{task.task_id}: {gap}; use read_output with allow_gaps=True")
            offset = part.offset + len(part.data)
            yield part.data
