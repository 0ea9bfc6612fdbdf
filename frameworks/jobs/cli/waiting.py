"""The `--wait` option, which polls a job until a change has succeeded or failed."""

from __future__ import annotations

import math
import re
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

from frameworks.jobs.cli import display
from frameworks.jobs.cli.explaining import Explainer
from frameworks.jobs.protocol import Json, job_path
from mesos_py.base.exit_codes import Exit
from mesos_py.base.human_units import counted
from mesos_py.errors import NotFound, NotLeader, Unavailable

if TYPE_CHECKING:
    from frameworks.jobs.client.connection import Connection

# How long to tolerate an unreachable master. Jobs survive a failover.
MASTER_TIMEOUT_S: Final = 120.0
_FIRST_PAUSE_S: Final = 0.05
_MAX_PAUSE_S: Final = 0.5
# Do not report why instances are waiting until this time has passed. Most start sooner.
_QUIET_S: Final = 1.0
_FAILED_UPDATES: Final = ("rolled_back", "failed", "halted", "cancelled")


class Progress(NamedTuple):
    """The progress of a job change. The exit code `code` is None until the change has ended."""

    text: str
    code: Exit | None = None


# A function that derives the progress of a change from the job's status.
type Goal = Callable[[Json], Progress]


def goal_of(change: Json) -> Goal:
    """Return the `Goal` function that tracks a change that starts or updates a job."""
    if change["type"] == "batch":
        return partial(_run_ended, change["run"])
    return partial(_deployed, change["version"])


def current_goal(job: Json) -> Goal:
    """Return the `Goal` function that tracks a job's latest update or run."""
    version = job["update"]["version"] if job["update"] else job["version"]
    return goal_of({"type": job["type"], "run": latest_run(job), "version": version})


def latest_run(job: Json) -> int | None:
    """Return the number of the latest run that was neither missed nor skipped."""
    runs = (each["run"] for each in job["runs"] if each["state"] not in ("missed", "skipped"))
    return max(runs, default=None)


def stopped(job: Json) -> Progress:
    if job["state"] == "stopped":
        return Progress("stopped", Exit.OK)
    if job["state"] not in ("stopping", "deleting"):
        return Progress("started again by another request", Exit.NEGATIVE)
    return Progress(f"{counted(job['task_count'], 'task')} left")


def deleted(job: Json) -> Progress:
    if job["state"] != "deleting":
        return Progress("created again by another request", Exit.NEGATIVE)
    return stopped(job)


def _run_ended(number: int | None, job: Json) -> Progress:
    if number is None:
        return Progress(f"{job['state']}, with no run to wait for", Exit.OK)
    run = next((each for each in job["runs"] if each["run"] == number), None)
    if run is None:
        return Progress(f"the result of run {number} is no longer stored", Exit.NEGATIVE)
    if run["state"] == "running" and (failure := job["failed_dependency"]):
        return Progress(f"run {number} keeps waiting: {failure}", Exit.NEGATIVE)
    if run["state"] == "running":
        return Progress(f"run {number} {run['run_state']}: {display.run_progress(run)}")
    if run["state"] == "succeeded":
        return Progress(f"run {number} succeeded", Exit.OK)
    # A failed submission is still stopping for one more round of the scheduler.
    is_settling = (run["state"], run["run_state"]) == ("failed", "stopping")
    outcome = "failed" if is_settling else run["run_state"]
    text = f"run {number} {outcome}: {display.run_progress(run)}"
    return Progress(display.with_message(text, run), Exit.NEGATIVE)


def _deployed(version: int, job: Json) -> Progress:
    update, ready = job["update"], f"{job['ready']}/{job['instances']} ready"
    if job["state"] in ("stopping", "stopped", "deleting"):
        return Progress(f"the job is {job['state']}", Exit.NEGATIVE)
    if update["first_version"] > version:
        text = f"version {version} was superseded by version {update['version']}"
        return Progress(text, Exit.NEGATIVE)
    if update["state"] in _FAILED_UPDATES:
        return Progress(display.describe_update(job), Exit.NEGATIVE)
    if failure := job["failed_dependency"]:
        return Progress(f"version {version} keeps waiting: {failure}", Exit.NEGATIVE)
    if update["state"] != "complete":
        return Progress(f"{ready}; {display.describe_update(job)}")
    # An outdated instance on a disconnected agent does not count as ready.
    if (outdated := update["outdated"]) and job["ready"] + outdated >= job["instances"]:
        text = (
            f"version {job['version']} is running, except for "
            f"{counted(outdated, 'instance')} of an earlier version, "
            "which cannot be replaced while the agent is disconnected or deactivated"
        )
        return Progress(text, Exit.INCOMPLETE)
    if job["state"] == "running":
        return Progress(f"version {job['version']} is running, {ready}", Exit.OK)
    return Progress(ready)


def poll(client: Connection, name: str, *, limit: int = 0) -> Iterator[Json | None]:
    """Yield a job's status until the job is deleted. Yield None while no master answers.

    Raises Unavailable or NotLeader after MASTER_TIMEOUT_S without an answer.
    """
    pause_s, answered_s, prefix = _FIRST_PAUSE_S, time.monotonic(), None
    while True:
        try:
            job = client.request("GET", job_path(name), {"limit": str(limit)})
        except NotFound:
            return
        except Unavailable, NotLeader:
            if time.monotonic() - answered_s > MASTER_TIMEOUT_S:
                raise
            yield None
        else:
            # A different task prefix means that the job was deleted and created again.
            if (prefix := prefix or job["task_prefix"]) != job["task_prefix"]:
                return
            yield job
            answered_s = time.monotonic()
        time.sleep(pause_s)
        pause_s = min(1.25 * pause_s, _MAX_PAUSE_S)


def wait(
    client: Connection, name: str, goal: Goal, timeout_s: float | None
) -> tuple[Exit, Json | None]:
    """Print a job's progress on stderr until `goal` reports a result.

    Return the exit code and the job's last status.
    """
    until_s = time.monotonic() + (math.inf if timeout_s is None else timeout_s)
    reporter = _Reporter(name, Explainer(client))
    for job in poll(client, name):
        progress = (
            Progress("the master or its job scheduler is unavailable") if job is None else goal(job)
        )
        if progress.code is None and time.monotonic() >= until_s:
            text = f"--wait-timeout expired, and the job continues: {progress.text}"
            progress = Progress(text, Exit.TIMED_OUT)
        reporter.report(job, progress)
        if progress.code is not None:
            return progress.code, job
    display.say(f"{name}: deleted")
    return Exit.OK if goal in (deleted, stopped) else Exit.NEGATIVE, None


class _Reporter:
    """A printer of a job's progress, wait reasons and task failures.

    Unchanged messages are not printed again.
    """

    def __init__(self, name: str, explainer: Explainer) -> None:
        self._name, self._explainer = name, explainer
        self._began_s = time.monotonic()
        self._text = ""
        self._reasons: set[str] = set()
        self._ended: set[str] = set()
        self._failed_task = ""

    def report(self, job: Json | None, progress: Progress) -> None:
        if job is not None and progress.code != Exit.OK:
            self._report_failures(job)
            if progress.code or time.monotonic() - self._began_s >= _QUIET_S:
                self._report_waits(self._explainer.explained(job))
        if progress.text != self._text:
            self._text = progress.text
            self._say(progress.text)
        if progress.code and self._failed_task:
            self._say(f"see `mesos-py logs --stderr {self._failed_task}`")

    def _report_failures(self, job: Json) -> None:
        since_s = job["update"]["start_time"] if job["update"] else 0.0
        for task in sorted(job["ended"], key=lambda each: each["end_time"]):
            is_current = task["end_time"] >= since_s and (task["run"] or None) == latest_run(job)
            is_expected = task["state"] == "killed" or (task["state"] == "finished" and task["run"])
            if is_current and not is_expected and task["task_id"] not in self._ended:
                self._failed_task = task["task_id"]
                text = f"instance {task['index']} {display.state_of(task)}"
                self._say(display.with_message(text, task))
        self._ended = {task["task_id"] for task in job["ended"]}

    def _report_waits(self, job: Json) -> None:
        for each in job["waits"]:
            # Ignore numbers when comparing reasons, so that a countdown is printed only once. Keep
            # HTTP status codes, because a different status is worth reporting.
            if (
                kind := re.sub(r"(?<!returned )(?<!\d)[\d.]+", "", each["reason"])
            ) not in self._reasons:
                self._reasons.add(kind)
                self._say(f"waiting: {display.wait_reason(each)}")

    def _say(self, text: str) -> None:
        display.say(f"{self._name}: {text}")
