"""Parse the options that pass secrets without exposing the values on the command line."""

from __future__ import annotations

import json
import os
from pathlib import Path
from typing import Final

from mesos_py.builders.secrets import secret_variable, secret_volume
from mesos_py.cli.env_option import require_text
from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import Environment, Volume

# Every instance carries a copy.
MAX_FILE_BYTES: Final = 1024 * 1024


def variable_of(name: str) -> Environment.Variable:
    """Build a secret from the local variable `name`. Raises InvalidValue."""
    if "=" in name:
        shown = f"{name.partition('=')[0]}=***"
        raise InvalidValue("--secret-env", shown, "takes only a name; export the value first")
    require_text("--secret-env", name)
    if name not in os.environ:
        raise InvalidValue("--secret-env", name, "is not set in the environment")
    try:
        return secret_variable(name, os.environ[name])
    except InvalidValue as error:
        raise InvalidValue("--secret-env", name, error.reason) from None


def volume_of(text: str, *, in_image: bool) -> Volume:
    """Build a secret volume from DEST=LOCALFILE. Raises InvalidValue."""
    destination, _, source = text.partition("=")
    if not destination or not source:
        raise InvalidValue("--secret-file", text, "must be DEST=LOCALFILE")
    require_text("--secret-file", destination)
    if destination.startswith("/") and not in_image:
        raise InvalidValue("--secret-file", text, "an absolute DEST requires --image")
    return secret_volume(destination, _read("--secret-file", text, source))


def registry_config_of(path: str) -> bytes:
    """Read the registry credentials in a Docker config.json. Raises InvalidValue."""
    content = _read("--registry-config", path, path)
    try:
        config = json.loads(content)
    except ValueError, RecursionError:
        raise InvalidValue("--registry-config", path, "is not valid JSON") from None
    auths = config.get("auths") if isinstance(config, dict) else None
    if not isinstance(auths, dict) or not any(auths.values()):
        reason = 'has no credentials in "auths"; credential helpers are not supported'
        raise InvalidValue("--registry-config", path, reason)
    return json.dumps({"auths": auths}).encode()


def _read(option: str, text: str, source: str) -> bytes:
    try:
        with Path(source).expanduser().open("rb") as file:
            content = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise InvalidValue(option, text, f"cannot be read: {error.strerror}") from None
    if len(content) > MAX_FILE_BYTES:
        raise InvalidValue(option, text, f"is larger than {MAX_FILE_BYTES} bytes")
    return content
