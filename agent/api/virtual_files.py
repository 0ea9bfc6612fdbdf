"""Access to sandboxes and the agent log through Mesos virtual paths.

`agent.api.http.sandboxes` opens the files and confines access to the sandbox.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import posixpath
from collections.abc import Callable
from typing import Final

from agent.api.access.sandboxes import MayRead, audited, may_read
from agent.api.access.visibility import EVERYTHING, Visibility
from agent.api.http.sandboxes import MAX_ENTRIES, OpenFile, PathBlocked
from agent.api.http_paths import Location
from agent.api.threaded_open import open_in_thread
from agent.api.virtual_paths import resolve_virtual_path, virtual_sandbox_path
from agent.core.state.agent_state import AgentState
from agent.sandboxes.listing import list_directory
from mesos_py.errors import InvalidValue, NotFound, Refused, Unavailable
from mesos_py.http.file_queries import part_of
from mesos_py.http.log_file import OwnLog
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.v1 import types_pb2 as pb

OWN_LOG: Final = "/slave/log"


class _SpecialFile(InvalidValue):
    """The path names a FIFO, socket or other special file, which cannot be served."""


class VirtualFiles:
    """Lists and reads files by virtual path. Methods raise MesosPyError on failure."""

    def __init__(
        self,
        work_dir: str,
        agent_id: Callable[[], str],
        open_sandbox: Callable[[Location, MayRead], OpenFile],
        own_log: OwnLog | None = None,
    ) -> None:
        """Create the reader. `open_sandbox` is a blocking function that opens a sandbox path."""
        self._work_dir = work_dir
        self._agent_id = agent_id
        self._open_sandbox = open_sandbox
        self._own_log = own_log if own_log is not None else OwnLog(OWN_LOG)

    async def open_path(self, path: str, caller: Caller = UNRESTRICTED) -> OpenFile:
        """Open a virtual path. The caller must close the result."""
        if self._own_log.is_meant_by(path):
            caller.require(Action.ACCESS_MESOS_LOGS)
            caller.hold(Action.ACCESS_MESOS_LOGS)
            return await open_in_thread(self._open_own_log)
        allowed = may_read(caller)
        with audited(caller):
            return await open_in_thread(lambda: self._open(path, allowed))

    async def entries(self, path: str, caller: Caller = UNRESTRICTED) -> list[pb.FileInfo]:
        """List a directory, sorted by name. Return an empty list for a file."""
        try:
            found = await self.open_path(path, caller)
        except _SpecialFile:
            return []
        with contextlib.closing(found):
            if not found.is_directory:
                return []
            return await asyncio.to_thread(
                lambda: list(list_directory(path, found.fd, MAX_ENTRIES))
            )

    async def read(
        self, path: str, offset: int | None, length: int | None, caller: Caller = UNRESTRICTED
    ) -> tuple[int, bytes]:
        """Return the file's size and its data from `offset` (no data if `offset` is None)."""
        found = await self.open_path(path, caller)
        with contextlib.closing(found):
            if found.is_directory:
                raise InvalidValue("path", path, "is a directory, which cannot be read")
            size = found.status.st_size
            return size, await asyncio.to_thread(part_of, found.fd, size, offset, length)

    def table(self, s: AgentState, view: Visibility = EVERYTHING) -> dict[str, str]:
        """Return the mapping from the visible virtual paths to real paths."""
        made: dict[str, str] = {}
        own_log = self.own_log()
        if own_log is not None:
            made[OWN_LOG] = own_log
        for executor in filter(view.executor, (*s.completed_executors, *s.executors.values())):
            real = posixpath.join(s.settings.work_dir, *executor.sandbox)
            latest = posixpath.join(posixpath.dirname(real), "latest")
            made[real] = made[latest] = made[virtual_sandbox_path(*executor.key)] = real
        return made

    def own_log(self) -> str | None:
        """Return the path of the agent's log, or None if it does not log to a file."""
        return self._own_log.real_path()

    def _open_own_log(self) -> OpenFile:
        fd = self._own_log.open()
        return OpenFile("", fd, os.fstat(fd))

    def _open(self, path: str, allowed: MayRead) -> OpenFile:
        location = resolve_virtual_path(path, self._work_dir, self._agent_id())
        try:
            return self._open_sandbox(location, allowed)
        except PathBlocked as error:
            if error.is_link:
                raise InvalidValue("path", path, f"is inaccessible: {error.message}") from None
            if not error.last:
                raise NotFound("path", path, "a path component is not a directory") from None
            raise _SpecialFile("path", path, f"is inaccessible: {error.message}") from None
        except Refused as error:
            # A 403 would imply that another user could read it.
            raise InvalidValue("path", path, f"is inaccessible: {error.message}") from None
        except OSError as error:
            raise Unavailable(f"path: {path!r}: cannot be read: {error.strerror}") from None
