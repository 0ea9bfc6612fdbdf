"""Create a new submission from the record of an earlier one, which stays as it is."""

from __future__ import annotations

from typing import Any, Final

from frameworks.jobs.core.api import requeuing
from frameworks.jobs.core.api.inputs import body_of, is_dry
from frameworks.jobs.core.api.previews import texts
from frameworks.jobs.core.api.submissions import actions, previews, submitting
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.scheduler import JobScheduler
from frameworks.jobs.core.spec.files import has_files
from frameworks.jobs.core.spec.grid import parameters_of
from frameworks.jobs.core.spec.job import parse_job
from frameworks.jobs.core.state import recipes
from frameworks.jobs.core.state.records import Job
from frameworks.jobs.core.state.submission import RUN, Submission
from mesos_py.base.human_units import counted
from mesos_py.config import fields
from mesos_py.errors import Conflict, InvalidValue
from mesos_py.model import entry_scripts
from mesos_py.security.caller import Caller

# A name of its own keeps the earlier run's name meaning the earlier run.
_SUFFIX: Final = "-rerun"


def rerun(scheduler: JobScheduler, caller: Caller, number: str, given: object) -> Json:
    """Submit the same code, parameters and versions again, for all indices or for one."""
    s, body = scheduler.state, body_of(given, "index", "name", "secrets", "dry_run")
    earlier = actions.find(s, caller, number)
    job = s.ledger.job_of(earlier)
    recipe = recipes.find(earlier, job)
    if reason := obstacle(caller, earlier, recipe):
        raise Conflict(f"submission {earlier.number} cannot be repeated, because {reason}")
    assert recipe is not None
    index = None
    if "index" in body:
        index = fields.integer("index", body.pop("index"), 0, earlier.count - 1)
    if earlier.count == 1:
        index = None
    if not (job and job.pins):
        uploads = parse_job(recipe.document).task.uploads
        requeuing.require_uploads(s, f"submission {earlier.number}", earlier.user, uploads)
    stem = earlier.name.removesuffix(_SUFFIX)[: submitting.MAX_NAME - len(_SUFFIX)]
    document = _for_index(recipe.document, index) | {"name": body.pop("name", stem + _SUFFIX)}
    body |= {"job": document, "defaults": {"role": earlier.role, "user": earlier.user}}
    body |= {"git": earlier.git} if earlier.git else {}
    body |= {"files_user": earlier.user} if has_files(document) else {}
    body.setdefault("secrets", _stored_secrets(job, recipe))
    if earlier.outputs_from:
        parent, position = earlier.outputs_from
        # Each index of a sweep got the outputs of the same index of its parent.
        if position is None and parent in s.ledger.all and s.ledger.all[parent].count > 1:
            position = index
        body["outputs_from"] = {"number": parent, "index": position}
    name = str(earlier.number) if index is None else f"{earlier.number}_{index}"
    place = earlier.place if index is None else [index, earlier.count]
    reply = submitting.submit(scheduler, caller, body, submitting.Repeat(name, place, recipe))
    if not is_dry(body):
        return reply
    if "number" in reply:
        return reply | {"effects": [texts.REPEATED]}
    lines = previews.rerun(earlier, index, document["name"])
    if count := reply["unplaced"]:
        lines.append(f"then {counted(count, 'task')} would wait: {reply['unplaced_reason']}")
    return reply | {"effects": [*lines, *reply["warnings"]]}


def obstacle(caller: Caller, earlier: Submission, recipe: recipes.Recipe | None) -> str:
    """Return why the caller cannot repeat a submission, or ""."""
    if earlier.owner not in (None, caller.principal):
        return f"it belongs to {earlier.owner!r}"
    if earlier.token is not None:
        return "a program such as sbatch submitted it; run that program again"
    if recipe is None:
        return "its definition is no longer stored"
    if earlier.has_stdin or earlier.tty or recipe.document.get("terminal"):
        return "it read a terminal or your standard input"
    command = recipe.document.get("command", "")
    directory = "" if isinstance(command, str) else entry_scripts.split_chdir(command)[0]
    if directory.startswith("/") or "volume" in recipe.document:
        where = repr(directory) if directory else "a volume"
        return (
            f"it worked in {where}, whose code is not stored and whose files could be overwritten"
        )
    return ""


def _for_index(document: dict[str, Any], index: int | None) -> dict[str, Any]:
    if index is None:
        return document
    if document.get("gang"):
        raise InvalidValue("index", index, "is a member of a gang; repeat the whole submission")
    if "grid" in document:
        values = parameters_of(document["grid"], index)
        document = document | {"grid": {name: [value] for name, value in values.items()}}
    return document | {"instances": 1}


def _stored_secrets(job: Job | None, recipe: recipes.Recipe) -> Json:
    """Return the values of a submission's secrets, which last only as long as its job."""
    version = job.versions.get(job.runs[RUN].version) if job and RUN in job.runs else None
    if version is None or version.document != recipe.document:
        return {}
    login = {"registry_config": version.registry_config} if version.registry_config else {}
    return {"env": version.secret_env, "files": version.secret_files, **login}
