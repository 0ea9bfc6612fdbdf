"""Pure translation of a ContainerSpec to a Docker create request.

Unsupported settings are rejected with their field and value, never silently ignored.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import PurePosixPath
from typing import Any, Final

from agent.containers import hosts_file
from agent.containers.conventions import AGENT, CA, agent_variables, shm_mb
from agent.containers.docker import devices, parameters
from agent.containers.docker import settings as known
from agent.containers.docker.limits import limits_of
from agent.containers.docker.request import CreateRequest, MountPoint, Ulimit
from agent.containers.docker.settings import Dockerd, DockerSettings
from agent.core.resources.sandbox_paths import secrets_of
from agent.core.state.effects import ContainerSpec
from agent.core.state.volume_mounts import PATH_FIELD, VolumeMount
from agent.core.tasks.images import SANDBOX, mount_target
from agent.core.tasks.nested import terminal_size
from agent.os_level.signalling.traps import TERM_TRAP
from agent.volumes.secrets import SecretStore
from agent.volumes.store import path_of
from mesos_py.base.enums import name_of
from mesos_py.errors import InvalidValue
from mesos_py.executor.environment import CA_FILE, ENDPOINT
from mesos_py.model.images import normalize_path
from mesos_py.model.task_input import STDIN_LABEL
from mesos_py.resources import Resources
from mesos_py.v1 import types_pb2 as pb

Docker = pb.ContainerInfo.DockerInfo


_PROTOCOLS: Final = ("tcp", "udp", "sctp")
# Rlimit types that Docker cannot set.
_NO_ULIMIT: Final = (pb.RLimitInfo.RLimit.UNKNOWN, pb.RLimitInfo.RLimit.RLMT_AS)
_LOG_FILES: Final = "3"
# Drivers have their own rules. A leading slash would make it a bind mount.
_VOLUME_NAME: Final = re.compile(r"[^/\0][^\0]*")


@dataclass(frozen=True)
class HostContext:
    """Host paths and user ids resolved for a launch."""

    work_dir: str
    # The sandbox owner. Also the task's user, if the command sets one.
    uid: int
    gid: int
    groups: tuple[int, ...]
    # Host directory that contains the executor socket.
    socket_dir: str


def create_request(
    spec: ContainerSpec, host: HostContext, settings: DockerSettings, dockerd: Dockerd
) -> CreateRequest:
    """Build the create request for `spec`. Raise InvalidValue for unsupported settings."""
    info = spec.container or pb.ContainerInfo()
    docker = info.docker
    if not docker.image:
        raise InvalidValue("container.docker.image", docker.image, "must name an image")
    sandbox = "/".join((host.work_dir, *spec.sandbox))
    request = CreateRequest(known.container_name(spec.container_id), docker.image)
    request.config["labels"] = labels_of(spec)
    request.config["environment"] = {
        **agent_variables(spec),
        "MESOS_CONTAINER_NAME": request.name,
        **({"TINI_KILL_PROCESS_GROUP": "1"} if dockerd.has_init else {}),
        **spec.command_environment,
    }
    request.config.update(_command(spec.command, has_init=dockerd.has_init))
    confined = is_confined(settings, host.uid)
    if confined or (spec.command.user and settings.switch_user):
        _set_user(request, spec, host)
    _set_streams(request, spec, info)
    request.host["init"] = dockerd.has_init
    request.host["log"] = {"max-size": settings.log_size, "max-file": _LOG_FILES}
    request.host["cgroup_parent"] = known.cgroup_parent(
        settings.cgroup_root, spec.agent_id, dockerd.cgroup_driver
    )
    request.mount("sandbox", MountPoint(sandbox, SANDBOX))
    if ENDPOINT in spec.environment:
        request.mount("agent", MountPoint(host.socket_dir, AGENT, read_only=True))
    if CA_FILE in spec.environment:
        request.mount("agent", MountPoint(spec.environment[CA_FILE], CA, read_only=True))
    store = SecretStore(host.work_dir)
    secrets = {each.number: each for each in secrets_of("container", info)}
    for number, each in enumerate(info.volumes):
        where = f"container.volumes[{number}]"
        if number in secrets:
            source = store.path_of([spec.container_id], secrets[number])
            point = MountPoint(
                str(source),
                mount_target(f"{where}.container_path", each.container_path),
                read_only=True,
            )
        else:
            point = _volume(where, each, sandbox, settings)
        request.mount(f"{where}.container_path", point)
    for use in spec.volumes:
        request.mount(PATH_FIELD, _persistent(use, host.work_dir))
    resources = spec.resources()
    request.host.update(limits_of(resources, settings).arguments())
    # Docker's default of 64 MB is too small for PyTorch's data loaders. `shm-size` overrides this.
    request.host["shm_size"] = shm_mb(spec) << 20
    request.ulimits.extend(_ulimits(info.rlimit_info))
    _network(request, info, resources)
    if not settings.privileged:
        _require_unprivileged(docker, request.host["network_mode"])
    if docker.privileged:
        request.host["privileged"] = True
    parameters.apply(request, docker.parameters, privileged=settings.privileged)
    if (names := spec.host_names()) and not request.host["network_mode"].startswith("container:"):
        names = hosts_file.unlisted(hosts_file.of_host(), names)
        request.host["extra_hosts"] = names | request.host.get("extra_hosts", {})
    devices.apply(request, spec, dockerd)
    _bound_pids(request, settings)
    _omit_selinux_label(request, dockerd)
    if confined:
        _confine(request, info, host)
    return request


def is_confined(settings: DockerSettings, uid: int) -> bool:
    """Return whether a user's containers must be limited to that user's privileges on the host."""
    return settings.isolate_users and settings.switch_user and uid != 0


def _omit_selinux_label(request: CreateRequest, dockerd: Dockerd) -> None:
    """Run the container without a label, as on runc, unless the task has chosen one.

    A labelled container cannot use its sandbox, volumes or executor socket. Relabelling those would
    change the labels of users' own directories, and does not work on NFS.
    """
    options = request.host.get("security_opt", [])
    if dockerd.has_selinux and not any(each.startswith("label") for each in options):
        request.host["security_opt"] = [*options, "label=disable"]


def _require_unprivileged(docker: Docker, network_mode: str) -> None:
    reason = "this agent does not allow privileged containers"
    if docker.privileged:
        raise InvalidValue("container.docker.privileged", True, reason)
    # A mode such as container:NAME joins the network of another container.
    if ":" in network_mode:
        raise InvalidValue("container.network_infos.name", network_mode, reason)


def _confine(request: CreateRequest, info: pb.ContainerInfo, host: HostContext) -> None:
    """Keep a container from acting on the host as anyone but its task's user."""
    reason = "is only allowed for root's tasks on this agent (--isolate-users)"
    if request.config["user"] != f"{host.uid}:{host.gid}":
        raise InvalidValue(f"{parameters.FIELD}.user", request.config["user"], reason)
    for number, each in enumerate(info.volumes):
        # Another process of the user could swap in a symlink before dockerd resolves the path.
        if each.host_path and not each.host_path.startswith("/"):
            field = f"container.volumes[{number}].host_path"
            raise InvalidValue(field, each.host_path, f"a relative path {reason}")
    # Otherwise a setuid program in the image could leave a setuid-root file in the sandbox.
    if not request.host.get("privileged"):
        request.host.setdefault("security_opt", []).append("no-new-privileges")


def sandbox_directories(info: pb.ContainerInfo) -> list[tuple[str, ...]]:
    """Return the sandbox subdirectories to create as sources of relative volumes.

    Raises InvalidValue if one escapes the sandbox.
    """
    found = []
    for number, each in enumerate(info.volumes):
        if each.host_path and not each.host_path.startswith("/"):
            found.append(_beneath(f"container.volumes[{number}].host_path", each.host_path))
    return found


def labels_of(spec: ContainerSpec) -> dict[str, str]:
    return {
        known.LABEL_AGENT: spec.agent_id,
        known.LABEL_FRAMEWORK: spec.framework_id,
        known.LABEL_EXECUTOR: spec.executor_id,
        known.LABEL_CONTAINER: spec.container_id,
        known.LABEL_SANDBOX: "/".join(spec.sandbox),
    }


def _set_user(request: CreateRequest, spec: ContainerSpec, host: HostContext) -> None:
    request.config["user"] = f"{host.uid}:{host.gid}"
    request.host["group_add"] = [str(gid) for gid in host.groups]
    for name in ("USER", "LOGNAME"):
        request.config["environment"].setdefault(name, spec.user)


def _set_streams(request: CreateRequest, spec: ContainerSpec, info: pb.ContainerInfo) -> None:
    if spec.has_label(STDIN_LABEL):
        request.config["stdin_open"] = True
    if info.HasField("tty_info"):
        request.config["tty"] = True
        size = terminal_size("container.tty_info", info.tty_info)
        request.window = size if any(size) else None


def _command(command: pb.CommandInfo, *, has_init: bool) -> dict[str, Any]:
    """Translate the command as Mesos does: only a shell command replaces the entrypoint."""
    if command.shell or not command.HasField("shell"):
        # Without an init, only the shell gets SIGTERM, so let it exec the program.
        trap = TERM_TRAP if has_init else ""
        return {"entrypoint": ["/bin/sh"], "command": ["-c", trap + command.value]}
    arguments = [command.value] if command.value else []
    arguments += command.arguments
    return {"command": arguments} if arguments else {}


def _bound_pids(request: CreateRequest, settings: DockerSettings) -> None:
    asked = request.host.get("pids_limit")
    if not settings.pids_limit:
        return
    if asked is not None and not 0 < asked <= settings.pids_limit:
        where = f"{parameters.FIELD}.pids-limit"
        raise InvalidValue(where, asked, f"must be 1 to {settings.pids_limit} on this agent")
    request.host["pids_limit"] = asked or settings.pids_limit


# ---- Volumes -------------------------------------------------------------------------


def _volume(where: str, volume: pb.Volume, sandbox: str, settings: DockerSettings) -> MountPoint:
    if volume.mode not in (pb.Volume.RW, pb.Volume.RO):
        raise InvalidValue(f"{where}.mode", volume.mode, "must be RW or RO")
    target = mount_target(f"{where}.container_path", volume.container_path)
    if volume.source.type == pb.Volume.Source.DOCKER_VOLUME:
        return _named_volume(f"{where}.source.docker_volume", volume, target, settings)
    source = volume.host_path
    if not source or "\0" in source:
        raise InvalidValue(f"{where}.host_path", source, "must be a host path")
    if not source.startswith("/"):
        source = "/".join((sandbox, *_beneath(f"{where}.host_path", source)))
    return MountPoint(source, target, volume.mode == pb.Volume.RO)


def _named_volume(
    where: str, volume: pb.Volume, target: str, settings: DockerSettings
) -> MountPoint:
    named = volume.source.docker_volume
    if not _VOLUME_NAME.fullmatch(named.name):
        raise InvalidValue(f"{where}.name", named.name, "is not a valid volume name")
    options = tuple((each.key, each.value) for each in named.driver_options.parameter)
    if named.driver in ("", "local") and "device" in dict(options) and not settings.privileged:
        # The local driver would mount any block device of the host.
        reason = "needs an agent that allows privileged containers"
        raise InvalidValue(f"{where}.driver_options.device", dict(options)["device"], reason)
    return MountPoint(named.name, target, volume.mode == pb.Volume.RO, named.driver, options)


def _persistent(use: VolumeMount, work_dir: str) -> MountPoint:
    target = normalize_path(str(PurePosixPath(SANDBOX, use.container_path)))
    return MountPoint(path_of(work_dir, use.key), target, use.read_only)


def _beneath(where: str, path: str) -> tuple[str, ...]:
    parts = PurePosixPath(path).parts
    if not parts or ".." in parts or "\0" in path:
        raise InvalidValue(where, path, "must be an absolute path, or one beneath the sandbox")
    return parts


# ---- Networks ------------------------------------------------------------------------


def _network(request: CreateRequest, info: pb.ContainerInfo, resources: Resources) -> None:
    docker = info.docker
    network = docker.network if docker.network else Docker.HOST
    named = [each.name for each in info.network_infos if each.name]
    field = "container.network_infos"
    for each in info.network_infos:
        if each.port_mappings:
            problem = "port mappings of a docker container are in container.docker.port_mappings"
            raise InvalidValue(f"{field}.port_mappings", len(each.port_mappings), problem)
    if network == Docker.USER:
        if len(named) != 1:
            raise InvalidValue(
                field, ",".join(named), "must name exactly one Docker network for USER"
            )
        request.host["network_mode"] = named[0]
    elif named:
        mode_name = name_of(Docker.Network, network)
        raise InvalidValue(f"{field}.name", named[0], f"requires network USER, not {mode_name}")
    else:
        modes = {Docker.HOST: "host", Docker.BRIDGE: "bridge", Docker.NONE: "none"}
        if network not in modes:
            raise InvalidValue("container.docker.network", network, "is not known")
        request.host["network_mode"] = modes[network]
    if info.hostname:
        if network == Docker.HOST:
            reason = "cannot be given to a container in the host's network"
            raise InvalidValue("container.hostname", info.hostname, reason)
        request.config["hostname"] = info.hostname
    if docker.port_mappings:
        _ports(request, docker.port_mappings, network, resources)


def _ports(
    request: CreateRequest,
    mappings: Iterable[Docker.PortMapping],
    network: Docker.Network.ValueType,
    resources: Resources,
) -> None:
    """Add port mappings. Each host port must be allocated to the task and mapped only once."""
    field = "container.docker.port_mappings"
    if network not in (Docker.BRIDGE, Docker.USER):
        mode_name = name_of(Docker.Network, network)
        raise InvalidValue(field, mode_name, "require network BRIDGE or USER")
    offered = resources.ranges.get("ports", ())
    taken: set[tuple[int, str]] = set()
    bindings: dict[str, list[int]] = {}
    for number, each in enumerate(mappings):
        where = f"{field}[{number}]"
        protocol = each.protocol.lower() or "tcp"
        if protocol not in _PROTOCOLS:
            raise InvalidValue(f"{where}.protocol", each.protocol, "must be tcp, udp or sctp")
        if not 1 <= each.container_port <= 65535:
            raise InvalidValue(
                f"{where}.container_port", each.container_port, "is not a valid port"
            )
        if not any(begin <= each.host_port <= end for begin, end in offered):
            reason = "is not among the ports allocated to the task"
            raise InvalidValue(f"{where}.host_port", each.host_port, reason)
        if (each.host_port, protocol) in taken:
            raise InvalidValue(f"{where}.host_port", each.host_port, "is mapped twice")
        taken.add((each.host_port, protocol))
        bindings.setdefault(f"{each.container_port}/{protocol}", []).append(each.host_port)
    request.host["port_bindings"] = bindings
    request.config["ports"] = [(int(p), t) for p, _, t in (k.partition("/") for k in bindings)]


# --- Rlimits -------------------------------------------------------------------------------------


def _ulimits(info: pb.RLimitInfo) -> list[Ulimit]:
    found = []
    for number, each in enumerate(info.rlimits):
        where = f"container.rlimit_info.rlimits[{number}]"
        name = name_of(pb.RLimitInfo.RLimit.Type, each.type)
        if each.type in _NO_ULIMIT or not name.startswith("RLMT_"):
            raise InvalidValue(f"{where}.type", name, "is not supported by Docker")
        if each.HasField("soft") != each.HasField("hard"):
            raise InvalidValue(where, name, "must have both soft and hard, or neither")
        if each.soft > each.hard:
            raise InvalidValue(f"{where}.soft", each.soft, f"is over the hard limit {each.hard}")
        unlimited = not each.HasField("soft")
        soft, hard = (-1, -1) if unlimited else (each.soft, each.hard)
        found.append(Ulimit(name.removeprefix("RLMT_").lower(), soft, hard))
    return found
