"""Builders for secret variables and files. Errors never include a secret's value."""

from __future__ import annotations

from collections.abc import Mapping

from mesos_py.errors import InvalidValue
from mesos_py.v1.types_pb2 import ContainerInfo, Environment, ExecutorInfo, Secret, TaskInfo, Volume


def secret_variable(name: str, value: str) -> Environment.Variable:
    """Build an environment variable whose value is left out of listings and logs.

    Raises InvalidValue if the name is invalid or the value is not text.
    """
    if not name or "=" in name or "\0" in name:
        raise InvalidValue("secret_env", name.partition("=")[0], "is not a valid variable name")
    field = f"secret_env.{name}"
    if not isinstance(value, str):
        raise InvalidValue(field, "***", "must be a string")
    if "\0" in value:
        raise InvalidValue(field, "***", "must be text without NUL characters")
    secret = _secret(field, value)
    return Environment.Variable(name=name, type=Environment.Variable.SECRET, secret=secret)


def secret_volume(path: str, content: bytes | str) -> Volume:
    """Build a volume that puts `content` in a file that only the task's user can read.

    `path` is relative to the sandbox, or may be absolute if the task has an image. Raises
    InvalidValue if `path` is empty or `content` is neither bytes nor text.
    """
    if not path:
        raise InvalidValue("secret_files", path, "the path must not be empty")
    secret = _secret(f"secret_files.{path}", content)
    source = Volume.Source(type=Volume.Source.SECRET, secret=secret)
    return Volume(container_path=path, mode=Volume.RO, source=source)


def add_secret_files(info: TaskInfo | ExecutorInfo, files: Mapping[str, bytes | str]) -> None:
    """Add secret volumes to the container, creating one without an image if there is none."""
    for path, content in files.items():
        if not info.HasField("container"):
            info.container.type = ContainerInfo.MESOS
        info.container.volumes.append(secret_volume(path, content))


def _secret(field: str, content: object) -> Secret:
    try:
        data = content.encode() if isinstance(content, str) else content
    except UnicodeEncodeError:
        raise InvalidValue(field, "***", "must be UTF-8") from None
    if not isinstance(data, bytes):
        raise InvalidValue(field, "***", "must be bytes or a string")
    return Secret(type=Secret.VALUE, value=Secret.Value(data=data))


__all__ = ["add_secret_files", "secret_variable", "secret_volume"]
