"""Build the OCI runtime configuration of a container. No I/O."""

from __future__ import annotations

import resource
from collections.abc import Iterable, Mapping
from typing import Any, Final, NamedTuple

from agent.containers import conventions
from agent.containers.images.store.core.manifests import ImageConfig
from agent.containers.users.accounts import Identity
from agent.core.state.effects import ContainerSpec
from agent.core.tasks.environment import CONTAINER_ID, DEFAULT_PATH
from agent.core.tasks.images import SANDBOX, overrides_of
from agent.core.tasks.launch import SHELL
from agent.core.tasks.nested import NestedSpec
from agent.devices.oci import apply_edits
from agent.isolation.base import Preparation
from agent.isolation.threads import THREADS_VARIABLE
from agent.os_level.signalling.traps import TERM_TRAP
from mesos_py.base import umask
from mesos_py.errors import InvalidValue
from mesos_py.model.images import DEFAULT_WORKDIR, normalize_path
from mesos_py.v1 import types_pb2 as pb

type Json = dict[str, Any]

INIT: Final = "/dev/init"
ROOTFS: Final = "rootfs"
# A shell prefix that kills background processes on exit. Otherwise, `runc exec` would wait for them
# to close their output.
_EXIT_TRAP: Final = """trap 'trap "" TERM; kill 0' EXIT; """
# A shell prefix that switches to the session's own output, which arrives as descriptors 3 and 4.
_BYPASS: Final = "exec >&3 2>&4 3>&- 4>&-; "
# A wrapper that enters the directory in its first argument, and runs the remaining arguments.
_CHDIR: Final = [SHELL, "-c", 'cd -P "$1" && shift && exec "$@"', "mesos-py-chdir"]
# Docker's default capabilities, except CAP_MKNOD, so that a container cannot create device nodes.
CAPABILITIES: Final = [
    f"CAP_{name}"
    for name in (
        *("AUDIT_WRITE", "CHOWN", "DAC_OVERRIDE", "FOWNER", "FSETID", "KILL", "NET_BIND_SERVICE"),
        *("NET_RAW", "SETFCAP", "SETGID", "SETPCAP", "SETUID", "SYS_CHROOT"),
    )
]
_MASKED: Final = [
    *("/proc/acpi", "/proc/kcore", "/proc/keys", "/proc/latency_stats", "/proc/sched_debug"),
    *("/proc/scsi", "/proc/timer_list", "/sys/devices/virtual/powercap", "/sys/firmware"),
    *("/proc/asound", "/proc/interrupts", "/proc/timer_stats"),
]
_READ_ONLY: Final = [f"/proc/{name}" for name in ("bus", "fs", "irq", "sys", "sysrq-trigger")]
# Maps rlimit numbers to the names that runc expects. Python has no constant for RLIMIT_LOCKS, and
# runc does not know the alias RLIMIT_OFILE.
RLIMITS: Final = {10: "RLIMIT_LOCKS"} | {
    number: name
    for name, number in vars(resource).items()
    if name.startswith("RLIMIT_") and name != "RLIMIT_OFILE"
}


class Host(NamedTuple):
    """The parts of the configuration that depend on the agent's host and flags."""

    cgroup_v2: bool
    seccomp: Json | None
    masked_paths: tuple[str, ...]


def main_process(
    spec: ContainerSpec, image: ImageConfig, user: Identity, extra: Preparation, *, confined: bool
) -> Json:
    """Build the OCI spec of the container's first process. `confined` disables setuid programs."""
    info = spec.container or pb.ContainerInfo()
    overrides, terminal = overrides_of(info), info.HasField("tty_info")
    environment = {
        "PATH": DEFAULT_PATH,
        **({"TERM": "xterm"} if terminal else {}),
        **image.env,
        **({"USER": user.name, "LOGNAME": user.name} if user.name else {}),
        **conventions.agent_variables(spec),
        **extra.environment,
        # The isolator's number of threads is only a default.
        **{name: value for name, value in image.env.items() if name == THREADS_VARIABLE},
        **spec.command_environment,
        **overrides.env,
        # The warden finds the container's processes by this variable.
        CONTAINER_ID: spec.container_id,
    }
    is_docker = info.type == pb.ContainerInfo.DOCKER
    arguments = _arguments(spec.command, image, overrides.entrypoint, is_docker=is_docker)
    default = spec.command_environment.get(DEFAULT_WORKDIR, "/" if is_docker else SANDBOX)
    directory = overrides.workdir or image.working_dir or default
    return {
        "args": [INIT, "-g", "--", *arguments],
        "env": _env(environment),
        "cwd": normalize_path(directory),
        "terminal": terminal,
        **_with_umask(_credentials(user), environment),
        "noNewPrivileges": confined,
        "rlimits": [
            {"type": RLIMITS[number], "soft": soft % 2**64, "hard": hard % 2**64}
            for number, soft, hard in {each[0]: each for each in extra.rlimits}.values()
        ],
    }


def with_late_chdir(process: Json) -> Json:
    """Make a main process enter its working directory itself, as the container's user.

    `runc run` fails if root cannot look up the directory. `runc exec` needs no wrapper, because it
    retries as the user.
    """
    return process | {"cwd": "/", "args": [*_CHDIR, process["cwd"], *process["args"]]}


def _working_directory(main: Json) -> str:
    is_wrapped = main["args"][: len(_CHDIR)] == _CHDIR
    return str(main["args"][len(_CHDIR)] if is_wrapped else main["cwd"])


def _arguments(
    command: pb.CommandInfo, image: ImageConfig, entrypoint: list[str] | None, *, is_docker: bool
) -> list[str]:
    """Combine the task's command with the image's ENTRYPOINT and CMD, by the rules of Mesos.

    The rules differ between the DOCKER and MESOS container types.
    """
    if command.shell or not command.HasField("shell"):
        return [*(entrypoint or [SHELL]), "-c", TERM_TRAP + command.value]
    if command.value and not is_docker:
        return [*(entrypoint or ()), command.value, *command.arguments[1:]]
    given = [command.value, *command.arguments] if command.value else list(command.arguments)
    found = [*image.entrypoint, *(given or image.cmd)] if entrypoint is None else entrypoint + given
    if not found:
        raise InvalidValue("command.value", "", "is required: the image has no default command")
    return found


def bypasses_pipes(command: NestedSpec) -> bool:
    """Return whether a command avoids runc's pipes, on which runc would wait for its leftovers."""
    match [command.executable.rpartition("/")[2], *command.argv[1:]]:
        case ["sh" | "bash", "-c", script, *_] if not script.startswith("-"):
            return command.joins_task and command.terminal is None
    return False


def exec_process(main: Json, command: NestedSpec, user: Identity | None, directory: str) -> Json:
    """Build the OCI process spec for `runc exec`, with defaults from the `main` process."""
    inherited = dict(each.split("=", 1) for each in main["env"])
    if user is not None and user.uid != main["user"]["uid"]:
        # Without HOME, runc looks up the new user's home in /etc/passwd.
        inherited.pop("HOME", None)
        inherited |= {"USER": user.name, "LOGNAME": user.name}
    arguments = [command.executable, *command.argv[1:]]
    if bypasses_pipes(command):
        arguments[2] = _BYPASS + arguments[2]
    # Add the exit trap to shell commands, but not in a nested container, which has a `directory`. A
    # trap would keep the shell from exec'ing the program, so signals would not reach the program.
    elif arguments[:-1] == [SHELL, "-c"] and command.terminal is None and not directory:
        arguments[-1] = _EXIT_TRAP + arguments[-1]
    return {
        **main,
        **(_credentials(user) if user is not None else {}),
        "args": arguments,
        "env": _env({**inherited, **command.environment}),
        "cwd": directory or _working_directory(main),
        "terminal": command.terminal is not None,
    }


def _credentials(user: Identity) -> Json:
    sets = ("bounding",) if user.uid else ("bounding", "effective", "permitted")
    ids = {"uid": user.uid, "gid": user.gid, "additionalGids": list(user.groups)}
    return {"user": ids, "capabilities": dict.fromkeys(sets, CAPABILITIES)}


def _with_umask(process: Json, environment: Mapping[str, str]) -> Json:
    if umask.VARIABLE not in environment:
        return process
    try:
        return process | {"user": process["user"] | {"umask": umask.of_task(environment)}}
    except ValueError as error:
        raise InvalidValue("environment", environment[umask.VARIABLE], str(error)) from None


def _env(variables: Mapping[str, str]) -> list[str]:
    return [f"{name}={value}" for name, value in variables.items()]


def configuration(
    spec: ContainerSpec, process: Json, binds: Iterable[tuple[str, str]], host: Host
) -> Json:
    """Build the container's OCI config.json.

    `binds` lists (source, target) pairs. Each bind mount keeps the mount flags of its source. The
    network namespace and the cgroups are not configured, because the container inherits them from
    the runc process.
    """
    shm_mb = conventions.shm_mb(spec)
    mounts = [
        _mount("proc", "/proc", "nosuid,noexec,nodev"),
        _mount("tmpfs", "/dev", "nosuid,mode=755,size=64m"),
        _mount("devpts", "/dev/pts", "nosuid,noexec,newinstance,ptmxmode=0666,mode=0620,gid=5"),
        _mount("tmpfs", "/dev/shm", f"nosuid,noexec,nodev,mode=1777,size={shm_mb}m"),
        _mount("mqueue", "/dev/mqueue", "nosuid,noexec,nodev"),
        _mount("sysfs", "/sys", "nosuid,noexec,nodev,ro"),
        _mount("cgroup", "/sys/fs/cgroup", "nosuid,noexec,nodev,ro"),
    ]
    # Mount parent directories first, because a later mount would hide the mounts below it.
    for source, target in sorted(binds, key=lambda each: each[1].count("/")):
        mounts.append(_mount("bind", target, "rbind") | {"source": source})
    namespaces = ["mount", "pid", "ipc", "uts", *(["cgroup"] if host.cgroup_v2 else [])]
    config = {
        "ociVersion": "1.0.2",
        "root": {"path": ROOTFS},
        "hostname": spec.container.hostname if spec.container is not None else "",
        "process": process,
        "mounts": mounts,
        "linux": {
            "namespaces": [{"type": name} for name in namespaces],
            "maskedPaths": [*_MASKED, *host.masked_paths],
            **({"seccomp": host.seccomp} if host.seccomp else {}),
            "readonlyPaths": _READ_ONLY,
            # Without private propagation, a later mount on the host would appear inside a read-only
            # volume and be writable.
            "rootfsPropagation": "rprivate",
        },
    }
    apply_edits(config, spec.device_edits)
    return config


def _mount(kind: str, target: str, options: str) -> Json:
    return {"type": kind, "source": kind, "destination": target, "options": options.split(",")}
