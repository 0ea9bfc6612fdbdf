"""Ids, validation and inherited settings of nested containers."""

from __future__ import annotations

import enum
import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from agent.core.state.agent_state import AgentState
from agent.core.state.records import CONTAINERS, Executor
from agent.core.tasks import environment
from agent.core.tasks.environment import CONTAINER_ID, DEFAULT_PATH
from agent.core.tasks.launch import argv_of
from agent.core.tasks.validation import ALWAYS_SHARED
from mesos_py.errors import InvalidValue
from mesos_py.model.entry_scripts import session_prefix
from mesos_py.v1 import types_pb2 as pb

# Maximum nesting depth, including the top-level container.
MAX_DEPTH: Final = 8

# Maximum number of rows or columns of a terminal.
MAX_SIZE: Final = 65_535
# An id is used as a directory name and as part of the warden id.
_NAME: Final = re.compile(r"[A-Za-z0-9_-]{1,242}", re.ASCII)

# The path of ids from the top-level container to a nested one.
ContainerPath = tuple[str, ...]
# Terminal rows and columns; zeros if unspecified.
Size = tuple[int, int]

# ContainerInfo fields that a nested container shares with its parent and cannot set.
_SHARED: Final = (
    *("volumes", "hostname", "docker", "network_infos", "rlimit_info"),
    "mesos.image",
)


class NestedPolicy(enum.Enum):
    """The `--nested-containers` policy for launches through the operator API."""

    OFF = "off"
    # Only as the parent container's user.
    OWN_USER = "own-user"
    ANY_USER = "any-user"


@dataclass(frozen=True, slots=True)
class ParentContext:
    """The settings that a container passes on to its nested containers."""

    user: str
    environment: dict[str, str]
    # Path components under the work directory.
    sandbox: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class NestedSpec:
    """A validated request to launch a nested container."""

    executable: str
    argv: list[str]
    # Only the variables set on the command.
    environment: dict[str, str]
    # "" means the parent's user.
    user: str
    # None if no terminal is requested.
    terminal: Size | None = None
    # Whether the programs that a session leaves behind run until its task ends.
    joins_task: bool = False


def check_name(field: str, name: str) -> str:
    """Return `name` if it is a valid container id; otherwise raise InvalidValue."""
    if not _NAME.fullmatch(name):
        reason = "must consist of 1 to 242 letters, digits, '-' or '_'"
        raise InvalidValue(field, name, reason)
    return name


def container_path(field: str, container_id: pb.ContainerID) -> ContainerPath:
    """Flatten a ContainerID to a path, root first. Raise InvalidValue if invalid or too deep."""
    field_path = f"{field}.value"
    found = [check_name(field_path, container_id.value)]
    while container_id.HasField("parent"):
        container_id = container_id.parent
        field_path = field_path.removesuffix("value") + "parent.value"
        found.append(check_name(field_path, container_id.value))
        if len(found) > MAX_DEPTH:
            text = f"is nested more than {MAX_DEPTH - 1} levels deep"
            raise InvalidValue(field, found[0], text)
    return tuple(reversed(found))


def id_of(names: ContainerPath) -> pb.ContainerID:
    found = pb.ContainerID(value=names[0])
    for name in names[1:]:
        found = pb.ContainerID(value=name, parent=found)
    return found


def warden_id_of(names: ContainerPath) -> str:
    """Return a nested container's warden id. The ".." distinguishes it from probe ids."""
    return f"{names[0]}..{'.'.join(names[1:])}"


def is_nested_id(mark: str) -> bool:
    return ".." in mark


def format_path(names: ContainerPath) -> str:
    """Format a container path for messages."""
    return ".".join(names)


def parse_spec(
    command: pb.CommandInfo | None,
    container: pb.ContainerInfo,
    resources: Iterable[pb.Resource] = (),
    limits: Mapping[str, pb.Value.Scalar] | None = None,
    *,
    session: bool = False,
) -> NestedSpec:
    """Validate a launch call and return its spec. Raise InvalidValue for unsupported fields."""
    if command is None:
        raise InvalidValue("command", "", "is required")
    executable, argv = argv_of(command)
    variables = environment.command_variables(command)
    if command.uris:
        text = "is not supported for nested containers: download the file in the command"
        raise InvalidValue("command.uris", command.uris[0].value, text)
    _reject_shared_settings(container)
    terminal = None
    if container.HasField("tty_info"):
        if not session:
            text = "only a session has a terminal"
            raise InvalidValue("container.tty_info", "", text)
        terminal = terminal_size("container.tty_info", container.tty_info)
    for resource in resources:
        text = "cannot be set: a nested container shares its parent's resources"
        raise InvalidValue("resources", resource.name, text)
    for name in limits or ():
        text = "cannot be set: a nested container shares its parent's limits"
        raise InvalidValue("limits", name, text)
    return NestedSpec(executable, argv, variables, command.user, terminal)


def terminal_size(field: str, terminal: pb.TTYInfo) -> Size:
    """Return the terminal's (rows, columns). Raise InvalidValue if either is too large."""
    size = terminal.window_size
    for name, value in (("rows", size.rows), ("columns", size.columns)):
        if value > MAX_SIZE:
            text = f"must be at most {MAX_SIZE}"
            raise InvalidValue(f"{field}.window_size.{name}", value, text)
    return size.rows, size.columns


def _reject_shared_settings(container: pb.ContainerInfo) -> None:
    if container.type == pb.ContainerInfo.DOCKER:
        text = "only MESOS containers can be nested"
        raise InvalidValue("container.type", "DOCKER", text)
    for path in _SHARED:
        found: Any = container
        for name in path.split("."):
            value = getattr(found, name)
            is_set = bool(value) if not hasattr(value, "ListFields") else found.HasField(name)
            if not is_set:
                break
            found = value
        else:
            text = "cannot be set: a nested container shares this with its parent"
            raise InvalidValue(f"container.{path}", "", text)
    for descriptor, value in container.linux_info.ListFields():
        if descriptor.name not in ALWAYS_SHARED:
            text = "cannot be set: a nested container shares this with its parent"
            raise InvalidValue(f"container.linux_info.{descriptor.name}", "", text)
        if not value:
            text = "must be true: a nested container shares this with its parent"
            raise InvalidValue(f"container.linux_info.{descriptor.name}", "false", text)


def parent_context(s: AgentState, executor: Executor) -> ParentContext:
    """Return a top-level container's user, sandbox and environment (without isolator variables).

    Raises InvalidValue if the user was lost with a corrupt checkpoint record, rather than falling
    back to the agent's user.
    """
    info = executor.info
    first = next((each.info for each in executor.tasks.values()), pb.TaskInfo())
    if executor.default:
        # The default executor's own variables are private.
        found, command = environment.common(s, executor), pb.CommandInfo()
    elif info is not None:
        found, command = environment.for_executor(s, executor, info, first), info.command
    else:
        found, command = environment.for_command(s, executor, first), first.command
    has_info = executor.info is not None or first.HasField("command")
    if not has_info or (not command.user and executor.framework.owner is None):
        text = "its user is not known: its checkpoint record was damaged"
        raise InvalidValue("container_id.parent", executor.container_id, text)
    found |= environment.with_venv(environment.command_variables(command), found, first)
    return ParentContext(
        user=command.user or executor.framework.info.user,
        environment=found | executor.rendered_env | executor.device_env,
        sandbox=executor.sandbox,
    )


def through_entry_script(spec: NestedSpec, executor: Executor) -> NestedSpec:
    """Return a session's spec, changed to start in the directory that its task has entered."""
    task = next(iter(executor.tasks.values()), None)
    if task is None or executor.custom or not spec.joins_task:
        return spec
    if not (prefix := session_prefix(task.info.command.arguments)):
        return spec
    return replace(spec, executable=prefix[0], argv=[*prefix, spec.executable, *spec.argv[1:]])


def nested_environment(
    names: ContainerPath, directory: str, variables: Mapping[str, str]
) -> dict[str, str]:
    """Return the environment of a nested container in sandbox `directory`. Nothing is inherited."""
    return {
        "PATH": DEFAULT_PATH,
        "MESOS_SANDBOX": directory,
        "MESOS_DIRECTORY": directory,
        **variables,
        CONTAINER_ID: warden_id_of(names),
    }


def session_environment(
    names: ContainerPath, parent: ParentContext, variables: Mapping[str, str]
) -> dict[str, str]:
    """Return the environment of a session, which inherits that of its parent."""
    return {**parent.environment, **variables, CONTAINER_ID: warden_id_of(names)}


def nested_sandbox(sandbox: tuple[str, ...], name: str) -> tuple[str, ...]:
    return (*sandbox, CONTAINERS, name)
