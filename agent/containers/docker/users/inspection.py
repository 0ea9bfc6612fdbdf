"""Look up a user's account and home directory in a Docker image.

The Engine API serves files from containers but not from images, so this module creates a container
that never starts. That container has no mounts, so the image's links cannot lead to the host's
files.
"""

from __future__ import annotations

import contextlib
import io
import os
import posixpath
import stat
import tarfile
from collections.abc import Mapping
from typing import Final, NamedTuple

from agent.containers.docker.engine import Engine, EngineError, EngineRejected, EngineUnreachable
from agent.containers.docker.request import CreateRequest
from agent.containers.docker.retries import ContainerRemover
from agent.containers.docker.settings import LABEL_AGENT, LABEL_CONTAINER, container_name
from agent.containers.users.accounts import (
    GROUP,
    MAX_FILE_BYTES,
    PASSWD,
    Accounts,
    Identity,
    is_valid_home,
)
from mesos_py.errors import InvalidValue

_MAX_LINKS: Final = 8
_HEADER_BYTES: Final = 64 * 1024


class ImageUser(NamedTuple):
    """A user of an image. `home` is the image's ENV HOME, or else the home in /etc/passwd."""

    accounts: Accounts
    identity: Identity
    home: str
    is_home_writable: bool
    # Which of /etc/passwd and /etc/group are group-writable in the image.
    group_writable: frozenset[str]


async def inspect_user(
    engine: Engine, image: str, user: str, home: str, labels: Mapping[str, str]
) -> ImageUser:
    """Look up `user` in an image. Raises InvalidValue or EngineError.

    `labels` are the Docker labels of the container that is being launched.
    """
    # Use a container ID that the agent does not know, so that the agent's next start removes this
    # container if it is left behind.
    name = f"{labels[LABEL_CONTAINER]}-accounts"
    config = {"entrypoint": ["unused"], "labels": {**labels, LABEL_CONTAINER: name}}
    host = {"log": {}, "network_mode": "none"}
    await ContainerRemover(engine).remove_unknown(labels[LABEL_AGENT], name)
    docker_id = await engine.create(CreateRequest(container_name(name), image, config, host))
    try:
        files = {path: await _read(engine, docker_id, path) for path in (PASSWD, GROUP)}
        accounts = Accounts(files[PASSWD][0], files[GROUP][0])
        editable = frozenset(path for path, (_, mode) in files.items() if mode & stat.S_IWGRP)
        if await engine.inspect(docker_id) is None:
            raise EngineUnreachable("the container was removed while its files were read")
        identity = accounts.resolve(user)
        home = home or accounts.home_of(identity)
        is_writable = is_valid_home(home) and await _is_writable(engine, docker_id, home, identity)
        return ImageUser(accounts, identity, home, is_writable, editable)
    finally:
        with contextlib.suppress(EngineError):
            await engine.remove(docker_id)


async def _is_writable(engine: Engine, docker_id: str, path: str, user: Identity) -> bool:
    try:
        entry, _ = await _first_entry(engine, docker_id, path, 0)
    except EngineRejected, InvalidValue:
        return False
    return entry.isdir() and user.may(os.W_OK | os.X_OK, entry.mode, entry.uid, entry.gid)


async def _read(engine: Engine, docker_id: str, path: str) -> tuple[str, int]:
    """Return the text and mode of a small file. A missing file is empty."""
    try:
        entry, data = await _first_entry(engine, docker_id, path, MAX_FILE_BYTES)
    except EngineRejected as error:
        if error.not_found:
            return "", 0
        raise
    if not entry.isfile() or entry.size > len(data):
        text = f"must be a regular file of at most {MAX_FILE_BYTES >> 20} MB"
        raise InvalidValue("image file", path, text)
    return os.fsdecode(data), entry.mode


async def _first_entry(
    engine: Engine, docker_id: str, path: str, limit: int
) -> tuple[tarfile.TarInfo, bytes]:
    """Return the metadata of a path and up to `limit` bytes of its content, following links."""
    for _ in range(_MAX_LINKS):
        data = await engine.archive(docker_id, path, _HEADER_BYTES + limit)
        entry = None
        with contextlib.suppress(tarfile.TarError):
            with tarfile.open(fileobj=io.BytesIO(data), mode="r:") as archive:
                entry = archive.next()
        if entry is None:
            break
        if not entry.issym():
            return entry, data[entry.offset_data :][: min(entry.size, limit)]
        path = posixpath.join(posixpath.dirname(path), entry.linkname)
    raise InvalidValue("image file", path, "cannot be read through dockerd")
