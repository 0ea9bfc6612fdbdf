"""Conversion between job files and the requests and replies of the jobs API."""

from __future__ import annotations

import base64
import datetime
import json
import os
import re
import sys
from pathlib import Path
from typing import Any, Final

from frameworks.jobs.cli.connection import Json
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue
from mesos_py.security.defaults import Defaults, default_role

MAX_FILE_BYTES: Final = 1 << 20
MAX_SECRET_BYTES: Final = 64 << 10
_BARE_KEY: Final = re.compile(r"[A-Za-z0-9_-]+")
_LINE_WIDTH: Final = 100


def read_request(file: str) -> tuple[Json, list[str]]:
    """Build the apply request for a file, or stdin for "-". Raises InvalidValue.

    Also returns a description of each secret that is not available locally.
    """
    from frameworks.jobs.core.spec import parse_job

    job = _with_text_dates(textfiles.parse_toml("FILE", _read(file), source=file))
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
    return {"job": job, "secrets": {"env": env, "files": files}, "defaults": defaults()}, missing


def defaults() -> Json:
    """Return the role and user that `mesos-py run` would choose."""
    from mesos_py.scheduler.aio import default_user

    return {"role": default_role(), "user": Defaults.from_environment().user or default_user()}


def _read(file: str) -> str:
    if file != "-":
        return textfiles.read_text("FILE", file, max_bytes=MAX_FILE_BYTES)
    data = sys.stdin.buffer.read(MAX_FILE_BYTES + 1)
    if len(data) > MAX_FILE_BYTES:
        raise InvalidValue("FILE", file, f"is larger than {MAX_FILE_BYTES} bytes")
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


def as_toml(job: Json) -> str:
    """Format a definition as a job file, in which long tables become sections."""
    lines, sections = [], []
    for key, value in ({"name": job["name"], "type": job["type"]} | job).items():
        for line in _pairs({key: value}):
            if isinstance(value, dict) and len(line) > _LINE_WIDTH:
                sections += ["", f"[{key}]", *_pairs(value)]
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
