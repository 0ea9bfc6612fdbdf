"""Read the options that pass secrets without exposing the values on the command line."""

from __future__ import annotations

import base64
import json
import os
from collections.abc import Container, Mapping
from pathlib import Path
from typing import Any, Final

from frameworks.jobs.protocol import Json
from mesos_py.cli.env_option import require_text
from mesos_py.errors import InvalidValue

# The master refuses less, and names its limit. This one only bounds the read of an endless file.
MAX_FILE_BYTES: Final = 512 * 1024


def of_options(options: Mapping[str, Any], plain: Container[str]) -> tuple[Json, Json]:
    """Return the job's fields that name the secrets, and their values. Raises InvalidValue.

    `plain` has the names of the variables that are not secret.
    """
    env = {name: _variable(name, plain) for name in options["secret_env"]}
    sources, files = {}, {}
    for text in options["secret_files"]:
        destination, source = _destination_and_source(text, in_image=options["image"] is not None)
        sources[destination] = _absolute(source)
        files[destination] = base64.b64encode(_read("--secret-file", text, source)).decode()
    values: Json = {"env": env, "files": files}
    named: Json = {"secret_env": list(env), "secret_files": sources}
    if (path := options["registry_config"]) is not None:
        named["registry_config"], values["registry_config"] = (
            _absolute(path),
            _registry_config(path),
        )
    return named, values


def _absolute(source: str) -> str:
    """Return a path under which a rerun finds the same file, whatever its current directory."""
    return os.path.abspath(os.path.expanduser(source))  # noqa: PTH100, PTH111


def _variable(name: str, plain: Container[str]) -> str:
    if "=" in name:
        shown = f"{name.partition('=')[0]}=***"
        raise InvalidValue("--secret-env", shown, "takes only a name; export the value first")
    require_text("--secret-env", name)
    if name in plain:
        raise InvalidValue("--secret-env", name, "is also given with --env")
    if name not in os.environ:
        raise InvalidValue("--secret-env", name, "is not set in the environment")
    try:
        os.environ[name].encode()
    except UnicodeEncodeError:
        raise InvalidValue("--secret-env", name, "must be UTF-8") from None
    return os.environ[name]


def _destination_and_source(text: str, *, in_image: bool) -> tuple[str, str]:
    destination, _, source = text.partition("=")
    if not destination or not source:
        raise InvalidValue("--secret-file", text, "must be DEST=LOCALFILE")
    require_text("--secret-file", text)
    if destination.startswith("/") and not in_image:
        raise InvalidValue("--secret-file", text, "an absolute DEST requires --image")
    return destination, source


def _registry_config(path: str) -> str:
    """Read the registry credentials in a Docker config.json."""
    content = _read("--registry-config", path, path)
    try:
        config = json.loads(content)
    except ValueError, RecursionError:
        raise InvalidValue("--registry-config", path, "is not valid JSON") from None
    auths = config.get("auths") if isinstance(config, dict) else None
    if not isinstance(auths, dict) or not any(auths.values()):
        reason = 'has no credentials in "auths"; credential helpers are not supported'
        raise InvalidValue("--registry-config", path, reason)
    return json.dumps({"auths": auths})


def _read(option: str, text: str, source: str) -> bytes:
    try:
        with Path(source).expanduser().open("rb") as file:
            content = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise InvalidValue(option, text, f"cannot be read: {error.strerror}") from None
    if len(content) > MAX_FILE_BYTES:
        reason = "is too large; a run's command, variables and secrets may have 256 KB in total"
        raise InvalidValue(option, text, reason)
    return content
