"""Build the runc bundle of a container from its image, its task and the agent's flags."""

from __future__ import annotations

import os
import resource
import sys
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any, Final

from agent.containers import conventions, hosts_file
from agent.containers.images import accounts, mounts, oci, rootfs, seccomp, shared_devices
from agent.containers.images.binds import Bind, Binds
from agent.containers.images.bundle import Bundle
from agent.containers.images.files import ImageFiles
from agent.containers.images.store.manager import Image
from agent.containers.users.accounts import Identity
from agent.containers.users.handover import hand_over
from agent.core.state.device_edits import Hook
from agent.core.state.effects import ContainerSpec
from agent.core.tasks.launch import SHELL
from agent.devices.oci import open_to_all_users
from agent.isolation.base import Preparation
from agent.os_level import resolver
from agent.os_level.users import User, has_capability
from mesos_py.errors import InvalidValue
from mesos_py.executor.environment import CA_FILE, ENDPOINT
from mesos_py.model.task_output import PIPED_LABEL

_CAP_SYS_RESOURCE: Final = 24


class BundleBuilder:
    """Builds runc bundles with the settings from the agent's flags."""

    def __init__(self, flags: Mapping[str, Any], work_dir: str, init: Path) -> None:
        """Read the flags and the seccomp profile. Raises MesosPyError."""
        self._work_dir = work_dir
        self._init = init
        self._switch_user: bool = flags["switch_user"]
        self._isolate_users = bool(flags["isolate_users"])
        prefixes = [Path(each) for each in flags["image_host_paths"]]
        self._binds = Binds(work_dir, prefixes, self._isolate_users)
        throttles = Path("/sys/devices/system/cpu").glob("cpu[0-9]*/thermal_throttle")
        self._host = oci.Host(
            cgroup_v2=(mounts.CGROUPS / "cgroup.controllers").exists(),
            seccomp=seccomp.load(flags["image_seccomp_profile"]),
            masked_paths=tuple(map(str, throttles)),
        )

    def build(
        self,
        bundle: Bundle,
        spec: ContainerSpec,
        image: Image,
        user: User,
        extra: Preparation,
        main: Identity | None = None,
    ) -> Identity:
        """Mount the container's files and write config.json. Call through `in_new_namespace`.

        Returns the container's user. For a set-up step or sidecar, `main` is the user of the task's
        main command. The step or sidecar runs as that user and reuses the main command's secret
        files.
        """
        _check_rlimits(extra)
        confined = self._isolate_users and self._switch_user and user.uid != 0
        as_host_user = confined or bool(spec.command.user and self._switch_user)
        rootfs.mount_root(bundle.path, image)
        files, settings = ImageFiles(bundle.path / oci.ROOTFS), image.config
        listed = accounts.read_accounts(files)
        chosen = identity = main or (
            identity_of(user) if as_host_user else listed.resolve(settings.user)
        )
        groups = [*identity.groups, *spec.device_edits.groups]
        owner = user
        if identity.uid not in (0, user.uid):
            groups.append(hand_over(Path(self._work_dir, *spec.sandbox), identity, spec.inputs))
            # The container runs as a user from the image, so that user must own the volumes and
            # secret files.
            owner = User(identity.uid, identity.gid, None)
        identity, home = identity._replace(groups=tuple(groups)), "/"
        if identity.uid:
            home = accounts.add_account(files, listed, identity, settings.env.get("HOME", ""))
            settings = replace(settings, env={**settings.env, "HOME": home})
        process = oci.main_process(spec, settings, identity, extra, confined=confined)
        binds = _write_network_files(bundle, files, spec, extra) | self._agent_binds(bundle, spec)
        sources = replace(self._binds, has_secrets=main is not None)
        binds |= sources.prepare(spec, owner, [process["cwd"], home, *settings.volumes])
        in_home = [str(Path(each).parent) for each in binds if each.startswith(f"{home}/")]
        accounts.make_directories(files, identity, [process["cwd"], *in_home])
        accounts.make_volumes(files, identity, settings.volumes)
        edits = open_to_all_users(spec.device_edits)
        for target, bind in list(binds.items()):
            if nodes := shared_devices.nodes_of(target, bind, edits.denied):
                edits = replace(edits, nodes=(*nodes, *edits.nodes))
                del binds[target]
        mounted = mounts.mount_binds(bundle.path, binds, user)
        if mounts.is_closed_to_root(process["cwd"], mounted):
            if not files.exists(SHELL):
                reason = (
                    f"is closed to root; mount that directory itself, or add {SHELL} to the image"
                )
                raise InvalidValue("working directory", process["cwd"], reason)
            process = oci.with_late_chdir(process)
        if spec.has_label(PIPED_LABEL) and not process["terminal"]:
            edits = replace(edits, hooks=(*edits.hooks, self._holder_hook(spec)))
        config = oci.configuration(replace(spec, device_edits=edits), process, mounted, self._host)
        bundle.write_config(config, image.digest, rootfs.stop_signal(image), image.source_digest)
        return chosen

    def _holder_hook(self, spec: ContainerSpec) -> Hook:
        """Return the hook that lets the filters of a task's output finish."""
        script = Path(__file__).with_name("init_holder.py")
        python = (sys.executable, "-I", "-S", "-X", "utf8", str(script), str(script.parents[3]))
        # The shell ignores a failure, because a sidecar may restart after this release is deleted.
        arguments = (SHELL, "-c", '"$@"; true', "sh", *python, self._work_dir, spec.container_id)
        return Hook("createRuntime", SHELL, arguments)

    def _agent_binds(self, bundle: Bundle, spec: ContainerSpec) -> dict[str, Bind]:
        """Return the bind mounts of the files that the agent provides, by path in the container."""
        found = {oci.INIT: self._init}
        if ENDPOINT in spec.environment:
            bundle.socket_dir.mkdir(0o711)
            conventions.link_socket(spec.environment[ENDPOINT], bundle.socket_dir)
            found[conventions.AGENT] = bundle.socket_dir
        if CA_FILE in spec.environment:
            found[conventions.CA] = Path(spec.environment[CA_FILE])
        return {target: Bind("agent file", path, read_only=True) for target, path in found.items()}


def identity_of(user: User) -> Identity:
    groups = user.switch[2] if user.switch is not None else ()
    return Identity(user.uid, user.gid, tuple(groups), user.name)


def _write_network_files(
    bundle: Bundle, files: ImageFiles, spec: ContainerSpec, extra: Preparation
) -> dict[str, Bind]:
    """Write name resolution files, such as /etc/hosts, into the container.

    Returns bind mounts for the files that must be mounted rather than written.
    """
    hostname = spec.container.hostname if spec.container is not None else ""
    hosts = hosts_file.of_host() + (f"127.0.1.1 {hostname}\n".encode() if hostname else b"")
    # The agent updates the names of services, so the file lives outside the container.
    bundle.hosts_file.write_bytes(hosts_file.with_services(hosts, spec.host_names()))
    bundle.hosts_file.chmod(0o644)
    files.write(hosts_file.PATH, b"")
    binds = {hosts_file.PATH: Bind("agent file", bundle.hosts_file)}
    files.write("/etc/hostname", os.fsencode(f"{hostname or os.uname().nodename}\n"))
    if resolver.BRIDGE_VARIABLE in extra.environment and (found := resolver.find()):
        files.write(resolver.DEFAULT, found[1])
    elif (default := Path(resolver.DEFAULT)).exists():
        binds[resolver.DEFAULT] = Bind("agent file", default, read_only=True)
    return binds


def _check_rlimits(extra: Preparation) -> None:
    """Reject an rlimit that runc cannot set, because runc's own error does not name the rlimit."""
    for number, _, hard in extra.rlimits:
        ceiling = resource.getrlimit(number)[1] % 2**64
        if hard % 2**64 > ceiling and not _can_raise_rlimits():
            field = f"container.rlimit_info.{oci.RLIMITS[number].replace('RLIMIT', 'RLMT')}"
            reason = f"this agent lacks CAP_SYS_RESOURCE and can grant at most {ceiling}"
            raise InvalidValue(field, "unlimited" if hard < 0 else hard, reason)


def _can_raise_rlimits() -> bool:
    # Inside a user namespace, CAP_SYS_RESOURCE does not allow raising hard limits.
    uid_map = Path("/proc/self/uid_map")
    if uid_map.exists() and uid_map.read_text().split() != ["0", "0", str(2**32 - 1)]:
        return False
    return has_capability(_CAP_SYS_RESOURCE)
