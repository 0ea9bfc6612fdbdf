"""The search for the current and ended tasks whose output `logs` shows."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final, NamedTuple

from frameworks.jobs.protocol import Json, job_path
from mesos_py.cli import history
from mesos_py.errors import NotFound
from mesos_py.model.sidecars import IN_SETUP
from mesos_py.model.task_states import TASK_RUNNING, is_terminal
from mesos_py.model.work_names import JOB_FRAMEWORK_ID
from mesos_py.v1.history_pb2 import TaskQuery

if TYPE_CHECKING:
    from frameworks.jobs.client.submission_types import Submission
    from frameworks.jobs.client.submissions import SubmissionCalls
    from mesos_py.operator import OperatorClient

MAX_TASKS: Final = 200_000
# The run number of a submission, which is always the first run of its job.
SUBMITTED_RUN: Final = 1
# Successive history searches overlap by this much, to catch task exits that are reported late.
_OVERLAP_S: Final = 60.0
# For more tasks than this, listing their framework is cheaper than looking up each task.
_MAX_LOOKUPS: Final = 50


class LogTask(NamedTuple):
    """A task of a job. Tasks sort by instance, then by age."""

    instance: int
    start_s: float
    task_id: str
    framework_id: str
    agent_id: str
    # The state that the jobs API reports for a live task, or "ended". A "starting" task has no
    # process yet.
    state: str


class TaskFinder:
    """A reader of one run's tasks from the job's status and the task history.

    `gaps` says why the last search may have missed ended tasks.
    """

    def __init__(self, client: OperatorClient, run_prefix: str, index: int | None) -> None:
        self._client = client
        self._task_id = re.compile(rf"{re.escape(run_prefix)}([0-9]+)\.[^.]+")
        self._prefix = run_prefix if index is None else f"{run_prefix}{index}."
        self._since_s = 0.0
        self._ended: list[Json] = []
        self.gaps: list[str] = []

    def find(self, job: Json) -> list[LogTask]:
        """Return the job's tasks. Ended tasks that an earlier call returned may be omitted."""
        found = {}
        for key in ("tasks", "ended"):
            for row in job[key]:
                if row["task_id"].startswith(self._prefix):
                    ids = row["task_id"], row["framework_id"], row["agent_id"]
                    state = "ended" if key == "ended" else row["state"]
                    if state == "starting" and row.get("message", "").startswith(IN_SETUP):
                        state = "running"
                    found[ids[0]] = LogTask(row["index"], row["start_time"] or 0.0, *ids, state)
        if job["type"] != "batch":
            for task_id in self._running([e for e in found.values() if e.state == "starting"]):
                found[task_id] = found[task_id]._replace(state="running")
        # The job's status lists only the last few ended tasks. If that list overlaps the list from
        # the previous call, no task was missed. Otherwise, search the task history.
        has_news = job["ended"] and not any(each in self._ended for each in job["ended"])
        if has_news or job.get("state") == "deleted":
            found |= {each.task_id: each for each in self._search(job)}
        self._ended = job["ended"]
        return sorted(found.values())

    def _running(self, starting: list[LogTask]) -> set[str]:
        """Return the IDs of the "starting" tasks that are running but await a health check."""
        few = len(starting) <= _MAX_LOOKUPS
        queries = {(each.framework_id, each.task_id if few else None) for each in starting}
        tasks = (task for query in queries for task in self._client.tasks(*query))
        running = {task.task_id.value for task in tasks if task.state == TASK_RUNNING}
        return running & {each.task_id for each in starting}

    def _search(self, job: Json) -> Iterable[LogTask]:
        query = TaskQuery(search=self._prefix, since=self._since_s)
        stored = history.read(self._client, query, MAX_TASKS)
        self.gaps = list(stored.coverage.gaps)
        if stored.next_page:
            self.gaps.append(f"only the last {MAX_TASKS} tasks were searched")
        tasks = [each.task for each in stored.records]
        # Also ask for the master's task list, because the task history may be disabled or lack the
        # latest tasks.
        tasks += (task for each in job["framework_ids"] for task in self._client.tasks(each))
        for task in tasks:
            ids = task.task_id.value, task.framework_id.value, task.agent_id.value
            # Unrelated tasks can have the same prefix, so also check the format of both IDs.
            match = self._task_id.fullmatch(ids[0]) if JOB_FRAMEWORK_ID.fullmatch(ids[1]) else None
            if match and ids[0].startswith(self._prefix) and is_terminal(task.state):
                self._since_s = max(self._since_s, task.ended_time - _OVERLAP_S)
                yield LogTask(int(match[1]), task.launched_time, *ids, "ended")


def status_of(client: SubmissionCalls, submission: Submission) -> Json:
    """Return the status of a submission's job.

    If the job was deleted, return a partial status that is enough to find the job's output.
    """
    with contextlib.suppress(NotFound):
        job = client.request("GET", job_path(submission.job), {"limit": str(MAX_TASKS)})
        # Another job may have taken the name.
        if job["submission"] == submission.number:
            return dict(job)
    records = client.submission(submission.number).records
    if not (task_ids := [each.task_id for each in records if each.task_id]):
        raise NotFound("submission", str(submission.number), "has started no task")
    run = {
        "run": SUBMITTED_RUN,
        "state": submission.state,
        "message": submission.message,
        "instances": submission.count * submission.members,
        **{state: sum(e.state == state for e in records) for state in ("succeeded", "failed")},
    }
    return {
        "name": submission.job,
        "type": "batch",
        "state": "deleted",
        "blocked": False,
        "failed_dependency": None,
        "task_prefix": task_ids[0].rsplit(".", 3)[0] + ".",
        "runs": [run],
        **{key: [] for key in ("tasks", "ended", "waits", "framework_ids")},
    }


def current(tasks: list[LogTask], instances: int | None) -> list[LogTask]:
    """Select the tasks whose output is shown by default.

    These are the live tasks, plus the last ended task of each instance that has no live task with
    output. Ended tasks of instances that a scale-down to `instances` removed are omitted.
    """
    live = [each for each in tasks if each.state != "ended"]
    last = {each.instance: each for each in tasks if each.state == "ended"}
    for each in live:
        if each.state != "starting":
            last.pop(each.instance, None)
    return sorted(live + [each for i, each in last.items() if not instances or i < instances])
