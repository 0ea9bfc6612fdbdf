"""The record of a submission: what made its results, without any secret."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from frameworks.jobs.core.api.inputs import number_of, query_of
from frameworks.jobs.core.api.submissions import queries, views
from frameworks.jobs.core.api.views import Json
from frameworks.jobs.core.spec.files import DIGEST_FIELD
from frameworks.jobs.core.spec.grid import parameters_of
from frameworks.jobs.core.state import recipes, results
from frameworks.jobs.core.state.records import task_prefix_of
from frameworks.jobs.core.state.state import State
from frameworks.jobs.core.submissions.progress import Progress
from mesos_py.config import fields
from mesos_py.errors import NotFound
from mesos_py.security.caller import Caller
from mesos_py.security.masking import masked, masked_variable

PAGE_INDICES: Final = 1000
# The keys of a listing's row that are part of the record.
_OF_HEADER: Final = (
    *("number", "name", "owner", "user", "role", "submit_time", "end_time", "command", "grid"),
    *("git", "rerun_of", "outputs_from", "resources", "count", "members", "timeout"),
)
_OF_DOCUMENT: Final = (
    "image",
    "mounts",
    "outputs",
    "secret_env",
    "secret_files",
    "registry_config",
)


def record(s: State, caller: Caller, query: Mapping[str, str]) -> Json:
    """Answer GET /submissions/record with one page of indices."""
    query = query_of(query, "number", "index", "from")
    number = fields.integer("number", number_of(query.get("number", "")), 1, queries.MAX_NUMBER)
    submission = s.ledger.all.get(number)
    if submission is None or not queries.may_view(caller, submission.owner, submission.user):
        raise NotFound("submission", str(number))
    key = "index" if "index" in query else "from"
    start = fields.integer(key, number_of(query.get(key, "0")), 0, submission.count - 1)
    end = min(submission.count, start + (1 if key == "index" else PAGE_INDICES))
    header, progress = views.header(submission), Progress(s, submission)
    view = {key: header[key] for key in _OF_HEADER if key in header} | {"state": progress.state}
    if submission.outputs_warning:
        view["warning"] = submission.outputs_warning
    if submission.token is None and (
        recipe := recipes.find(submission, s.ledger.job_of(submission))
    ):
        view |= _of_recipe(recipe)
    view["indices"] = [_index(progress, index) for index in range(start, end)]
    return view | {"next": end if key == "from" and end < submission.count else None}


def _of_recipe(recipe: recipes.Recipe) -> Json:
    job = recipe.document
    uris = [each if isinstance(each, str) else each["uri"] for each in job.get("uris", ())]
    view = {
        "command": recipes.command_text(job),
        "env": {name: masked_variable(name, text) for name, text in job.get("env", {}).items()},
        **{key: job.get(key) for key in (*_OF_DOCUMENT, DIGEST_FIELD)},
        # The query of a URL may be its signature.
        "uris": [masked(each.partition("?")[0]) for each in uris],
        "image_digest": recipe.image_digest,
        "python": recipe.python,
        "packages": list(recipe.packages),
    }
    return {key: value for key, value in view.items() if value}


def _index(progress: Progress, index: int) -> Json:
    submission = progress.submission
    view: Json = {"index": index, "state": progress.state_of(index)}
    if submission.grid:
        view["parameters"] = parameters_of(submission.grid, index)
    prefix = task_prefix_of(submission.job, submission.job_id)
    result = submission.results.get(index)
    attempts = [*result.earlier, result.summary] if result else []
    if (live := progress.live.get(index)) is not None:
        task = live.task_id.removeprefix(prefix)
        attempts = [each for each in attempts if each[0] != task]
        attempts.append([task, results.places_of(submission, live), live.start_s, None, None])
    elif result is not None and result.state != "pending":
        view |= {"exit_code": result.exit_code}
    return view | {"attempts": [_attempt(prefix, each) for each in attempts]}


def _attempt(prefix: str, summary: Sequence[Any]) -> Json:
    task, places, start_s, end_s, cause = summary
    hosts = [{"name": host, "gpu_model": model or None} for host, model in places]
    times = {"start_time": start_s, "end_time": end_s}
    return {"task_id": prefix + task, "hosts": hosts, **times, "cause": cause}
