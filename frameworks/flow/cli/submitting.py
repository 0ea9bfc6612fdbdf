"""The body of `mesos-py flow submit`: build a job document, send it and wait for the job."""

from __future__ import annotations

import re
import time
from pathlib import Path
from typing import Any, Final

import click

from frameworks.flow.service.client import MAX_JOB_BYTES, JobRefused, QueueClient
from mesos_py.base import umask
from mesos_py.cli.default_names import default_name
from mesos_py.cli.env_option import variables_of
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue, Unavailable

POLL_S: Final = 0.25
_FLAGS: Final = {
    "command": "COMMAND",
    "hosts": "--host",
    "inputs": "--input",
    "retries": "--retry",
    "time_limit": "--time-limit",
    "uris": "--uri",
}


def submit_job(state_dir: Path, options: dict[str, Any], *, wait: bool) -> int:
    """Submit the job that the options describe. With `wait`, return its exit code."""
    file = options.pop("file")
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
    client = QueueClient(state_dir)
    try:
        accepted = client.submit(job)
    except JobRefused as error:
        raise with_flag(error) if _top_field(error) in given else error from None
    for warning in accepted["warnings"]:
        click.echo(f"mesos-py flow submit: warning: {warning}", err=True)
    click.echo(accepted["job"])
    return _wait(client, accepted["job"]) if wait else 0


def input_of(text: str) -> dict[str, Any]:
    """Convert an --input value to an entry of a job's `inputs`."""
    hosts, colon, size = text.rpartition(":")
    if not colon:
        raise InvalidValue("--input", text, "must be HOST[,HOST...]:SIZE, such as node1,node2:2GB")
    return {"hosts": [host.strip() for host in hosts.split(",")], "size": size}


def with_flag(error: InvalidValue) -> InvalidValue:
    """Return the error with the flag in place of the job's field."""
    flag = _FLAGS.get(_top_field(error), f"--{_top_field(error)}")
    return JobRefused(flag, flag + error.message.removeprefix(error.field))


def _top_field(error: InvalidValue) -> str:
    return re.split(r"[.\[]", error.field)[0]


def _fields_of(options: dict[str, Any]) -> dict[str, Any]:
    fields = {key: value for key, value in options.items() if value not in (None, ())}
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
    words = list(command) if isinstance(command, list | tuple) else [command]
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


def _wait(client: QueueClient, job_id: str) -> int:
    reachable = True
    while True:
        try:
            job, reachable = client.job(job_id), True
        except Unavailable as error:
            if reachable:
                click.echo(f"mesos-py flow submit: {error.message}; still waiting", err=True)
            reachable = False
        else:
            if job["exit_code"] is not None:
                break
        time.sleep(POLL_S)
    if job["exit_code"]:
        counts = (
            f"{job['failed'] + job.get('killed', 0)} of {job['instances']} tasks did not finish"
        )
        hint = f"see `mesos-py flow status {job_id}`"
        click.echo(f"mesos-py flow submit: {job['state']}: {counts}; {hint}", err=True)
    return int(job["exit_code"])
