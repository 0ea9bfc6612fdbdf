"""Translation of `DockerInfo.parameters` (`docker run` options) to SDK arguments.

Options that are unknown or managed by the agent are rejected. Options that give access to the host
require `--docker-privileged`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from agent.containers.docker.request import CreateRequest, MountPoint, Ulimit
from agent.containers.docker.settings import LABELS
from mesos_py.config.types import parse_size
from mesos_py.errors import InvalidValue
from mesos_py.v1 import types_pb2 as pb

FIELD: Final = "container.docker.parameters"


class _Option(NamedTuple):
    """How a supported option maps to a container config or HostConfig argument."""

    name: str
    parse: Callable[[str], Any]
    # Whether repeated options accumulate in a list or dict.
    repeatable: bool = False
    in_config: bool = False
    # Values that require --docker-privileged. None means all values.
    privileged_values: tuple[str, ...] | None = ()


def _text(value: str) -> str:
    if not value:
        raise ValueError("must not be empty")
    return value


def _boolean(value: str) -> bool:
    # As in `docker run`, an option without a value is true.
    if value in ("", "true", "1", "True", "TRUE", "t"):
        return True
    if value in ("false", "0", "False", "FALSE", "f"):
        return False
    raise ValueError("must be true or false")


def _integer(value: str) -> int:
    try:
        return int(value)
    except ValueError:
        raise ValueError("must be an integer") from None


def _pair(separator: str) -> Callable[[str], tuple[str, str]]:
    def parse(value: str) -> tuple[str, str]:
        name, found, rest = value.partition(separator)
        if not name or not found:
            raise ValueError(f"must be NAME{separator}VALUE")
        return name, rest

    return parse


def _tmpfs(value: str) -> tuple[str, str]:
    path, _, options = value.partition(":")
    if not path.startswith("/"):
        raise ValueError("must be an absolute path, optionally followed by :OPTIONS")
    return path, options


def _label(value: str) -> tuple[str, str]:
    name, _, rest = value.partition("=")
    if not name or name.startswith(LABELS):
        raise ValueError(f"must have a name that does not begin with {LABELS}")
    return name, rest


def _entrypoint(value: str) -> list[str]:
    return [_text(value)]


_SUPPORTED: Final = {
    "add-host": _Option("extra_hosts", _pair(":"), repeatable=True),
    "blkio-weight": _Option("blkio_weight", _integer),
    "cap-add": _Option("cap_add", _text, repeatable=True, privileged_values=None),
    "cap-drop": _Option("cap_drop", _text, repeatable=True),
    "cpuset-cpus": _Option("cpuset_cpus", _text),
    "cpuset-mems": _Option("cpuset_mems", _text),
    "device": _Option("devices", _text, repeatable=True, privileged_values=None),
    "dns": _Option("dns", _text, repeatable=True),
    "dns-option": _Option("dns_opt", _text, repeatable=True),
    "dns-search": _Option("dns_search", _text, repeatable=True),
    "domainname": _Option("domainname", _text, in_config=True),
    "entrypoint": _Option("entrypoint", _entrypoint, in_config=True),
    "group-add": _Option("group_add", _text, repeatable=True),
    "hostname": _Option("hostname", _text, in_config=True),
    "init": _Option("init", _boolean),
    "ipc": _Option("ipc_mode", _text, privileged_values=("host", "container")),
    "label": _Option("labels", _label, repeatable=True, in_config=True),
    "mac-address": _Option("mac_address", _text, in_config=True),
    "memory-reservation": _Option("mem_reservation", parse_size),
    "memory-swappiness": _Option("mem_swappiness", _integer),
    "oom-score-adj": _Option("oom_score_adj", _integer),
    "pid": _Option("pid_mode", _text, privileged_values=("host", "container")),
    "pids-limit": _Option("pids_limit", _integer),
    "read-only": _Option("read_only", _boolean),
    "runtime": _Option("runtime", _text),
    "security-opt": _Option("security_opt", _text, repeatable=True, privileged_values=None),
    "shm-size": _Option("shm_size", parse_size),
    "storage-opt": _Option("storage_opt", _pair("="), repeatable=True),
    "sysctl": _Option("sysctls", _pair("="), repeatable=True),
    "tmpfs": _Option("tmpfs", _tmpfs, repeatable=True),
    "user": _Option("user", _text, in_config=True),
    "userns": _Option("userns_mode", _text, privileged_values=("host",)),
    "uts": _Option("uts_mode", _text, privileged_values=("host",)),
    "workdir": _Option("working_dir", _text, in_config=True),
}
_SHORT: Final = {
    "e": "env",
    "h": "hostname",
    "l": "label",
    "u": "user",
    "v": "volume",
    "w": "workdir",
    "m": "memory",
    "c": "cpu-shares",
    "p": "publish",
    "t": "tty",
    "i": "interactive",
}

_RESOURCES: Final = "comes from the task's resources"
_NETWORK: Final = "is set by container.docker.network and network_infos"
_REJECTED: Final = {
    "name": "is set by the agent",
    "cgroup-parent": "is set by the agent",
    "cidfile": "is not needed: the container's name is in MESOS_CONTAINER_NAME",
    "cpu-shares": _RESOURCES,
    "cpu-period": _RESOURCES,
    "cpu-quota": _RESOURCES,
    "cpus": _RESOURCES,
    "memory": _RESOURCES,
    "memory-swap": _RESOURCES,
    "oom-kill-disable": "would keep a task over its memory limit alive",
    "net": _NETWORK,
    "network": _NETWORK,
    "network-alias": _NETWORK,
    "publish": "is set by container.docker.port_mappings",
    "publish-all": "would take ports that were not offered",
    "privileged": "is set by container.docker.privileged",
    "restart": "is not supported: the framework decides whether to restart a task",
    "rm": "is always enabled",
    "detach": "is always enabled",
    "log-driver": "is fixed: output goes to the sandbox",
    "log-opt": "is fixed: output goes to the sandbox",
    "tty": "is set by container.tty_info",
    "interactive": "is not supported: tasks have no stdin",
    "attach": "is not supported: output goes to the sandbox",
    "stop-signal": "is set by the task's kill_policy, a job's kill_signal or run --kill-signal",
    "stop-timeout": "is set by the task's kill_policy",
    "link": "names a container that the agent does not know",
    "volumes-from": "names a container that the agent does not know",
    "volume-driver": "is set per volume",
}


def apply(request: CreateRequest, parameters: Iterable[pb.Parameter], *, privileged: bool) -> None:
    """Add the parameters to `request`. Raise InvalidValue for the first unsupported one."""
    for parameter in parameters:
        key = parameter.key.lstrip("-")
        key = _SHORT.get(key, key)
        where = f"{FIELD}.{parameter.key}"
        try:
            _apply(request, key, parameter.value, privileged)
        except ValueError as error:
            raise InvalidValue(where, parameter.value, str(error)) from None
        except InvalidValue as error:
            raise InvalidValue(where, parameter.value, error.reason) from None


def _apply(request: CreateRequest, key: str, value: str, privileged: bool) -> None:
    if key in _REJECTED:
        raise ValueError(_REJECTED[key])
    if "\0" in value:
        raise ValueError("has a null character")
    if key == "env":
        name, given, text = value.partition("=")
        if not name or not given:
            raise ValueError("must be NAME=VALUE")
        request.config["environment"][name] = text
    elif key == "volume":
        request.mount("volume", volume(value))
    elif key == "ulimit":
        request.ulimits.append(ulimit(value))
    elif key in _SUPPORTED:
        option = _SUPPORTED[key]
        needs_privilege = (
            option.privileged_values is None or value.partition(":")[0] in option.privileged_values
        )
        if needs_privilege and not privileged:
            raise ValueError("needs an agent that allows privileged containers")
        arguments = request.config if option.in_config else request.host
        _put(arguments, option, option.parse(value))
    else:
        raise ValueError("is not a known parameter")


def _put(arguments: dict[str, Any], option: _Option, value: Any) -> None:
    if not option.repeatable:
        arguments[option.name] = value
    elif isinstance(value, tuple):
        arguments.setdefault(option.name, {})[value[0]] = value[1]
    else:
        arguments.setdefault(option.name, []).append(value)


def volume(text: str) -> MountPoint:
    """Parse SOURCE:TARGET[:MODE], as in `docker run -v`. Raises ValueError."""
    source, _, rest = text.partition(":")
    target, _, mode = rest.partition(":")
    if not source or not target.startswith("/"):
        raise ValueError("must be SOURCE:TARGET or SOURCE:TARGET:ro")
    if "/" in source and not source.startswith("/"):
        raise ValueError("must have an absolute path or a volume's name as its source")
    if mode not in ("", "rw", "ro"):
        raise ValueError(f"has the mode {mode!r}: only rw and ro are known")
    return MountPoint(source, target, mode == "ro")


def ulimit(text: str) -> Ulimit:
    """Parse NAME=SOFT[:HARD], as in `docker run --ulimit`. Raises ValueError."""
    name, _, amounts = text.partition("=")
    soft, _, hard = amounts.partition(":")
    try:
        return Ulimit(name, int(soft), int(hard or soft))
    except ValueError:
        raise ValueError("must be NAME=SOFT or NAME=SOFT:HARD") from None
