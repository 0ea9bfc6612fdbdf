"""The subcommands of scontrol that change jobs."""

from __future__ import annotations

import signal
import time
from collections.abc import Sequence
from typing import Any

from frameworks.jobs.client import JobClient, Submission
from frameworks.slurm.commands import cluster, submitting
from frameworks.slurm.commands.console import complain
from frameworks.slurm.core import batch, job_ids, ranges, signals, values
from frameworks.slurm.core.dates import parse_begin
from frameworks.slurm.core.errors import SlurmError
from frameworks.slurm.core.options import Options
from frameworks.slurm.core.text import printable

VERBS = ("hold", "uhold", "release", "top", "requeue", "update")
_FIELDS = ("TimeLimit", "StartTime", "JobName", "Nice", "Dependency", "ArrayTaskThrottle")
_ALIASES = {"job": "jobid", "name": "jobname", "time": "timelimit", "eligibletime": "starttime"}


def _parse(verb: str, arguments: list[str]) -> tuple[list[job_ids.JobId], Options]:
    """Return the jobs that a subcommand names, and its other fields by lowercase name."""
    ids, fields = [], {}
    allowed = _FIELDS if verb == "update" else ()
    for argument in arguments:
        key, has_value, value = argument.partition("=")
        if key[-1:] in ("+", "-"):
            key, value = key[:-1], key[-1] + value
        name = _ALIASES.get(key.lower(), key.lower())
        if name == "jobid" or not has_value:
            ids += job_ids.parse(value if name == "jobid" else argument)
        elif name in map(str.lower, allowed):
            fields[name] = value
        else:
            known = ", ".join(("JobId", *allowed))
            raise SlurmError(f"{argument!r} is not supported by mesos-py; {verb} takes {known}")
    if not ids or (allowed and not fields):
        raise SlurmError(f"{verb} needs {'a field to change' if ids else 'a job ID'}")
    return ids, fields


def run(verb: str, arguments: list[str]) -> None:
    """Apply one of VERBS to each named job."""
    ids, fields = _parse(verb, arguments)
    if verb == "requeue" and cluster.own_number():
        # A job that requeues itself gets SIGTERM before the reply arrives. If the signal ended this
        # process, submitit would record the job as failed.
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
    # A job's own credential permits only requeueing.
    own = ids if verb == "requeue" else None
    with cluster.session(lambda client: cluster.with_ids(client, ids), own) as (client, listing):
        for job in ids:
            if not (found := job_ids.resolve(job, listing.submissions)):
                raise SlurmError(f"Invalid job id specified for job {job.text}")
            # The ID of an array's first element is also the ID of the whole array. If that element
            # runs `scontrol requeue $SLURM_JOB_ID`, it means only itself.
            if job.text == str(cluster.own_number()):
                found = [(found[0][0], found[0][1][:1])]
            elif verb != "requeue":
                states = ("pending", "running") if verb == "update" else ("pending",)
                found = [each for each in found if each[0].state in states] or found
            # The latest move to the front wins.
            for submission, indices in found[:: -1 if verb == "top" else 1]:
                _apply(client, verb, fields, submission, indices)


def _apply(
    client: JobClient, verb: str, fields: Options, job: Submission, indices: Sequence[int]
) -> None:
    if verb == "requeue":
        if job.details.get("requeue") == "0":
            raise SlurmError(f"Requested operation is presently disabled for job {job.number}")
        client.requeue(job.number, ranges.ids_text(list(indices)))
        return
    waits = any(job.records[index].state == "pending" for index in indices)
    if len(indices) < job.count and (waits or fields.keys() != {"timelimit"}):
        raise SlurmError(f"{verb} applies to the whole array {job.number}, not to single elements")
    if verb == "update":
        _update(client, fields, job, indices, waits=waits)
    elif verb == "top":
        client.move_to_front(job.number)
    elif verb != "release" and not waits and job.end_time is None:
        complain("scontrol", f"job {job.number} has already started, and keeps running", "warning")
    elif verb != "release":
        client.hold(job.number)
    elif waits and job.start_at:
        client.defer(job.number, job.start_at)  # A release in Slurm keeps --begin.
    else:
        client.release(job.number)


def _update(
    client: JobClient, fields: Options, job: Submission, indices: Sequence[int], *, waits: bool
) -> None:
    if job.end_time is not None:
        raise SlurmError(f"Job {job.number} has already finished")
    changes, extensions = _changes(client, fields, job), {}
    if (text := fields.get("timelimit")) is not None:
        running = (job.records[index] for index in indices if job.records[index].state == "running")
        for record in running:
            old_s = record.timeout or job.timeout
            if old_s is None or _limit_s(text, old_s) < old_s:
                raise SlurmError(f"TimeLimit={text}: a running job's limit can only be raised")
            extensions[record.index] = _limit_s(text, old_s) - old_s
        if waits:
            changes["job"] |= {"timeout": f"{_limit_s(text, job.timeout or 0)}s"}
            if job.timeout is None and (notice := job.details.get("notice")):
                changes["job"] |= {"timeout_notice": f"{signals.NOTICE}@{notice}s"}
    if "starttime" in fields:
        if any(record.cause == "hold" for record in job.records):
            raise SlurmError(f"release job {job.number} before changing its StartTime")
        client.defer(job.number, parse_begin("begin", fields["starttime"], time.time()))
    for index, added_s in extensions.items():
        if added_s:
            client.extend(job.number, added_s, index=index)
    if changes != {"job": {}}:
        client.update_submission(job.number, **changes)


def _changes(client: JobClient, fields: Options, job: Submission) -> dict[str, Any]:
    if "array-job" in job.details and fields.keys() & {"jobname", "arraytaskthrottle"}:
        raise SlurmError("an array with several nodes keeps its JobName and ArrayTaskThrottle")
    changes: dict[str, Any] = {"job": {}}
    if "jobname" in fields:
        changes["name"] = printable(fields["jobname"])
    if "nice" in fields:
        changes["nice"] = values.number(fields, "nice", 100)
    if "dependency" in fields:
        changes["after"] = submitting.dependencies(client, fields)
        if "array-job" not in job.details or batch.is_singleton(fields):
            changes["name_limit"] = int(batch.is_singleton(fields))
    if "arraytaskthrottle" in fields:
        limit = values.number(fields, "arraytaskthrottle") or job.count
        changes["job"]["parallel"] = min(limit, job.count)
        if ids := job.details.get("array", "").partition("%")[0]:
            changes["details"] = {**job.details, "array": ids + f"%{limit}" * (limit < job.count)}
    return changes


def _limit_s(text: str, old_s: float) -> float:
    """Return the time limit for a value such as `2:00:00`, `+30` or `-30`."""
    sign = {"+": 1, "-": -1}.get(text[:1], 0)
    seconds = values.time_limit(text[abs(sign) :])
    if (sign and not old_s) or (limit_s := old_s + sign * seconds if sign else seconds) <= 0:
        raise SlurmError(f"TimeLimit={text}: the new limit must be finite and positive")
    return limit_s
