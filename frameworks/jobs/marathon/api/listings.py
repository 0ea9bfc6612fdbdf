"""The routes that read tasks, versions and the launch queue."""

from __future__ import annotations

import math

from frameworks.jobs.core.api import waits
from frameworks.jobs.core.control.compat_env import timestamp
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.marathon.api import definitions, tasks
from frameworks.jobs.marathon.api.calls import Call, Json, unknown
from mesos_py.errors import shown
from mesos_py.model.job_requests import json_response
from mesos_py.v1.jobs_pb2 import Response


def list_tasks(call: Call, name: str = "*") -> Response:
    """List the tasks of an app or of a group, as JSON or text."""
    jobs = call.select(name)
    if "text/plain" in call.accept and "application/json" not in call.accept:
        text = "".join(line for job in jobs for line in tasks.as_text(job))
        return Response(status=200, body=text.encode(), headers={"Content-Type": "text/plain"})
    given = {each.lower() for each in call.values("status") | call.values("status[]")}
    known = given & {"running", "staging"}
    call.warnings += [f"status: {shown(each)}: is ignored" for each in sorted(given - known)]
    states = {f"TASK_{each.upper()}" for each in known}
    found = (task for job in jobs for task in tasks.describe(job, job.attempts.values()))
    return json_response({"tasks": [t for t in found if not states or t["state"] in states]})


def show_task(call: Call, name: str, task_id: str) -> Response:
    """Show one task."""
    if task_id not in (job := call.find(name)).attempts:
        raise unknown("Task", task_id)
    return json_response({"task": next(tasks.describe(job, [job.attempts[task_id]]))})


def list_versions(call: Call, name: str) -> Response:
    """List an app's stored versions."""
    return json_response({"versions": list(definitions.readable_versions(call, call.find(name)))})


def show_version(call: Call, name: str, version: str) -> Response:
    """Show an app's definition at a given version."""
    job = call.find(name)
    return json_response(definitions.describe(job, definitions.find_version(call, job, version)))


def list_queue(call: Call) -> Response:
    """List the apps that have instances waiting to launch."""
    waiting = (job for job in call.apps() if waits.count(call.state, job))
    return json_response({"queue": [_queued(call, job) for job in waiting]})


def _queued(call: Call, job: Job) -> Json:
    s = call.state
    delays = [] if job.wants else [each.due_s - s.now_s for each in job.retries.values()]
    left_s = math.ceil(min((each for each in delays if each > 0), default=0))
    ended_s = job.ended[-1]["end_time"] if job.ended else 0.0
    return {
        "app": definitions.describe(job, job.current, whole=call.may_read(job)),
        "count": waits.count(s, job),
        "delay": {"timeLeftSeconds": left_s, "overdue": not left_s},
        "since": timestamp(max(job.current.time_s, ended_s)),
        # The offer statistics are empty, because jobs are placed without offers.
        "processedOffersSummary": {
            "processedOffersCount": 0,
            "unusedOffersCount": 0,
            "rejectSummaryLastOffers": [],
            "rejectSummaryLaunchAttempt": [],
        },
        **({"lastUnusedOffers": []} if "lastUnusedOffers" in call.values("embed") else {}),
    }
