"""Read job files into requests of the jobs API."""

from __future__ import annotations

import base64
import contextlib
import os
from collections.abc import Collection, Mapping
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Any, Final, NamedTuple

from frameworks.jobs.cli import toml_text
from frameworks.jobs.cli.files import template_sources
from frameworks.jobs.cli.files.sources import local_path, secret_sources
from frameworks.jobs.protocol import Json
from mesos_py.base.users import default_user
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.security.defaults import Defaults, default_role

MAX_FILE_BYTES: Final = 32 << 20
MAX_SECRET_BYTES: Final = 64 << 10


class Request(NamedTuple):
    """The body of an apply request, with warnings about the job and the path of its job file."""

    body: Json
    warnings: list[str]
    file: str


def read_requests(file: str) -> list[Request]:
    """Build the apply requests for a file, a directory, or stdin for "-". Raises InvalidValue.

    Each job is listed after the jobs that it depends on. Each request comes with warnings, for
    example about secrets that are not available locally.
    """
    files = [file]
    notes: list[str] = []
    if file != "-" and os.path.isdir(file):  # noqa: PTH112
        files, notes = _job_files(Path(file))
    requests = {}
    for each in files:
        text = toml_text.decode(_read_bytes(each, MAX_FILE_BYTES), each)
        headers = toml_text.sections(text)
        if not (content := toml_text.parse(text, each)):
            raise InvalidValue("FILE", each, "has no jobs")
        for prefix, job in _jobs_in(content):
            where = prefix if each == file else f"{each}: {prefix}"
            try:
                request, warnings = _request(job, each, toml_text.stray_fields(job, headers))
            except InvalidValue as error:
                raise InvalidValue(where + error.field, error.value, error.reason) from None
            if job["name"] in requests:
                raise InvalidValue(f"{where}name", job["name"], "is used twice")
            requests[job["name"]] = Request(request, notes + [where + w for w in warnings], each)
            notes = []
    if not requests:
        raise InvalidValue("FILE", file, "has no jobs")
    order = _parents_first([request.body["job"] for request in requests.values()])
    return [requests[name] for name in order if name in requests]


def read_one(
    source: Mapping[str, Any] | str | os.PathLike[str],
    known: Collection[str],
    *,
    is_submission: bool,
) -> Request:
    """Build an apply request from a mapping of job fields, or from a file with one job.

    `known` names the secrets whose values the caller already has, such as "secret_env.TOKEN".
    Raises InvalidValue.
    """
    if isinstance(source, Mapping):
        file, job, strays = "-", dict(source), list[str]()
    else:
        file = os.fspath(source)
        text = toml_text.decode(_read_bytes(file, MAX_FILE_BYTES), file)
        jobs = _jobs_in(toml_text.parse(text, file))
        if len(jobs) != 1 or not (job := jobs[0][1]) or not isinstance(job, dict):
            raise InvalidValue("FILE", file, "must hold exactly one job")
        strays = toml_text.stray_fields(job, toml_text.sections(text))
    if not is_submission:
        return Request(*_request(job, file, strays, known), file)
    # The name of a submission is optional, and can be any text. Validate the job under a
    # placeholder name.
    valid = {"type": "batch"} | job | {"name": "job"}
    body, warnings = _request(valid, file, strays, known, is_new=True)
    body["job"]["name"] = job.get("name", "job" if file == "-" else Path(file).stem)
    return Request(body, warnings, file)


def _job_files(directory: Path) -> tuple[list[str], list[str]]:
    """Return the job files in a directory, and warnings about skipped files that might be jobs.

    A TOML file is skipped if a job ships the file as data.
    """
    files = sorted(map(str, directory.glob("[!.]*.toml")))
    is_job: dict[str, bool] = {}
    shipped: set[str] = set()
    for file in files:
        # Ignore errors here. If the file is a job, the caller parses it again and reports them.
        with contextlib.suppress(InvalidValue):
            content = toml_text.parse(
                toml_text.decode(_read_bytes(file, MAX_FILE_BYTES), file), file
            )
            is_job[file] = bool(content.keys() & {"job", "type", "command", "image"})
            for _, job in _jobs_in(content):
                paths = {
                    os.path.realpath(local_path(file, each)) for each in _shipped_by(job, file)
                }
                shipped |= paths - {os.path.realpath(file)}
    ships_all = any(map(directory.resolve().is_relative_to, shipped))
    jobs, warnings = [], []
    for file in files:
        is_named = os.path.realpath(file) in shipped
        if not is_named and (not ships_all or is_job.get(file, True)):
            jobs.append(file)
        elif not is_named or is_job.get(file):
            warnings.append(f"{file} is among the files of a job, so it is not applied as a job")
    # Sort likely job files first, so that their errors are reported first. If a job file is
    # invalid, its TOML data files are mistaken for jobs and cause misleading errors.
    return sorted(jobs, key=lambda file: not is_job.get(file, True)), warnings


def _shipped_by(job: Json, file: str) -> list[str]:
    from frameworks.jobs.core.spec import files, intake

    document = intake.read(template_sources.with_texts(job, file)).document
    entries = files.parse_entries(document)
    return [
        *(each.source for each in entries),
        *secret_sources(document).values(),
        *template_sources.sources_of(job),
    ]


def _jobs_in(content: Json) -> list[tuple[str, Json]]:
    """Return each job in a file with its field prefix for errors, such as `job[0].`."""
    if content.keys() == {"job"} and isinstance(content["job"], list):
        return [(f"job[{position}].", job) for position, job in enumerate(content["job"])]
    return [("", content)]


def _parents_first(jobs: list[Json]) -> list[str]:
    from frameworks.jobs.core.spec import parse_job, templates

    parents, graph = {}, {}
    for job in jobs:
        spec = parse_job(job)
        read = {name for each in templates.analyze(job, spec.task.templates) for name in each.jobs}
        parents[spec.name], graph[spec.name] = (
            spec.after,
            [*spec.after, *sorted(read - {spec.name})],
        )
    # The templates of jobs may refer to each other in a cycle. In that case, order the jobs by
    # `after` alone.
    with contextlib.suppress(CycleError):
        return list(TopologicalSorter(graph).static_order())
    try:
        return list(TopologicalSorter(parents).static_order())
    except CycleError as error:
        raise InvalidValue("after", " -> ".join(error.args[1][::-1]), "forms a cycle") from None


def _request(
    given: Json, file: str, strays: list[str], known: Collection[str] = (), *, is_new: bool = False
) -> tuple[Json, list[str]]:
    from frameworks.jobs.core.spec import intake, templates

    try:
        job, spec, conversions = intake.read(template_sources.with_texts(given, file))
        templates.analyze(job, spec.task.templates)
    except InvalidValue as error:
        # Mention any fields that are in the wrong table, because they may have caused the error.
        others = (each for each in strays if not each.startswith(f"{error.field}."))
        reason = ". ".join([error.reason, *others])
        value = template_sources.source_at(given, error.field) or error.value
        raise InvalidValue(error.field, value, reason) from None
    task, warnings = spec.task, strays + conversions
    if task.files and "files_digest" not in job:
        from frameworks.jobs.cli.files import local

        # Report a missing file before any job is applied.
        local.scan(job, file)
    env, files, missing = {}, {}, []
    for name in (each for each in task.secret_env if f"secret_env.{each}" not in known):
        if name not in os.environ:
            missing.append(("secret_env", name, "is not set in the environment"))
            continue
        try:
            env[name] = os.fsencode(os.environ[name]).decode()
        except UnicodeDecodeError:
            raise InvalidValue("secret_env", name, "must have a UTF-8 value") from None
    for target, source in job.get("secret_files", {}).items():
        if f"secret_files.{target}" in known:
            continue
        path = local_path(file, source)
        if (content := _read_secret(f"secret_files.{target}", path)) is None:
            missing.append((f"secret_files.{target}", str(path), "does not exist"))
        else:
            files[target] = base64.b64encode(content).decode()
    secrets: Json = {"env": env, "files": files}
    if task.has_registry_config:
        path = local_path(file, job["registry_config"])
        if (content := _read_secret("registry_config", path)) is None:
            missing.append(("registry_config", str(path), "does not exist"))
        else:
            text = textfiles.decode_text("registry_config", content, source=str(path))
            secrets["registry_config"] = text
    if missing and is_new:
        raise InvalidValue(*missing[0])
    warnings += [
        f"{field}: {value} {reason}; using the job's stored value, if it has one"
        for field, value, reason in missing
    ]
    return {"job": job, "secrets": secrets, "defaults": defaults()}, warnings


def unread_sources(request: Json) -> dict[str, str]:
    """Return the paths of the secret files that do not exist locally, by field."""
    secrets = request["secrets"]
    found = {f"secret_files.{target}" for target in secrets["files"]} | secrets.keys()
    sources = secret_sources(request["job"])
    return {field: path for field, path in sources.items() if field not in found}


def check_sources(unread: dict[str, str], stored: Json) -> None:
    """Refuse a missing secret file, unless the stored job has a value read from the same path."""
    known = secret_sources(stored)
    for field, path in unread.items():
        if field not in known:
            raise InvalidValue(field, path, "does not exist, and the job has no stored value")
        if os.path.normpath(known[field]) != os.path.normpath(path):
            reason = f"does not exist, and the stored value is from {known[field]!r}"
            raise InvalidValue(field, path, f"{reason}; restore that path to keep the value")


def defaults() -> Json:
    """Return the role and user that `mesos-py run` would choose."""
    return {"role": default_role(), "user": Defaults.from_environment().user or default_user()}


def read_text(file: str, max_bytes: int) -> str:
    """Read a file, or stdin for "-". Raises InvalidValue."""
    return textfiles.decode_text("FILE", _read_bytes(file, max_bytes), source=file)


def _read_bytes(file: str, max_bytes: int) -> bytes:
    return textfiles.read_argument("FILE", file, max_bytes=max_bytes)


def _read_secret(field: str, path: Path) -> bytes | None:
    try:
        with path.open("rb") as file:
            content = file.read(MAX_SECRET_BYTES + 1)
    except FileNotFoundError:
        return None
    except (OSError, ValueError) as error:
        reason = getattr(error, "strerror", None) or str(error)
        raise InvalidValue(field, str(path), f"cannot be read: {reason}") from None
    if len(content) > MAX_SECRET_BYTES:
        raise InvalidValue(field, str(path), f"is larger than {MAX_SECRET_BYTES} bytes")
    return content
