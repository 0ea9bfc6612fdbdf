"""Build the job document of `flow submit` and `flow run` from a job file and options."""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, Final

import click

from frameworks.flow.service.client import MAX_JOB_BYTES, JobRefused
from mesos_py.base import umask
from mesos_py.cli.default_names import default_name
from mesos_py.cli.env_option import variables_of
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue

# The option that sets each field.
_OPTIONS: Final = {
    "bandwidth": "--bandwidth",
    "command": "COMMAND",
    "cpus": "--cpus",
    "disk": "--disk",
    "env": "--env",
    "gpus": "--gpus",
    "hosts": "--host",
    "image": "--image",
    "inputs": "--input",
    "instances": "--instances",
    "mem": "--mem",
    "name": "--name",
    "priority": "--priority",
    "restartable": "--restartable",
    "retries": "--retry",
    "time_limit": "--time-limit",
    "uris": "--uri",
}


@dataclass(frozen=True)
class Document:
    """A job that has not been validated yet.

    Attributes:
        fields: The job, in the form of a decoded job file.
        from_options: The fields that were given on the command line.
    """

    fields: dict[str, Any]
    from_options: frozenset[str]

    @contextlib.contextmanager
    def naming_options(self) -> Iterator[None]:
        """Make an InvalidValue name the option instead of the field, if an option set the value."""
        try:
            yield
        except InvalidValue as error:
            field = re.split(r"[.\[]", error.field)[0]
            if field not in self.from_options:
                raise
            option = _OPTIONS[field]
            raise JobRefused(option, option + error.message.removeprefix(error.field)) from None


def document_of(options: Mapping[str, Any]) -> Document:
    """Combine the values of `job_options`. Raises InvalidValue and click.UsageError."""
    file = options["file"]
    if file is None and not options["command"]:
        raise click.UsageError("give a COMMAND or --file")
    job, given = {} if file is None else _read_file(file), _fields_of(options)
    if "env" in given and isinstance(job.get("env"), dict):
        given["env"] = job["env"] | given["env"]
    job |= given
    if (private := umask.variables()) and isinstance(env := job.get("env", {}), dict):
        job["env"] = private | env
    if "name" not in job:
        job["name"] = _default_name(job.get("command"))
    return Document(job, frozenset(given))


def input_of(text: str) -> dict[str, Any]:
    """Convert an --input value to an entry of a job's `inputs`."""
    hosts, colon, size = text.rpartition(":")
    if not colon:
        raise InvalidValue("--input", text, "must be HOST[,HOST...]:SIZE, such as node1,node2:2GB")
    return {"hosts": [host.strip() for host in hosts.split(",")], "size": size}


def _fields_of(options: Mapping[str, Any]) -> dict[str, Any]:
    fields: dict[str, Any] = {
        field: list(value) if isinstance(value, tuple) else value
        for field in _OPTIONS
        if (value := options[field]) not in (None, ())
    }
    if len(fields.get("command", ())) == 1:
        fields["command"] = fields["command"][0]
    if str(fields.get("gpus")).isdecimal():
        fields["gpus"] = int(fields["gpus"])
    if "env" in fields:
        fields["env"] = {each.name: each.value for each in variables_of(fields["env"])}
    if "inputs" in fields:
        fields["inputs"] = [input_of(text) for text in fields["inputs"]]
    return fields


def _default_name(command: object) -> str:
    words = command if isinstance(command, list) else [command]
    if not words or not isinstance(words[0], str) or not words[0].strip():
        return "job"
    name = default_name([words[0]], shell=isinstance(command, str))
    return name.strip() if name.isprintable() and name.strip() else "job"


def _read_file(path: str) -> dict[str, Any]:
    text = textfiles.read_text("--file", path, max_bytes=MAX_JOB_BYTES)
    if not (path.lower().endswith(".json") or text.lstrip().startswith("{")):
        return textfiles.parse_toml("--file", text, source=path)
    content = textfiles.parse_strict_json("--file", text, source=path, max_items=MAX_JOB_BYTES)
    if not isinstance(content, dict):
        raise InvalidValue("--file", path, "must contain a JSON object")
    return content
