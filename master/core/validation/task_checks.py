"""Validate tasks and executors, raising InvalidValue with the offending field.

The rules follow Mesos v1, src/master/validation.cpp.
"""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from typing import Final, Literal

from master.core.state.records import Executor, Framework
from mesos_py.base.enums import name_of
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, TooLarge
from mesos_py.model import output_paths
from mesos_py.model.check_specs import check_plan, health_plan
from mesos_py.model.executor_equality import same_executor
from mesos_py.model.images import has_image
from mesos_py.model.minimum_size import MINIMUM
from mesos_py.model.sidecars import check_processes, processes_of
from mesos_py.model.stopping import check_kill_policy
from mesos_py.model.task_units import check_unit_labels
from mesos_py.policy import RolePolicy, ancestors
from mesos_py.resources import Resources
from mesos_py.resources.scalars import to_milli
from mesos_py.resources.vector import EMPTY, milli_text
from mesos_py.security.redaction import redacted
from mesos_py.v1 import types_pb2 as pb

_LIMITABLE = ("cpus", "mem")
_VOLUME_SOURCES: Final[tuple[Literal["host_path", "image", "source"], ...]] = (
    "host_path",
    "image",
    "source",
)


_BASIC_FIELDS: Final = frozenset(
    pb.TaskInfo.DESCRIPTOR.fields_by_name[name]
    for name in ("name", "task_id", "agent_id", "resources", "command")
)


def check_task(
    framework: Framework,
    task: pb.TaskInfo,
    agent_id: str,
    role: str,
    max_bytes: int,
    *,
    in_group: bool = False,
) -> tuple[str, Resources, str, bool]:
    """Validate a task for `role`, except for resource availability.

    A task `in_group` may have both a command and an executor. Returns the task's ID, its resources,
    the user of its command, and whether it has only a name, IDs, resources and a command.
    """
    # One `ListFields` call is faster than testing each optional field. Holding the result also
    # keeps protobuf from creating a new Python wrapper at each access to a submessage.
    fields = dict(task.ListFields())
    basic = _BASIC_FIELDS.issuperset(fields)
    task_id = check_id("task_id", task.task_id.value)
    if task_id in framework.tasks:
        raise InvalidValue("task_id", task_id, "a task with this id has not ended yet")
    if task_id in framework.unreachable_tasks:
        raise InvalidValue("task_id", task_id, "a task with this id is on an unreachable agent")
    if task.agent_id.value != agent_id:
        raise InvalidValue("agent_id", task.agent_id.value, f"the offers are for agent {agent_id}")
    size = task.ByteSize()
    if size > max_bytes:
        raise TooLarge(f"the task is {size} bytes; the limit is {max_bytes}", field="task")
    has_command = task.HasField("command")
    if has_command == (not basic and task.HasField("executor")) and not in_group:
        has = "both" if has_command else "neither"
        raise InvalidValue("command", has, "exactly one of command and executor must be given")
    messages = task.resources[:]
    resources = Resources.from_proto("resources", messages)
    if len(messages) > len(resources.scalars):
        _refuse_rounded_away("resources", messages)
    if not resources:
        raise InvalidValue("resources", "", "a task must ask for some resources")
    user = _check_command("command", task) if has_command else ""
    if not basic:
        _check_optional_fields(task, resources)
    _require_role(messages, role)
    return task_id, resources, user, basic


def check_chargeable(container: Resources, role: str, policies: Mapping[str, RolePolicy]) -> None:
    """Raise InvalidValue if a container requests less than the minimum of a limited resource.

    Every container may use `MINIMUM`, so smaller requests would let a role exceed its limit.
    """
    for name, least in MINIMUM.scalars.items():
        if (asked := container.plain.scalars.get(name, 0)) >= least:
            continue
        for each in ancestors(role):
            if each in policies and name in {*policies[each].limit, *policies[each].user_limit}:
                reason = (
                    f"must be at least {milli_text(least)}, because every container may use that "
                    f"much and role {each!r} has a limit on {name}"
                )
                raise InvalidValue(f"resources.{name}", milli_text(asked), reason)


def _refuse_rounded_away(field: str, messages: Sequence[pb.Resource]) -> None:
    """Raise InvalidValue if a positive request for CPUs or memory rounds down to zero."""
    for name in ("cpus", "mem"):
        amounts = [each.scalar.value for each in messages if each.name == name]
        if (largest := max(amounts, default=0)) > 0:
            to_milli(f"{field}.{name}", largest)


def _check_optional_fields(task: pb.TaskInfo, resources: Resources) -> None:
    _check_volumes("container", task.container)
    _check_durations(task)
    _check_scheduling_facts(task)
    if task.outputs:
        output_paths.parse("outputs", task.outputs)
    if len(task.outputs_from) > output_paths.MAX_SOURCES:
        reason = f"must have at most {output_paths.MAX_SOURCES} entries"
        raise InvalidValue("outputs_from", len(task.outputs_from), reason)
    if task.venv and has_image(task.container):
        raise InvalidValue("venv", True, "cannot be combined with an image")
    if task.setup or task.sidecars:
        check_processes(task)
        for where, each in processes_of(task):
            _check_command(f"{where}.command", each)
    if task.HasField("health_check"):
        health_plan("health_check", task.health_check)
    if task.HasField("check"):
        check_plan("check", task.check)
    if task.limits:
        for name, limit in task.limits.items():
            _check_limit(name, limit.value, resources)


def _require_role(resources: list[pb.Resource], role: str) -> None:
    """Raise InvalidValue if the resources are allocated to a different role."""
    for resource in resources:
        if not resource.HasField("allocation_info"):
            continue
        given = resource.allocation_info.role
        if given not in ("", role):
            raise InvalidValue(
                f"resources.{resource.name}.allocation_info.role",
                given,
                f"the offers are for {role}",
            )


def executor_resources(
    framework: Framework,
    executor: pb.ExecutorInfo,
    running: Executor | None,
    *,
    in_group: bool = False,
) -> Resources:
    """Validate an executor and return its resources, or EMPTY if it is already running.

    If `in_group`, its type is checked by `group_checks` instead.
    """
    executor_id = check_id("executor.executor_id", executor.executor_id.value)
    if not in_group and executor.type not in (pb.ExecutorInfo.UNKNOWN, pb.ExecutorInfo.CUSTOM):
        given = name_of(pb.ExecutorInfo.Type, executor.type)
        raise InvalidValue("executor.type", given, "must be CUSTOM for a LAUNCH")
    owner = executor.framework_id.value
    if owner not in ("", framework.framework_id):
        raise InvalidValue("executor.framework_id", owner, "is not this framework's id")
    if executor.type != pb.ExecutorInfo.DEFAULT:
        if not executor.HasField("command"):
            raise InvalidValue("executor.command", "", "is missing")
        _check_command("executor.command", executor)
    _refuse_rounded_away("executor.resources", executor.resources)
    _check_volumes("executor.container", executor.container)
    _check_grace_period("executor.shutdown_grace_period", executor, "shutdown_grace_period")
    if running is not None:
        executor.framework_id.value = framework.framework_id
        if not same_executor(running.info, redacted(executor)):
            raise InvalidValue(
                "executor.executor_id",
                executor_id,
                "an executor with this id and a different ExecutorInfo runs on the agent",
            )
        return EMPTY
    if not executor.resources:
        return EMPTY
    return Resources.from_proto("executor.resources", executor.resources)


def _check_command(field: str, owner: pb.TaskInfo | pb.ExecutorInfo | pb.TaskProcess) -> str:
    """Validate a command and return its user."""
    command = owner.command
    value, user, arguments = command.value, command.user, command.arguments[:]
    if not value:
        is_shell = command.shell or not command.HasField("shell")
        # A non-shell command may be empty if the container image's entrypoint can supply it.
        if is_shell or not (arguments or _names_image(owner)):
            raise InvalidValue(f"{field}.value", value, "must not be empty")
    for text in (value, user, *arguments):
        if "\0" in text:
            raise InvalidValue(field, text, "must not contain a NUL character")
    if not command.HasField("environment"):
        return user
    for variable in command.environment.variables:
        where = f"{field}.environment.{variable.name}"
        if not variable.name or "=" in variable.name or "\0" in variable.name + variable.value:
            raise InvalidValue(where, variable.name, "has an invalid name or value")
        _check_variable(where, variable)
    return user


def _names_image(owner: pb.TaskInfo | pb.ExecutorInfo | pb.TaskProcess) -> bool:
    if isinstance(owner, pb.TaskProcess):
        return owner.HasField("image")
    return has_image(owner.container)


def _check_variable(field: str, variable: pb.Environment.Variable) -> None:
    if variable.type == pb.Environment.Variable.SECRET:
        if variable.HasField("value"):
            raise InvalidValue(field, "***", "a SECRET must not also have a value")
        data = _secret_data(f"{field}.secret", variable.secret)
        if b"\0" in data or data.decode(errors="replace").encode() != data:
            raise InvalidValue(field, "***", "must be UTF-8 text without NUL characters")
    elif variable.HasField("type") and variable.type != pb.Environment.Variable.VALUE:
        given = name_of(pb.Environment.Variable.Type, variable.type)
        raise InvalidValue(field, given, "must be a VALUE or a SECRET")
    elif variable.HasField("secret"):
        raise InvalidValue(field, "***", "has a secret, so its type must be SECRET")
    elif not variable.HasField("value"):
        raise InvalidValue(field, "", "the value is missing")


def _secret_data(field: str, secret: pb.Secret) -> bytes:
    if secret.type != pb.Secret.VALUE:
        given = name_of(pb.Secret.Type, secret.type)
        raise InvalidValue(f"{field}.type", given, "must be VALUE; there is no secret store")
    if not secret.HasField("value"):
        raise InvalidValue(f"{field}.value", "", "is missing")
    return secret.value.data


def _check_volumes(field: str, container: pb.ContainerInfo) -> None:
    """Validate the structure of container volumes; the agent checks the rest."""
    for number, volume in enumerate(container.volumes):
        where = f"{field}.volumes[{number}]"
        given = [name for name in _VOLUME_SOURCES if volume.HasField(name)]
        if len(given) != 1:
            text = f"must have exactly one of {', '.join(_VOLUME_SOURCES)}"
            raise InvalidValue(where, ", ".join(given), text)
        source = volume.source
        if given == ["source"] and source.type == pb.Volume.Source.UNKNOWN:
            raise InvalidValue(f"{where}.source.type", "UNKNOWN", "is required")
        if source.type == pb.Volume.Source.SECRET:
            _secret_data(f"{where}.source.secret", source.secret)
        of_sandbox = source.type == pb.Volume.Source.SANDBOX_PATH
        if of_sandbox and not source.HasField("sandbox_path"):
            text = "is missing; the type is SANDBOX_PATH"
            raise InvalidValue(f"{where}.source.sandbox_path", "", text)
        if source.type == pb.Volume.Source.DOCKER_VOLUME and not source.docker_volume.name:
            text = "is missing; the type is DOCKER_VOLUME"
            raise InvalidValue(f"{where}.source.docker_volume.name", "", text)


def _check_durations(task: pb.TaskInfo) -> None:
    if task.HasField("kill_policy"):
        check_kill_policy(task.kill_policy)
        stop = task.kill_policy.stop
        for name in ("after", "notice_after") if task.HasField("executor") else ():
            if stop.HasField(name):
                given = getattr(stop, name).nanoseconds
                raise InvalidValue(f"kill_policy.stop.{name}", given, "needs a command task")
    if task.HasField("max_completion_time") and task.max_completion_time.nanoseconds < 0:
        raise InvalidValue(
            "max_completion_time", task.max_completion_time.nanoseconds, "must not be negative"
        )


def _check_scheduling_facts(task: pb.TaskInfo) -> None:
    if task.HasField("revocation_cost") and not task.revocation_cost >= 0:  # or NaN
        raise InvalidValue("revocation_cost", task.revocation_cost, "must be 0 or more")
    if task.HasField("labels"):
        check_unit_labels(task.labels)


def _check_grace_period(field: str, message: pb.ExecutorInfo | pb.KillPolicy, name: str) -> None:
    nanoseconds: int = getattr(message, name).nanoseconds
    if nanoseconds < 0:
        raise InvalidValue(field, nanoseconds, "must not be negative")


def _check_limit(name: str, limit: float, resources: Resources) -> None:
    if name not in _LIMITABLE:
        raise InvalidValue(f"limits.{name}", limit, "only cpus and mem can have a limit")
    if math.isnan(limit) or limit < resources.plain.scalar(name):
        raise InvalidValue(f"limits.{name}", limit, "must be at least what the task asks for")
