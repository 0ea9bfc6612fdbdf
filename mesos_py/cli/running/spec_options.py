"""The translation of `mesos-py run`'s options into a `Spec`, for attached and detached runs."""

from __future__ import annotations

import os
import re
from collections.abc import Sequence
from dataclasses import replace
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.base import umask
from mesos_py.cli.default_names import MAX_NAME, default_name
from mesos_py.cli.env_option import require_text, variables_of
from mesos_py.cli.running import stdio_options
from mesos_py.cli.running.container_options import container_of, set_directory
from mesos_py.cli.running.gang_options import gang_flag, together_of
from mesos_py.cli.running.pause_options import is_pausable
from mesos_py.cli.running.resource_options import size_of
from mesos_py.cli.running.stop_options import stopping_of
from mesos_py.cli.uri_option import uri_of
from mesos_py.errors import InvalidValue
from mesos_py.model.task_output import needs_pipes

if TYPE_CHECKING:
    from mesos_py.cli.running.job import Spec
    from mesos_py.v1.types_pb2 import CommandInfo, ContainerInfo, HealthCheck

_INVALID_ID_CHARS: Final = re.compile(r"[^A-Za-z0-9_.-]+")
RETRY_DELAY_S: Final = 0.5


def spec_of(options: dict[str, Any]) -> Spec:
    """Build the job specification from the options. Raises InvalidValue naming the option."""
    from mesos_py.builders.containers import fit
    from mesos_py.cli.running.job import Spec
    from mesos_py.model.task_units import check_priority
    from mesos_py.resources.gpus import parse_gpus
    from mesos_py.scheduler.needs import MIN_TIME_LIMIT_S

    words: Sequence[str] = options["command"]
    shell = options["shell"] if options["shell"] is not None else len(words) == 1
    is_default = words is stdio_options.DEFAULT_SHELL
    if shell and not words:
        raise InvalidValue("--shell", True, "needs a COMMAND")
    program = "shell" if is_default else default_name(words, shell=shell, image=options["image"])
    name = options["name"] or program
    if not name.strip() or len(name) > MAX_NAME:
        raise InvalidValue("--name", name, f"must have 1 to {MAX_NAME} characters")
    each = size_of(options)
    to_run = command_of(words, shell=shell, env=options["env"], uris=options["uris"])
    _pass_umask(to_run)
    container = with_secrets(to_run, container_of(options), options)
    container = stdio_options.with_terminal(to_run, container, options)
    set_directory(to_run, container, options)
    if options["image"] is not None and options["user"]:
        # Set the user on the command, because the framework's user does not override the image's
        # USER.
        to_run.user = options["user"]
    if container is not None:
        fit(to_run, container)
    delay_s = options.get("retry_delay_s")
    if delay_s is not None and not options["retry"]:
        raise InvalidValue("--retry-delay", delay_s, "requires --retry")
    limit_s = options.get("time_limit_s")
    if limit_s is not None and limit_s < MIN_TIME_LIMIT_S:
        raise InvalidValue("--time-limit", limit_s, "must be at least 1ms")
    piped = options.get("pipe")
    return Spec(
        name=name,
        ids=f"{_INVALID_ID_CHARS.sub('_', name)}-{os.urandom(3).hex()}",
        command=to_run,
        container=container,
        each=each,
        instances=options["instances"],
        ports=options["ports"],
        retries=options["retry"],
        retry_delay_s=RETRY_DELAY_S if delay_s is None else delay_s,
        piped=needs_pipes(words) if piped is None else piped,
        health=health_of(options),
        time_limit_s=limit_s,
        stdin=stdio_options.forwards_stdin(options),
        together=together_of(options),
        priority=check_priority("--priority", options.get("priority", 0)),
        preemptible=options.get("preemptible", False),
        pausable=is_pausable(options),
        rerun=options.get("rerun") is not False,
        spread=options.get("spread", False),
        is_gang=bool(gang_flag(options)),
        stopping=stopping_of(options),
        gpu_model=parse_gpus("--gpus", options["gpus"]).model,
        venv=options.get("venv", False),
        outputs=options.get("outputs", ()),
    )


def _pass_umask(to_run: CommandInfo) -> None:
    variables = to_run.environment.variables
    for name, value in umask.variables().items():
        if all(each.name != name for each in variables):
            variables.add(name=name, value=value)


def charged(spec: Spec, *, quiet: bool) -> Spec:
    """Round a run's resources up to the minimum task size, as the job scheduler does."""
    from mesos_py.model.minimum_size import charged_size, rounding_notes

    for note in () if quiet else rounding_notes(spec.each):
        click.echo(f"mesos-py: note: --{note}", err=True)
    return replace(spec, each=charged_size(spec.each))


def with_secrets(
    to_run: CommandInfo, container: ContainerInfo | None, options: dict[str, Any]
) -> ContainerInfo | None:
    """Add secret variables to the command, and return the container with the secret files."""
    from mesos_py.builders.containers import plain_container
    from mesos_py.cli.running.secret_options import variable_of, volume_of

    plain = {each.name for each in to_run.environment.variables}
    for name in options.get("secret_env", ()):
        if name in plain:
            raise InvalidValue("--secret-env", name, "is also given with --env")
        to_run.environment.variables.append(variable_of(name))
    for text in options.get("secret_files", ()):
        container = container if container is not None else plain_container()
        container.volumes.append(volume_of(text, in_image=options["image"] is not None))
    return container


def health_of(options: dict[str, Any]) -> HealthCheck | None:
    """Build the health check from the --health-* options, if any. Raises InvalidValue."""
    from mesos_py.builders.tasks import health_command

    times = {
        f"{name}_s": options[f"health_{name}"] for name in ("delay", "interval", "timeout", "grace")
    }
    failures = options["health_failures"]
    if options["health_cmd"] is None:
        for name, value in {**times, "failures": failures}.items():
            if value is not None:
                option = f"--health-{name.removesuffix('_s')}"
                raise InvalidValue(option, value, "requires --health-cmd")
        return None
    if not options["health_cmd"]:
        raise InvalidValue("--health-cmd", "", "must not be empty")
    return health_command(options["health_cmd"], failures=failures, **times)


def command_of(
    words: Sequence[str], *, shell: bool, env: Sequence[str], uris: Sequence[str] = ()
) -> CommandInfo:
    """Build a CommandInfo from the command's arguments, variables and URIs."""
    from mesos_py.v1.types_pb2 import CommandInfo

    if words and not words[0]:
        raise InvalidValue("COMMAND", words[0], "must not be empty")
    for word in words:
        require_text("COMMAND", word)
    if shell:
        command = CommandInfo(shell=True, value=" ".join(words))
    else:
        command = CommandInfo(shell=False, value=words[0] if words else None, arguments=words)
    command.environment.variables.extend(variables_of(env))
    command.uris.extend(uri_of(text) for text in uris)
    return command
