"""Create a submission, in a time that does not depend on the number of existing jobs."""

from __future__ import annotations

import json
import math
import re
import zlib
from collections.abc import Sequence
from dataclasses import replace
from functools import partial
from typing import Any, Final, NamedTuple

from frameworks.common import job_fields
from frameworks.jobs.core.api import access, changes, definitions, dry_run, proposals, results
from frameworks.jobs.core.api.inputs import body_of, is_dry
from frameworks.jobs.core.api.submissions import following, queries
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.core.spec import intake
from frameworks.jobs.core.spec.job import BATCH, check_name
from frameworks.jobs.core.state import naming, recipes, shared_files, store
from frameworks.jobs.core.state.records import Job, Version
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.state.submission import RUN, Submission
from frameworks.jobs.core.submissions import conditions, endings, holds, image_tags, sources
from frameworks.jobs.core.submissions.progress import ENDED, Progress
from frameworks.jobs.protocol import FieldWarning, field_of
from mesos_py.base.ids import check_role
from mesos_py.config import fields
from mesos_py.config.types import duration_text
from mesos_py.errors import Conflict, InvalidValue, shortened
from mesos_py.model.job_credentials import TOKEN_VARIABLE
from mesos_py.model.streams import TERMINAL_LIMIT_S
from mesos_py.model.time_limits import decode_limits
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller

DELETE_AFTER: Final = "7d"
MAX_NAME: Final = 1024
MAX_DETAILS_BYTES: Final = 32 * 1024
MAX_DEPENDENCIES: Final = 4096
_MAX_STEM: Final = 40
_KEYS: Final = (
    *("job", "secrets", "defaults", "files_user", "dry_run"),
    *("job_name", "after", "details", "credential", "hold", "start_at", "front"),
    *("nice", "name_limit", "name_limit_from", "cancel_after", "attach", "outputs_from", "git"),
)
_MAX_LISTED_COMMAND: Final = 200
_COMMIT: Final = re.compile(r"[0-9a-f]{40,64}")


class Repeat(NamedTuple):
    """What a rerun takes over beside the job's fields. See `Submission.rerun_of` and `place`."""

    name: str
    place: Sequence[int]
    recipe: recipes.Recipe


def submit(
    scheduler: JobScheduler, caller: Caller, given: object, repeat: Repeat | None = None
) -> Json:
    """Check and store a submission, and return its number."""
    s, body = scheduler.state, body_of(given, *_KEYS)
    fields.refuse(body, ("if_version",), "does not apply to a submission")
    if (known := s.ledger.made_by(caller.principal, body.get("request_id", ""))) is not None:
        if known.checksum != _checksum(body):
            reason = f"submission {known.number} has this ID, but another definition"
            raise Conflict(f"request_id: {known.request_id!r}: {reason}")
        return {"number": known.number, "job": known.job, "warnings": []}
    name, (document, spec, warnings) = _read(s, caller.principal, body)
    document, spec = definitions.sized(s, body, document, spec, None)
    job = proposals.job_for(s, caller, spec)
    version = definitions.version_from(
        body | {"job": document},
        spec,
        None,
        caller.principal,
        scheduler.default_user,
        definitions.MAX_SUBMISSION_BYTES,
    )
    if spec.timeout_s is None and (limit_s := _default_limit_s(s, version)) < math.inf:
        timeout = duration_text(limit_s)
        version = replace(version, document=version.document | {"timeout": timeout})
    access.require_launch(s, caller, version)
    shared_files.mark(version)
    submission = _record(s, caller, body, name, job, version)
    if "cancel_after" in body:
        limit_s = job_fields.duration("cancel_after", body["cancel_after"])
        submission.cancel_at_s = round(s.now.wall_s + limit_s, 3)
    if "outputs_from" in body:
        warnings += _take_outputs(s, caller, submission, body["outputs_from"])
    if "attach" in body:
        following.attach(s, submission, version.spec, body["attach"])
    warnings += intake.doubts(document, spec) + proposals.advice(scheduler, version)
    warnings += proposals.volume_obstacles(s, caller, job, version)
    warnings += [FieldWarning(proposals.NOT_DURABLE, "master")] * (not scheduler.durable)
    access.require_disk(s)
    access.require_framework(s, version)
    access.require_queue_space(s, submission, version)
    if is_dry(body):
        plan = dry_run.unplaced(s, job, version)._asdict() | {"user": version.user}
        return plan | _warning_keys(warnings + dry_run.unknown_attributes(s, version))
    s.files.hold(job, version)
    outcome = proposals.install(s, caller, proposals.Proposal(job, version, warnings, 0))
    if repeat is not None:
        submission.rerun_of, submission.place, recipe = repeat
        run = job.runs[RUN]
        run.image_digest, run.python, run.packages = (
            recipe.image_digest,
            recipe.python,
            recipe.packages,
        )
        s.save(job, run)
    s.ledger.add(submission, job)
    endings.activate(s, submission)
    image_tags.begin(s, job)
    changes.finish(s, caller, job, "apply", outcome)
    news = results.take_news(s, submission.payer)
    return {"number": submission.number, "job": job.name} | _warning_keys(
        [*outcome.warnings, *news]
    )


def _take_outputs(s: State, caller: Caller, submission: Submission, value: object) -> list[str]:
    """Validate `outputs_from`, wait for outputs that are not final yet, and return warnings."""
    where = "outputs_from"
    number, index, _ = _dependency(
        s, caller, where, fields.table(where, value, ("number", "index"))
    )
    parent = s.ledger.all[number]
    caller.require(Action.ACCESS_SANDBOXES, parent.user)
    if index is None and parent.count not in (1, submission.count):
        choice = f"name one, as in {number}_0, or run as many instances"
        raise InvalidValue(where, number, f"has {parent.count} indices; {choice}")
    submission.outputs_from = [number, index]
    state = parent.state if index is None else Progress(s, parent).state_of(index)
    if state in ENDED:
        if problem := sources.problem(parent, index):
            raise InvalidValue(where, number, problem)
    elif not any(each[0] == number and each[1] in (None, index) for each in submission.after):
        submission.after = [*submission.after, (number, index, "success")]
    is_partial = state in ENDED and state != "succeeded"
    return [f"submission {number} has not succeeded, so its outputs may be partial"] * is_partial


def _warning_keys(warnings: Sequence[str]) -> Json:
    about = {text: field for text in warnings if (field := field_of(text))}
    return {"warnings": warnings} | ({"warning_fields": about} if about else {})


def _default_limit_s(s: State, version: Version) -> float:
    limits, spec = decode_limits(s.time_limits, version.role), version.spec
    limit_s = limits.default_with(spec.kill_grace_s) if limits else math.inf
    # A forgotten shell never ends by itself.
    return min(limit_s, TERMINAL_LIMIT_S) if spec.task.has_terminal else limit_s


def _checksum(body: Json) -> int:
    job = fields.table("job", body.get("job"))
    if isinstance(env := job.get("env"), dict):
        # Ignore the variables that the client adds. They hold the masters' addresses, which can
        # change between retries after a failover.
        job = job | {"env": {k: v for k, v in env.items() if not k.startswith("MESOS_PY_JOB_")}}
    return zlib.crc32(json.dumps(job, sort_keys=True).encode())


def _read(s: State, owner: str | None, body: Json) -> tuple[str, intake.Definition]:
    """Return the submission's name, and the definition of its job under a unique name."""
    given = fields.table("job", body.get("job"))
    fields.choice("type", given.get("type", BATCH), BATCH)
    triggers = ("schedule", "paused", "wait_for_dependents")
    fields.refuse(given, triggers, "does not apply to a submission; use `mesos-py job apply`")
    fields.refuse(given, ("after",), "names jobs, but a submission waits for other submissions")
    name = name_of(given.get("name", "job"))
    if "job_name" in body:
        job_name = check_name("job_name", body["job_name"])
        if naming.lookup(s, owner, job_name):
            raise Conflict(f"job_name: {job_name!r}: a job of this name exists")
    else:
        stem = re.sub(r"[^A-Za-z0-9_.-]+", "_", name).strip("_.-")[:_MAX_STEM] or "job"
        job_name = f"{stem}-{s.ledger.next_number}"
        while naming.lookup(s, owner, job_name):
            job_name = f"{stem}-{s.new_id()}"
    own = {"name": job_name, "type": BATCH}
    return name, intake.read(
        given | own | {"delete_after": given.get("delete_after", DELETE_AFTER)}
    )


def _record(
    s: State, caller: Caller, body: Json, name: str, job: Job, version: Version
) -> Submission:
    spec, task = version.spec, version.spec.task
    has_token = fields.boolean("credential", body.get("credential", False))
    if has_token and TOKEN_VARIABLE in (*task.env, *task.secret_env):
        raise InvalidValue("env", TOKEN_VARIABLE, "is set by the scheduler")
    details = details_of(body.get("details", {}))
    # A program such as sbatch submits a launcher, and names the user's own command in the details.
    command = recipes.command_text((details or {}) if has_token else version.document)
    return Submission(
        number=s.ledger.next_number,
        name=name,
        job=job.name,
        job_id=job.id,
        owner=version.owner,
        role=version.role,
        user=version.user,
        submit_s=round(s.now.wall_s, 3),
        resources={key: milli / 1000 for key, milli in task.size.scalars.items()},
        count=1 if task.gang else spec.instances,
        members=spec.instances if task.gang else 1,
        timeout_s=spec.timeout_s,
        details=details,
        request_id=body.get("request_id", ""),
        checksum=_checksum(body),
        is_named="job_name" in body,
        after=dependencies_of(s, caller, body.get("after", [])),
        token="" if has_token else None,
        is_held=fields.boolean("hold", body.get("hold", False)),
        start_at_s=holds.start_time(body.get("start_at", 0)),
        front_s=s.now.wall_s if fields.boolean("front", body.get("front", False)) else 0.0,
        nice=nice_of(body.get("nice", 0)),
        name_limit=name_limit_of(body.get("name_limit", 0)),
        name_limit_from=fields.integer(
            "name_limit_from", body.get("name_limit_from", 0), 0, queries.MAX_NUMBER
        ),
        command=shortened(command, _MAX_LISTED_COMMAND),
        grid=recipes.shown_grid(version.document) if task.grid else None,
        git=_git(body["git"]) if "git" in body else None,
    )


def _git(value: object) -> Json:
    given = fields.table("git", value, ("commit", "changed"))
    if not _COMMIT.fullmatch(commit := fields.text("git.commit", given.get("commit"))):
        raise InvalidValue("git.commit", commit, "must be the full ID of a commit")
    return {"commit": commit, "changed": fields.boolean("git.changed", given.get("changed"))}


def name_of(value: object) -> str:
    """Validate a submission's name."""
    if len(name := fields.new_name("name", value)) > MAX_NAME:
        raise InvalidValue("name", name, f"must have at most {MAX_NAME} characters")
    return name


def details_of(value: object) -> dict[str, str] | None:
    """Validate a submission's `details`."""
    details = fields.texts("details", value)
    if (size := len(store.encode(details))) > MAX_DETAILS_BYTES:
        raise InvalidValue("details", f"{size} bytes", f"must be at most {MAX_DETAILS_BYTES}")
    return details or None


def name_limit_of(value: object) -> int:
    """Validate a submission's `name_limit`."""
    return fields.integer("name_limit", value, 0, MAX_DEPENDENCIES)


def nice_of(value: object) -> int:
    """Validate a submission's `nice`."""
    return fields.integer("nice", value, 0, 2**31 - 1)


def dependencies_of(s: State, caller: Caller, value: object) -> Sequence[Sequence[Any]]:
    """Validate a submission's `after`."""
    return fields.items("after", value, MAX_DEPENDENCIES, partial(_dependency, s, caller))


def time_limits(s: State, caller: Caller, role: str) -> Json:
    """Return the time limits of a role in which the caller may run work."""
    is_allowed = caller.may(Action.REGISTER_FRAMEWORKS, check_role("role", role))
    if not is_allowed or (limits := decode_limits(s.time_limits, role)) is None:
        return {}
    return {"default": limits.default_s} | (
        {} if limits.max_s == math.inf else {"maximum": limits.max_s}
    )


def _dependency(s: State, caller: Caller, where: str, value: object) -> tuple[Any, ...]:
    given = fields.table(where, value, ("number", "index", "outcome"))
    number = fields.integer(f"{where}.number", given.get("number"), 1, queries.MAX_NUMBER)
    parent = s.ledger.all.get(number)
    if parent is None or not queries.may_view(caller, parent.owner, parent.user):
        raise InvalidValue(f"{where}.number", number, "is not the number of a submission")
    if (index := given.get("index")) is not None:
        index = fields.integer(f"{where}.index", index, 0, parent.count - 1)
    outcome = given.get("outcome", "success")
    return number, index, fields.choice(f"{where}.outcome", outcome, *conditions.OUTCOMES)
