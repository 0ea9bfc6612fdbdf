"""Conversion between job files and the requests and replies of the jobs API."""

from __future__ import annotations

import base64
import datetime
import json
import os
import re
import sys
from graphlib import CycleError, TopologicalSorter
from pathlib import Path
from typing import Any, Final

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

    A job follows those that it depends on. Each request comes with a description of the secrets
    that are not available locally.
    """
    files = [file]
    if file != "-" and os.path.isdir(file):  # noqa: PTH112
        files = sorted(map(str, Path(file).glob("[!.]*.toml")))
    requests = {}
    for each in files:
        for prefix, job in _read_jobs(each):
            where = prefix if each == file else f"{each}: {prefix}"
            try:
                request = _request(job, each)
            except InvalidValue as error:
                raise InvalidValue(where + error.field, error.value, error.reason) from None
            if job["name"] in requests:
                raise InvalidValue(f"{where}name", job["name"], "is used twice")
            requests[job["name"]] = request
    if not requests:
        raise InvalidValue("FILE", file, "has no jobs")
    order = _parents_first([request["job"] for request, _ in requests.values()])
    return [requests[name] for name in order if name in requests]


def _read_jobs(file: str) -> list[tuple[str, Json]]:
    """Return each job of a file, and the prefix of its fields in errors."""
    text = read_text(file, MAX_FILE_BYTES)
    if re.match(r"\s*(\[\s*)?\{", text):
        raise InvalidValue(
            "FILE", file, "is not valid TOML; convert JSON with `mesos-py job import`"
        )
    content = _with_text_dates(textfiles.parse_toml("FILE", text, source=file))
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


def _request(job: Json, file: str) -> tuple[Json, list[str]]:
    from frameworks.jobs.core.spec import parse_job

    task = parse_job(job).task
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
    return {"job": job, "secrets": secrets, "defaults": defaults()}, missing


def defaults() -> Json:
    """Return the role and user that `mesos-py run` would choose."""
    from mesos_py.scheduler.aio import default_user

    return {"role": default_role(), "user": Defaults.from_environment().user or default_user()}


def read_text(file: str, max_bytes: int) -> str:
    """Read a file, or stdin for "-". Raises InvalidValue."""
    if file != "-":
        return textfiles.read_text("FILE", file, max_bytes=max_bytes)
    data = sys.stdin.buffer.read(max_bytes + 1)
    if len(data) > max_bytes:
        raise InvalidValue("FILE", file, f"is larger than {max_bytes} bytes")
    return textfiles.decode_text("FILE", data, source=file)


def _with_text_dates(value: Any) -> Any:
    if isinstance(value, dict):
        return {key: _with_text_dates(each) for key, each in value.items()}
    if isinstance(value, list):
        return [_with_text_dates(each) for each in value]
    return value.isoformat() if isinstance(value, datetime.date | datetime.time) else value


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
