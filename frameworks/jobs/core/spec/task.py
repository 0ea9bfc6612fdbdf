"""The fields of a job that cannot change without replacing its tasks."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from functools import cached_property, partial
from typing import Any, Final

from frameworks.common import job_fields
from frameworks.jobs.core.spec.files import Files, has_venv, parse_files, parse_outputs
from frameworks.jobs.core.spec.gang import Gang, parse_gang
from frameworks.jobs.core.spec.grid import parse_grid
from frameworks.jobs.core.spec.network import (
    Health,
    Port,
    parse_batch_health,
    parse_health,
    ports_of,
)
from frameworks.jobs.core.spec.paths import task_path
from frameworks.jobs.core.spec.rules import Rules, parse_rules
from frameworks.jobs.core.spec.sidecars import Process, parse_processes
from frameworks.jobs.core.spec.templates import Template, parse_templates
from frameworks.jobs.core.spec.volume import Volume, named_volumes, parse_volumes
from mesos_py.base.ids import check_user_name
from mesos_py.builders import containers, tasks
from mesos_py.config import fields
from mesos_py.errors import InvalidValue
from mesos_py.model.image_runtimes import Runtime, required_runtime
from mesos_py.model.images import has_image
from mesos_py.model.minimum_size import charged_size
from mesos_py.model.mount_links import links_in
from mesos_py.model.task_input import DIGEST, UPLOAD_PREFIX
from mesos_py.resources import Resources
from mesos_py.v1.types_pb2 import CommandInfo, ContainerInfo

_MAX_ENTRIES: Final = 100
_URI_FLAGS: Final = ("extract", "executable", "cache")
_RUNC_PARAMETERS: Final = ("workdir", "w", "entrypoint", "env", "e", "ulimit")
# The fields that make an image run on runc, even on an agent that has Docker.
_RUNC_FIELDS: Final = ("containerizer", "registry_config", "setup", "sidecars", "terminal")
_OWN_VARIABLES: Final = ("MESOS_PY_JOB", "MESOS_PY_RUN", "MESOS_PY_SCHEDULED_TIME")


@dataclass(frozen=True)
class TaskSpec:
    """What an instance runs, and where it may run. Do not modify the protobuf fields."""

    command: str | tuple[str, ...] | None
    size: Resources
    user: str | None
    env: Mapping[str, str]
    uris: tuple[CommandInfo.URI, ...]
    container: ContainerInfo | None
    files: Files | None
    bridged: bool
    volumes: tuple[Volume, ...]
    # The named volumes that hold the state of a service. Marking one as a cache restarts nothing.
    named_volumes: tuple[str, ...] = field(compare=False)
    secret_env: tuple[str, ...]
    secret_files: tuple[str, ...]
    has_registry_config: bool
    templates: tuple[Template, ...]
    expands_variables: bool
    ports: tuple[Port, ...]
    health: Health | None
    rules: Rules
    compat_env: str | None
    # The gang whose members start together. See also `gang`.
    start_gang: Gang | None
    setup: tuple[Process, ...]
    sidecars: tuple[Process, ...]
    has_terminal: bool
    has_venv: bool
    outputs: tuple[str, ...]
    # Whether the task writes to pipes instead of directly to its log files.
    pipe: bool
    grid: Mapping[str, Sequence[str]]
    # For a task without an image, the source and the target of each mount.
    links: tuple[tuple[str, str], ...]

    @cached_property
    def gang(self) -> Gang | None:
        """The gang whose members also fail and restart together."""
        return None if self.start_gang and self.start_gang.independent else self.start_gang

    @cached_property
    def runtime(self) -> Runtime | None:
        """The image runtime that an agent needs for this task."""
        if any(each.image for each in self.setup + self.sidecars):
            return Runtime.RUNC
        return required_runtime(self.container)

    @property
    def is_pinned(self) -> bool:
        """Whether each instance must run on the agent that has its data."""
        return bool(self.volumes or self.named_volumes)

    @property
    def starts_in_sandbox(self) -> bool:
        """Whether the container's working directory should be the sandbox.

        This is true if the job has an image, its own command, and files in the sandbox.
        """
        has_files = any(each.path and each.path[0] != "/" for each in self.templates)
        has_files |= self.files is not None and self.files.has_relative_paths
        has_files |= bool(self.outputs)
        return has_files and self.command is not None and has_image(self.container)

    @property
    def fixed_ports(self) -> set[int]:
        """The host ports that the job requests by number."""
        return {port.host for port in self.ports if port.host}

    @property
    def uploads(self) -> list[str]:
        """The digests of all uploads that the task uses, through its URIs or `files`."""
        values = (each.value for each in self.uris if each.value.startswith(UPLOAD_PREFIX))
        digests = [value.removeprefix(UPLOAD_PREFIX) for value in values]
        return [*digests, self.files.digest] if self.files else digests


def parse_task(job: Mapping[str, Any]) -> TaskSpec:
    """Read the task's fields from a job's table."""
    ports = ports_of(job)
    network = _network(job, ports)
    env = parse_variables("env", job.get("env", {}), ports)
    setup, sidecars = parse_processes(job, partial(parse_variables, ports=ports))
    if "registry_config" in job:
        _check_registry_config(job["registry_config"])
        if "image" not in job and not any(each.image for each in setup + sidecars):
            fields.refuse(job, ["registry_config"], "applies only with image")
    has_command = "command" in job or "image" not in job
    return TaskSpec(
        command=job_fields.command("command", job.get("command")) if has_command else None,
        size=charged_size(job_fields.resources(job)),
        user=check_user_name(fields.name("user", job["user"])) if "user" in job else None,
        env=env,
        uris=fields.items("uris", job.get("uris", []), _MAX_ENTRIES, _uri),
        container=_container(job, network),
        files=parse_files(job),
        bridged=network not in ("host", "none"),
        volumes=parse_volumes(job),
        named_volumes=named_volumes(job) if job["type"] == "service" else (),
        secret_env=_secret_env(job.get("secret_env", []), env, ports),
        secret_files=tuple(
            task_path("secret_files", path, job)
            for path in sorted(fields.texts("secret_files", job.get("secret_files", {})))
        ),
        has_registry_config="registry_config" in job,
        templates=_templates(job, ports),
        expands_variables=fields.boolean("expand_variables", job.get("expand_variables", False)),
        ports=ports,
        health=_health(job, ports) if "health" in job else None,
        rules=parse_rules(job),
        compat_env=_compat_env(job["compat_env"]) if "compat_env" in job else None,
        start_gang=parse_gang(job.get("gang", False), network),
        setup=setup,
        sidecars=sidecars,
        has_terminal=fields.boolean("terminal", job.get("terminal", False)),
        has_venv=has_venv(job),
        outputs=parse_outputs(job),
        pipe=fields.boolean("pipe", job["pipe"]) if "pipe" in job else True,
        grid=parse_grid(job),
        links=() if "image" in job else _links(job),
    )


def _health(job: Mapping[str, Any], ports: Sequence[Port]) -> Health:
    if job["type"] == "batch":
        return parse_batch_health(job["health"], ports)
    return parse_health(job["health"], ports, is_marathon=job.get("compat_env") == "marathon")


def parse_variables(where: str, value: object, ports: Sequence[Port] = ()) -> dict[str, str]:
    """Validate environment variables, and reject names that the scheduler would overwrite."""
    env = job_fields.variables(where, value)
    for name in (*_OWN_VARIABLES, *(port.variable for port in ports)):
        if name in env:
            raise InvalidValue(where, name, "is set by the scheduler")
    return env


def _templates(job: Mapping[str, Any], ports: Sequence[Port]) -> tuple[Template, ...]:
    found = parse_templates(job, [*job.get("env", ()), *job.get("secret_env", ())])
    parse_variables("templates.env", {each.variable: "" for each in found if each.variable}, ports)
    return found


def _compat_env(value: object) -> str:
    return fields.choice("compat_env", value, "marathon", "chronos")


def _secret_env(value: object, env: Mapping[str, str], ports: Sequence[Port]) -> tuple[str, ...]:
    # Mask the value in the error, because a wrong entry may contain the secret itself.
    if not isinstance(value, list) or not all(isinstance(e, str) and "=" not in e for e in value):
        raise InvalidValue("secret_env", "***", "must be a list of variable names, without values")
    names = sorted(parse_variables("secret_env", dict.fromkeys(value, ""), ports))
    for name in names:
        if name in env:
            raise InvalidValue("secret_env", name, "is also in env")
    return tuple(names)


def _check_registry_config(value: object) -> None:
    # Mask the value in the error, because a wrong value may contain the credentials.
    if not fields.is_name(value) or "{" in str(value):
        raise InvalidValue("registry_config", "***", "must be the path of a Docker config.json")


def _network(job: Mapping[str, Any], ports: Sequence[Port]) -> str:
    mapped = any(port.container for port in ports)
    network = fields.name("network", job.get("network", "bridge" if mapped else "host"))
    if network == "host" and mapped:
        raise InvalidValue("network", network, "cannot map ports; remove ports.container")
    if network == "none" and ports:
        raise InvalidValue("network", network, "cannot have ports")
    return network


def _container(job: Mapping[str, Any], network: str) -> ContainerInfo | None:
    container = _image(job, network) if "image" in job else _plain(job, network)
    if limits := _rlimits(job.get("rlimits", {})):
        container = containers.plain_container() if container is None else container
        container.rlimit_info.CopyFrom(containers.rlimit_info(limits))
    return container


def _rlimits(value: object) -> dict[str, containers.Limit]:
    limits: dict[str, containers.Limit] = {}
    for name, given in sorted(fields.table("rlimits", value).items()):
        if name.lower() in limits:
            raise InvalidValue("rlimits", name, "is given twice")
        try:
            limits[name.lower()] = containers.parse_rlimit(f"{name}={given}")[1]
        except InvalidValue as error:
            raise InvalidValue(f"rlimits.{name}", given, error.reason) from None
    return limits


def _plain(job: Mapping[str, Any], network: str) -> ContainerInfo | None:
    fields.refuse(job, ("docker", "containerizer"), "applies only with image")
    if fields.choice("network", network, "host", "bridge", "none") == "host":
        return None
    return containers.plain_container(network="mesos-py" if network == "bridge" else network)


def _links(job: Mapping[str, Any]) -> tuple[tuple[str, str], ...]:
    mounts = fields.items("mounts", job.get("mounts", []), _MAX_ENTRIES, job_fields.mount)
    for text in mounts:
        if not links_in([text]):
            reason = "applies only with image, except for a plain link such as /data/sets:data"
            raise InvalidValue("mounts", text, reason)
        if text.endswith(":ro"):
            raise InvalidValue("mounts", text, "is a link without an image, so it cannot have :ro")
    links = tuple(links_in(mounts))
    for position, (_, target) in enumerate(links):
        task_path("mounts", target, job)
        # Otherwise the inner link would be created in the agent's folder.
        if any(f"{target}/".startswith(f"{e[1]}/") for n, e in enumerate(links) if n != position):
            raise InvalidValue("mounts", target, "is at or below the target of another mount")
    return links


def _image(job: Mapping[str, Any], network: str) -> ContainerInfo:
    given = fields.table(
        "docker", job.get("docker", {}), ("force_pull", "privileged", "parameters")
    )
    image = fields.name("image", job["image"])
    volumes = fields.items("mounts", job.get("mounts", []), _MAX_ENTRIES, job_fields.mount)
    force_pull = fields.boolean("docker.force_pull", given.get("force_pull", False))
    parameters = fields.items(
        "docker.parameters", given.get("parameters", []), _MAX_ENTRIES, _parameter
    )
    privileged = fields.boolean("docker.privileged", given.get("privileged", False))
    fields.choice("containerizer", job.get("containerizer", "runc"), "runc")
    if (selector := _runc_selector(job)) is None:
        return containers.docker_container(
            image,
            network=network,
            volumes=volumes,
            parameters=parameters,
            privileged=privileged,
            force_pull=force_pull,
        )
    reason = f"needs Docker, but {selector} selects runc"
    if privileged:
        raise InvalidValue("docker.privileged", privileged, reason)
    container = containers.image_container(
        image, network=network, volumes=volumes, force_pull=force_pull
    )
    for key, value in parameters:
        if key not in _RUNC_PARAMETERS:
            raise InvalidValue("docker.parameters", key, reason)
        container.docker.parameters.add(key=key, value=value)
    return container


def _runc_selector(job: Mapping[str, Any]) -> str | None:
    return next((key for key in _RUNC_FIELDS if job.get(key, []) not in ([], False)), None)


def _parameter(where: str, value: object) -> tuple[str, str]:
    key, equals, setting = fields.text(where, value).partition("=")
    if not key or not equals:
        raise InvalidValue(where, value, "must be OPTION=VALUE")
    return key, setting


def _uri(where: str, value: object) -> CommandInfo.URI:
    given = {"uri": fields.name(where, value)} if isinstance(value, str) else value
    given = fields.table(where, given, ("uri", "output_file", *_URI_FLAGS))
    uri = fields.name(f"{where}.uri", given.get("uri"))
    is_upload = uri.startswith(UPLOAD_PREFIX)
    if is_upload and not DIGEST.fullmatch(uri.removeprefix(UPLOAD_PREFIX)):
        raise InvalidValue(where, uri, "must name an upload by its SHA-256")
    options: dict[str, Any] = {"cache": is_upload}
    options |= {k: fields.boolean(f"{where}.{k}", given[k]) for k in _URI_FLAGS if k in given}
    if "output_file" in given:
        options["output_file"] = task_path(f"{where}.output_file", given["output_file"], {})
    return tasks.uri(uri, **options)
