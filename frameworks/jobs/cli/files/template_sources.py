"""Templates whose text is in a local file."""

from __future__ import annotations

from frameworks.jobs.cli.files.sources import local_path
from frameworks.jobs.protocol import Json
from mesos_py.config import fields, textfiles
from mesos_py.model.templates import MAX_TEXT_BYTES


def with_texts(job: Json, file: str) -> Json:
    """Return a job in which each template's `source` is replaced by its `text`."""
    if not sources_of(job):
        return job
    read = [_with_text(f"templates[{n}]", each, file) for n, each in enumerate(_listed(job))]
    return job | {"templates": read}


def sources_of(job: Json) -> list[str]:
    """Return the local files of a job's templates. The job need not be valid."""
    return [each["source"] for each in _listed(job) if isinstance(each, dict) and "source" in each]


def source_at(job: Json, field: str) -> str | None:
    """Return the local file of the template at `field`, such as "templates[0]", or None."""
    found = (each for n, each in enumerate(_listed(job)) if field == f"templates[{n}]")
    return next((each.get("source") for each in found if isinstance(each, dict)), None)


def _listed(job: object) -> list[object]:
    given = job.get("templates", []) if isinstance(job, dict) else []
    return given if isinstance(given, list) else [given]


def _with_text(where: str, template: object, file: str) -> object:
    if not isinstance(template, dict) or "source" not in template:
        return template
    fields.refuse(template, ["text"], "cannot be combined with source", f"{where}.")
    others, field = dict(template), f"{where}.source"
    path = local_path(file, fields.name(field, others.pop("source")))
    return others | {"text": textfiles.read_text(field, path, max_bytes=MAX_TEXT_BYTES)}
