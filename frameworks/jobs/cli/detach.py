"""The submission of `mesos-py run --detach` as a batch job."""

from __future__ import annotations

import base64
import re
import secrets
from dataclasses import asdict
from functools import partial
from typing import TYPE_CHECKING, Any, Final

import click

from frameworks.common.job_fields import AMOUNTS
from frameworks.jobs.cli.connection import connect
from frameworks.jobs.cli.job_file import defaults
from frameworks.jobs.cli.submissions import targets
from frameworks.jobs.client import JobClient
from frameworks.jobs.core.spec import parse_job
from frameworks.jobs.protocol import Json
from mesos_py.base.ids import check_role
from mesos_py.cli.bare_numbers import MAX_DOUBTFUL_MB
from mesos_py.cli.notify_options import notify_field
from mesos_py.cli.output import printable
from mesos_py.cli.queue_options import QUEUE_OPTIONS
from mesos_py.cli.running import local_files, stdio_options
from mesos_py.cli.running.detach_options import DETACH_OPTIONS
from mesos_py.cli.running.gang_options import topology_of
from mesos_py.cli.running.spec_options import spec_of
from mesos_py.cli.upload_option import uploaded
from mesos_py.config.types import duration_text, resource_size
from mesos_py.errors import InvalidValue, TooLarge, Unavailable
from mesos_py.model.task_units import is_short
from mesos_py.resources.gpus import GpuRequest, parse_gpus

if TYPE_CHECKING:
    from mesos_py.cli.running.job import Spec
    from mesos_py.v1.types_pb2 import CommandInfo

PROGRAM: Final = "mesos-py run"
DELETE_AFTER: Final = "7d"
_TIMEOUT_S: Final = 10.0
_MAX_STEM: Final = 80

# The options of `run` that --detach supports. All other options are rejected, including any added
# to `run` later.
_MAPPED: Final = frozenset(
    {"command", "shell", "name", "instances", "cpus", "mem", "disk", "gpus", "role", "user"}
    | {"env", "secret_env", "secret_files", "uris", "uploads", "upload_exclude", "chdir"}
    | {"image", "volumes", "network", "pull", "own_network", "hosts", "retry", "time_limit_s"}
    | {"together", "torch", "per_agent", "until_leader_exits", "resources"}
    | {"containerizer", "registry_config", "priority", "preemptible", "pausable"}
    | {"spread", "same", "prefer_same", "kill_signal", "kill_grace_s", "time_limit_notice"}
    | {"project", "outputs"}
    | {"master", "detach", "quiet", "rerun", "kill_mode", "rlimits", *DETACH_OPTIONS}
)
_ADVICE: Final = {
    "ports": "run a service with `mesos-py job apply`",
    "health_cmd": "run a service with `mesos-py job apply`",
    "gang": "use --together",
    "interactive": "send input with --upload",
    "timeout_s": "use --time-limit",
    "prefix": "pass it to `mesos-py job logs`",
}
_OPTION_OF_FIELD: Final = {
    "retries": "--retry",
    "timeout": "--time-limit",
    "kill_grace": "--kill-grace",
    "mounts": "--volume",
    "rlimits": "--rlimit",
    "uris": "--uri",
    "resources": "--resource",
    "gang": "--per-agent",
    "require": "--host",
    "secret_files": "--secret-file",
    "command": "COMMAND",
}


def submit(master: str | None, options: dict[str, Any]) -> None:
    """Submit the options of `run` as a new job and print its name. Raises MesosPyError."""
    _refuse_unmapped(click.get_current_context())
    name, change, notes = queue(master, options, {}, PROGRAM)
    click.echo(name)
    for text in change["warnings"]:
        _say(f"warning: {text}")
    if stdio_options.has_data(0):
        _say("warning: tasks do not get your stdin; use --upload, or </dev/null")
    if options["quiet"]:
        return
    if "number" in change:
        _say(f"submission {change['number']}")
    for text in notes:
        _say(text)
    handle = change.get("number", name)
    _say(f"see `mesos-py job status {handle}` and `mesos-py job logs -f {handle}`")


def queue(
    master: str | None, options: dict[str, Any], fields: Json, program: str
) -> tuple[str, Json, list[str]]:
    """Submit the options of `run`, with further job `fields`. Raises MesosPyError.

    Returns the job's name, the master's reply, and notes for the user.
    """
    spec = spec_of(options)
    request, files = _request_of(spec, options), local_files.files_of(options)
    request["job"] |= fields
    if "terminal" in fields and options["image"]:
        # An image's ENTRYPOINT need not run its arguments.
        request["job"].setdefault("docker", {}).setdefault("parameters", []).append("entrypoint=")
    job, quiet = request["job"], options["quiet"]
    name = job["name"]
    with connect(master, _TIMEOUT_S) as client:
        after = [asdict(each) for each in targets.dependencies(client, options["after"])]
        controls = {key: options[key] for key in QUEUE_OPTIONS if options[key]}
        controls |= {"after": after} if after else {}
        post = partial(_post, client, request, printable(spec.name).strip() or name, controls)
        # Do a dry run first, so that a rejected job fails before a long upload.
        plan = post(dry_run=True)
        with uploaded(
            files.paths,
            files.exclude,
            master,
            user=job["user"],
            program=program,
            quiet=quiet,
            durable=True,
            project=files.project,
            outputs=spec.outputs,
        ) as uris:
            if uris:
                job["uris"] = [*job.get("uris", ()), *uris]
            try:
                change = post(dry_run=False)
            except Unavailable, KeyboardInterrupt:
                check = f"check with `mesos-py job status {name}`"
                _say(f"the job may have been stored; {check}", program)
                raise
    notes = [f"note: {files.hint}"] if files.hint else []
    if plan["unplaced"] >= job["instances"] and controls.keys() <= {"front"}:
        notes.append(_without_room(plan, options["time_limit_s"]))
    return name, change, notes


def _post(client: JobClient, request: Json, name: str, controls: Json, *, dry_run: bool) -> Json:
    """Queue the job through /submissions, or as a plain batch job if it is too large for that."""
    job, body, warnings = request["job"], request | {"dry_run": dry_run}, []
    own = {"job": job | {"name": name}, "job_name": job["name"], "after": [], **controls}
    try:
        return dict(client.request("POST", "/submissions", body=body | own))
    except InvalidValue as error:
        if error.field.partition(".")[0] not in ("timeout", "notify"):
            raise
        raise _naming_option(error) from None
    except TooLarge as error:
        if controls or "terminal" in job:
            raise
        warnings.append(f"this job has no submission number or records per index: {error.message}")
    change = dict(client.request("POST", "/jobs", body=body | {"if_version": 0}))
    return change | {"warnings": warnings + change["warnings"]}


def _without_room(plan: Json, limit_s: float | None) -> str:
    """Return the message for a job that does not fit on the free resources.

    The message says only that the job "may" start, because the client cannot know whether the
    master will lend it the CPUs of other tasks.
    """
    reason = plan["unplaced_reason"]
    if not plan["lacks_cpus"]:
        return f"waiting: {reason}"
    if is_short(limit_s):
        return f"no room is free ({reason}), but the job may start now by borrowing CPUs"
    return f"waiting: {reason}; --time-limit 10m may start it now, by borrowing CPUs"


def _say(text: str, program: str = PROGRAM) -> None:
    click.echo(f"{program}: {printable(text)}", err=True)


def _refuse_unmapped(ctx: click.Context) -> None:
    for parameter in ctx.command.params:
        key = parameter.name or ""
        is_given = ctx.get_parameter_source(key) is click.core.ParameterSource.COMMANDLINE
        if is_given and key not in _MAPPED:
            value = ctx.params[key]
            option = (parameter.secondary_opts if value is False else parameter.opts)[-1]
            advice = f"; {_ADVICE[key]}" if key in _ADVICE else ""
            raise click.UsageError(f"{option} cannot be used with --detach{advice}", ctx)


def _size_of(option: str, typed: object) -> float | str:
    """Return a size in MB. A small one gets its unit, or the master would repeat `run`'s note."""
    size = resource_size.read_field(option, typed)
    return f"{size:g}MB" if 1 <= size <= MAX_DOUBTFUL_MB else size


def _request_of(spec: Spec, options: dict[str, Any]) -> Json:
    """Build the jobs API request, without the upload. Raises InvalidValue naming the option."""
    variables = spec.command.environment.variables
    env = {
        each.name: each.secret.value.data.decode() for each in variables if each.HasField("secret")
    }
    files = {
        each.container_path: base64.b64encode(each.source.secret.value.data).decode()
        for each in (spec.container.volumes if spec.container is not None else ())
        if each.source.HasField("secret")
    }
    if "" in options["hosts"]:
        raise InvalidValue("--host", "", "must not be empty")
    stem = re.sub(r"[^A-Za-z0-9_.-]+", "_", spec.name).strip("_.-")[:_MAX_STEM] or "run"
    job = {
        "name": f"{stem}-{secrets.token_hex(4)}",
        "type": "batch",
        "instances": spec.instances,
        "cpus": options["cpus"],
        "role": check_role("--role", options["role"]),
        "user": options["user"] or defaults()["user"],
        "delete_after": DELETE_AFTER,
    }
    if options["mem"] is not None:
        job["mem"] = _size_of("--mem", options["mem"])
    gpus = parse_gpus("--gpus", options["gpus"])
    optional = {
        "command": _command_of(spec),
        "rlimits": dict(each.split("=", 1) for each in options["rlimits"]),
        "disk": _size_of("--disk", options["disk"]),
        "gpus": gpus.number if gpus == GpuRequest(gpus.number) else options["gpus"],
        "resources": {
            k: n / 1000 for k, n in spec.each.scalars.items() if k not in (*AMOUNTS, gpus.resource)
        },
        "gang": _gang_of(spec, options),
        "spread": spec.spread and "hostname",
        "env": {each.name: each.value for each in variables if each.name not in env},
        "secret_env": list(env),
        "secret_files": dict(each.split("=", 1) for each in options["secret_files"]),
        "uris": [_uri_of(each) for each in spec.command.uris],
        "venv": spec.venv,
        "outputs": list(spec.outputs),
        "image": options["image"],
        "docker": _docker_of(spec, pull=options["pull"]),
        "containerizer": options["containerizer"],
        "registry_config": options["registry_config"],
        "mounts": list(options["volumes"]),
        "network": "bridge" if options["own_network"] else options["network"],
        "require": options["hosts"] and {"hostname": "|".join(map(re.escape, options["hosts"]))},
        "retries": spec.retries,
        "priority": spec.priority,
        "preemptible": spec.preemptible,
        "timeout": spec.time_limit_s and duration_text(spec.time_limit_s),
        "kill_signal": spec.stopping and spec.stopping.signal,
        "kill_grace": options["kill_grace_s"] is not None and duration_text(spec.grace_s),
        "notify": notify_field(options),
        "timeout_notice": options["time_limit_notice"],
    }
    job |= {key: value for key, value in optional.items() if value}
    for key in ("pausable", "max_failures", "rerun", "preemption_signal", "kill_mode"):
        if options[key] is not None:
            job[key] = options[key]
    try:
        parse_job(job)
    except InvalidValue as error:
        raise _naming_option(error) from None
    values: Json = {"env": env, "files": files}
    if spec.container is not None and "registry_config" in job:
        content = spec.container.mesos.image.docker.config.value.data
        values["registry_config"] = content.decode("utf-8-sig", errors="replace")
    return {"job": job, "secrets": values}


def _naming_option(error: InvalidValue) -> InvalidValue:
    """Convert an error about a job's field to an error about the option that sets the field."""
    field = re.split(r"[.\[]", error.field.replace("notify.", "notify_"))[0]
    option = f"--{field.replace('_', '-')}" if field in _MAPPED else error.field
    return InvalidValue(_OPTION_OF_FIELD.get(field, option), error.value, error.reason)


def _command_of(spec: Spec) -> str | list[str]:
    command = spec.command
    if command.shell:
        return command.value
    if not command.value:
        return list(command.arguments)
    # `arguments` starts with the program's name, except in a Docker container.
    is_docker = spec.container is not None and spec.container.type == spec.container.DOCKER
    return [command.value, *command.arguments[0 if is_docker else 1 :]]


def _gang_of(spec: Spec, options: dict[str, Any]) -> Json | bool:
    topology = topology_of(options)
    if spec.together is None:
        return False
    fields = asdict(spec.together)
    if topology is not None:
        fields["prefer_same" if topology.is_preferred else "same"] = topology.attribute
    return {key: value for key, value in fields.items() if value} or True


def _docker_of(spec: Spec, *, pull: bool) -> Json:
    if spec.container is None:
        return {}
    docker = spec.container.docker
    parameters = [f"{each.key}={each.value}" for each in docker.parameters]
    fields = {"force_pull": pull, "parameters": parameters}
    return {key: value for key, value in fields.items() if value}


def _uri_of(uri: CommandInfo.URI) -> Json:
    flags = {"extract": uri.extract, "executable": uri.executable, "cache": uri.cache}
    return (
        {"uri": uri.value} | flags | ({"output_file": uri.output_file} if uri.output_file else {})
    )
