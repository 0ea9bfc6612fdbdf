"""Conversion between job files and the requests and replies of the jobs API."""

from __future__ import annotations

import base64
import json
import os
import re
import sys
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Final

from frameworks.jobs.cli import toml_text
from frameworks.jobs.cli.connection import Json
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.security.defaults import Defaults, default_role

MAX_FILE_BYTES: Final = 32 << 20
MAX_SECRET_BYTES: Final = 64 << 10
_BARE_KEY: Final = re.compile(r"[A-Za-z0-9_-]+")
_LINE_WIDTH: Final = 100


def read_requests(file: str) -> list[tuple[Json, list[str]]]:
    """Build the apply requests for a file, a directory, or stdin for "-". Raises InvalidValue.

    A job follows those that it depends on. Each request comes with warnings, such as about the
    secrets that are not available locally.
    """
    files = [file]
    if file != "-" and os.path.isdir(file):  # noqa: PTH112
        files = sorted(map(str, Path(file).glob("[!.]*.toml")))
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
            requests[job["name"]] = request, [where + line for line in warnings]
    if not requests:
        raise InvalidValue("FILE", file, "has no jobs")
    order = _parents_first([request["job"] for request, _ in requests.values()])
    return [requests[name] for name in order if name in requests]


def _jobs_in(content: Json) -> list[tuple[str, Json]]:
    """Return each job of a file, and the prefix of its fields in errors."""
    if content.keys() == {"job"} and isinstance(content["job"], list):
        return [(f"job[{position}].", job) for position, job in enumerate(content["job"])]
    return [("", content)]


def _parents_first(jobs: list[Json]) -> list[str]:
    sorter: TopologicalSorter[str] = TopologicalSorter()
    for job in jobs:
        after = job.get("after", [])
        sorter.add(job["name"], *([after] if isinstance(after, str) else after))
    try:
        return list(sorter.static_order())
    except CycleError as error:
        raise InvalidValue("after", " -> ".join(error.args[1][::-1]), "forms a cycle") from None


def _request(given: Json, file: str, strays: list[str]) -> tuple[Json, list[str]]:
    from frameworks.jobs.core.spec import submissions

    try:
        job, spec, conversions = submissions.read(given)
    except InvalidValue as error:
        # A field that is in the wrong table may be the cause.
        others = (each for each in strays if not each.startswith(f"{error.field}."))
        reason = ". ".join([error.reason, *others])
        raise InvalidValue(error.field, error.value, reason) from None
    task, warnings = spec.task, strays + conversions
    env, files, missing = {}, {}, []
    for name in task.secret_env:
        if name not in os.environ:
            missing.append(f"secret_env: {name} is not set in the environment")
            continue
        try:
            env[name] = os.fsencode(os.environ[name]).decode()
        except UnicodeDecodeError:
            raise InvalidValue("secret_env", name, "must have a UTF-8 value") from None
    for target, source in job.get("secret_files", {}).items():
        # Unlike Path.expanduser, this accepts an unknown user.
        path = Path(file).parent / os.path.expanduser(source)  # noqa: PTH111
        if (content := _read_secret(f"secret_files.{target}", path)) is None:
            missing.append(f"secret_files.{target}: {path} does not exist")
        else:
            files[target] = base64.b64encode(content).decode()
    secrets: Json = {"env": env, "files": files}
    if task.has_registry_config:
        path = Path(file).parent / os.path.expanduser(job["registry_config"])  # noqa: PTH111
        if (content := _read_secret("registry_config", path)) is None:
            missing.append(f"registry_config: {path} does not exist")
        else:
            text = textfiles.decode_text("registry_config", content, source=str(path))
            secrets["registry_config"] = text
    warnings += [f"{text}; using the job's stored value, if it has one" for text in missing]
    return {"job": job, "secrets": secrets, "defaults": defaults()}, warnings


def unread_sources(request: Json) -> dict[str, str]:
    """Return the paths of the secret files that do not exist locally, by field."""
    secrets = request["secrets"]
    found = {f"secret_files.{target}" for target in secrets["files"]} | secrets.keys()
    return {field: path for field, path in _sources(request["job"]).items() if field not in found}


def check_sources(unread: dict[str, str], stored: Json) -> None:
    """Refuse a missing file unless the stored job has its value from that same path."""
    known = _sources(stored)
    for field, path in unread.items():
        if field not in known:
            raise InvalidValue(field, path, "does not exist, and the job has no stored value")
        if os.path.normpath(known[field]) != os.path.normpath(path):
            reason = f"does not exist, and the stored value is from {known[field]!r}"
            raise InvalidValue(field, path, f"{reason}; restore that path to keep the value")


def _sources(job: Json) -> dict[str, str]:
    sources = {f"secret_files.{key}": path for key, path in job.get("secret_files", {}).items()}
    return sources | {key: job[key] for key in ("registry_config",) if key in job}


def defaults() -> Json:
    """Return the role and user that `mesos-py run` would choose."""
    from mesos_py.scheduler.aio import default_user

    return {"role": default_role(), "user": Defaults.from_environment().user or default_user()}


def read_text(file: str, max_bytes: int) -> str:
    """Read a file, or stdin for "-". Raises InvalidValue."""
    return textfiles.decode_text("FILE", _read_bytes(file, max_bytes), source=file)


def _read_bytes(file: str, max_bytes: int) -> bytes:
    if file != "-":
        return textfiles.read_bytes("FILE", file, max_bytes=max_bytes)
    data = sys.stdin.buffer.read(max_bytes + 1)
    if len(data) > max_bytes:
        raise InvalidValue("FILE", file, f"is larger than {max_bytes} bytes")
    return data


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


def as_toml(job: Json, *, listed: bool = False) -> str:
    """Format a definition as a job file, or as one of several. Long tables become sections."""
    lines, sections = ["[[job]]"] if listed else [], []
    for key, value in ({"name": job["name"], "type": job["type"]} | job).items():
        for line in _pairs({key: value}):
            if isinstance(value, dict) and len(line) > _LINE_WIDTH:
                sections += ["", f"[job.{key}]" if listed else f"[{key}]", *_pairs(value)]
            else:
                lines.append(line)
    return "\n".join([*lines, *sections, ""])


def toml_value(value: object) -> str:
    """Format a value on one line. Unlike tomlkit, this uses only escapes that tomllib reads."""
    if isinstance(value, dict):
        return f"{{ {', '.join(_pairs(value))} }}" if value else "{}"
    if isinstance(value, list):
        return f"[{', '.join(map(toml_value, value))}]"
    text = json.dumps(value, ensure_ascii=False)
    return "".join(char if char.isprintable() else f"\\U{ord(char):08x}" for char in text)


def _pairs(table: Json) -> list[str]:
    return [
        f"{key if _BARE_KEY.fullmatch(key) else toml_value(key)} = {toml_value(value)}"
        for key, value in table.items()
        if value is not None
    ]
