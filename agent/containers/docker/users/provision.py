"""Give the non-root user of a Docker container a name, a home and the task's files."""

from __future__ import annotations

import asyncio
import os
from pathlib import Path, PurePosixPath
from typing import Final

from agent.containers.docker.engine import Engine, EngineUnreachable
from agent.containers.docker.request import CreateRequest, MountPoint
from agent.containers.docker.retries import Attempts
from agent.containers.docker.users.inspection import ImageUser, inspect_user
from agent.containers.users.accounts import GROUP, PASSWD, Identity, is_valid_home
from agent.containers.users.handover import group_name, hand_over
from agent.core.resources.sandbox_paths import SecretFile, secrets_of
from agent.core.state.effects import ContainerSpec
from agent.core.tasks.images import SANDBOX
from agent.os_level.users import User
from agent.volumes.secrets import SecretStore
from agent.volumes.store import VolumeStore
from mesos_py.telemetry import logs

log = logs.get("agent.docker")

_CACHE_ENTRIES: Final = 32


class UserProvisioner:
    """Adds user accounts to Docker create requests, and caches the accounts read from images."""

    def __init__(self, engine: Engine, work_dir: str) -> None:
        self._engine = engine
        self._work_dir = work_dir
        self._cache: dict[tuple[str, str], ImageUser] = {}

    async def apply(self, request: CreateRequest, spec: ContainerSpec, owner: User) -> None:
        """Give the request's non-root user an account, a home and the task's files.

        Raises MesosPyError, OSError or EngineRejected.
        """
        async for _ in Attempts():
            try:
                found = await self._inspect(request)
            except EngineUnreachable as error:
                log.warning("cannot read the image's user; retrying", error=error)
                continue
            if found is not None and found.identity.uid:
                await asyncio.to_thread(self._provide, request, spec, owner, found)
            return

    async def _inspect(self, request: CreateRequest) -> ImageUser | None:
        image = await self._engine.inspect_image(request.image)
        config = image.get("Config") or {}
        user = request.config.get("user") or config.get("User") or ""
        if user.partition(":")[0] in ("", "0", "root"):
            return None
        if (key := (image["Id"], user)) not in self._cache:
            variables = dict(each.partition("=")[::2] for each in config.get("Env") or ())
            home, labels = variables.get("HOME", ""), request.config["labels"]
            # Shield the inspection, so that killing the task does not leave the temporary container
            # behind.
            found = await asyncio.shield(inspect_user(self._engine, *key, home, labels))
            if len(self._cache) >= _CACHE_ENTRIES:
                del self._cache[next(iter(self._cache))]
            self._cache[key] = found
        return self._cache[key]

    def _provide(
        self, request: CreateRequest, spec: ContainerSpec, owner: User, found: ImageUser
    ) -> None:
        user, accounts = found.identity, found.accounts
        groups = request.host.setdefault("group_add", [])
        if request.config.get("user") == f"{owner.uid}:{owner.gid}":
            user = user._replace(name=owner.name)
        elif user.uid != owner.uid and os.geteuid() == 0:
            groups.append(str(self._hand_over(spec, user)))
        is_mounted = is_valid_home(found.home) and _is_mounted(request, found.home)
        home = found.home if found.is_home_writable or is_mounted else SANDBOX
        request.config["environment"].setdefault("HOME", home)
        # Do not mount account files if the image already has the account, because package managers
        # cannot replace a mounted file.
        if not user.name and accounts.home_of(user):
            return
        user = user._replace(groups=tuple(int(each) for each in groups if each.isdecimal()))
        files = {
            PASSWD: accounts.passwd_with(user, home),
            GROUP: accounts.group_with(user, group_name),
        }
        for number, (target, text) in enumerate(files.items()):
            if text not in (accounts.passwd, accounts.group) and not _is_mounted(request, target):
                # Store the account file as a secret file, so that it is deleted with the container.
                file = SecretFile(
                    where=target, number=number, container_path=target, data=os.fsencode(text)
                )
                path = SecretStore(self._work_dir).write([spec.container_id, "etc"], file, -1, -1)
                # Keep the file group-writable, because some entry points rely on that to add their
                # user to /etc/passwd.
                path.chmod(0o664 if target in found.group_writable else 0o644)
                request.mount("agent", MountPoint(str(path), target, read_only=bool(user.name)))

    def _hand_over(self, spec: ContainerSpec, user: Identity) -> int:
        assert spec.container is not None
        for secret in secrets_of("container", spec.container):
            path = SecretStore(self._work_dir).path_of([spec.container_id], secret)
            os.chown(path, user.uid, user.gid)
        for use in spec.volumes:
            VolumeStore(self._work_dir).chown(use.key, user.uid, user.gid)
        return hand_over(Path(self._work_dir, *spec.sandbox), user, spec.inputs)


def _is_mounted(request: CreateRequest, path: str) -> bool:
    targets = [*(each.target for each in request.mounts), *request.host.get("tmpfs", ())]
    return any(map(PurePosixPath(path).is_relative_to, targets))
