"""The routes that kill tasks.

A task is removed from service discovery, and is killed after its job's `drain` time.
"""

from __future__ import annotations

from typing import Final

from frameworks.jobs.core.control import attempts, scaling
from frameworks.jobs.core.state.records import Attempt, Job
from frameworks.jobs.marathon.api import tasks
from frameworks.jobs.marathon.api.batch import Batch
from frameworks.jobs.marathon.api.calls import Call, invalid, unknown
from mesos_py.config import fields
from mesos_py.errors import InvalidValue, shown
from mesos_py.model.job_requests import json_response
from mesos_py.v1.jobs_pb2 import Response

MAX_IDS: Final = 10_000
type _Victims = dict[Job, list[Attempt]]


def kill_all(call: Call, name: str) -> Response:
    """Kill all of an app's tasks, or only its tasks on the host in the `host` parameter."""
    job, host = call.find_to_change(name), call.query.get("host") or "*"
    return _kill(call, {job: [each for each in job.attempts.values() if host in ("*", each.host)]})


def kill_one(call: Call, name: str, task_id: str) -> Response:
    """Kill one task."""
    # The go-marathon client derives the app ID by cutting the task ID at its last dot. That gives
    # the wrong app ID for mesos-py's task IDs, so look up the app by the task.
    if name.replace("/", "_") == task_id.rpartition(".")[0]:
        name = next((job.name for job in call.apps() if task_id in job.attempts), name)
    if task_id not in (job := call.find_to_change(name)).attempts:
        raise unknown("Task", task_id)
    return _kill(call, {job: [job.attempts[task_id]]}, single=True)


def kill_given(call: Call) -> Response:
    """Kill the tasks whose IDs are in the request body. Ended tasks are skipped."""
    body = fields.table("body", call.body, ("ids",), prefix="")
    ids = set(fields.items("ids", body.get("ids"), MAX_IDS, fields.text))
    victims = {}
    for job in call.apps():
        if own := [each for each in job.attempts.values() if each.task_id in ids]:
            victims[call.find_to_change(job.name)] = own
            ids.difference_update(each.task_id for each in own)
    if call.flag("scale") and not victims:
        raise unknown("Task", min(ids, default=""))
    call.warnings += [f"ids: {shown(each)}: no such task" for each in sorted(ids)]
    return _kill(call, victims)


def _kill(call: Call, victims: _Victims, *, single: bool = False) -> Response:
    if call.flag("wipe") and any(job.spec.task.volumes for job in victims):
        raise InvalidValue("wipe", True, "volumes are not deleted through this API")
    if call.flag("scale"):
        return _kill_and_scale(call, victims)
    _stop(call, victims)
    killed = [task for job, own in victims.items() for task in tasks.describe(job, own)]
    return json_response({"task": killed[0]} if single else {"tasks": killed})


def _stop(call: Call, victims: _Victims) -> None:
    for job, own in victims.items():
        for attempt in own:
            attempts.stop(call.state, job, attempt, "killed on request")
        call.caller.record("job_kill", job=job.name, owner=job.current.owner, tasks=len(own))


def _kill_and_scale(call: Call, victims: _Victims) -> Response:
    batch, moves = Batch(call), {}
    for job, own in victims.items():
        # Skip tasks that are already stopping, so that a retried request does not scale down twice.
        running = (each for each in own if not each.stopping or each.is_revoked)
        freed = {each.index for each in running if each.index < job.instances}
        count = 0 if job.stopped else job.instances - len(freed)
        kept = (index for index in range(count, job.instances) if index not in freed)
        moves[job] = dict(zip(kept, sorted(freed), strict=False))
        if moves[job] and scaling.has_fixed_indices(job.spec):
            reason = "this service's indices are fixed, so only the highest can be scaled away"
            raise invalid([InvalidValue("scale", True, reason)], f"/{job.name}")
        batch.put(job.name, {"instances": count})
    batch.check()
    for job, pairs in moves.items():
        # Move the tasks to kill to the highest indices, because scaling down removes those indices.
        scaling.swap_indices(call.state, job, pairs)
    response = batch.commit()
    _stop(call, victims)
    return response
