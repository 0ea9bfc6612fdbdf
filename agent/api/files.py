"""The gRPC service that reads sandbox files of running and completed tasks.

Sandbox contents are untrusted. Paths are opened one component at a time, symlinks are not followed,
and only regular files are read.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import os
import stat
import sys
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Generator, Iterator
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any, Final

import grpc.aio

from agent.api import archive, unwritten_output
from agent.api.access.logins import ExecutorCaller, Logins, MasterCaller
from agent.api.access.sandboxes import MayRead, audited, may_read, open_checked, owner_of
from agent.api.inotify import FileWatcher
from agent.api.output import OutputReader
from agent.api.threaded_open import open_in_thread
from agent.core.state.effects import TaskKey
from agent.core.state.records import TASKS, SandboxLocation
from agent.os_level import sandbox
from agent.sandboxes.listing import list_directory
from agent.sandboxes.logfile import LogFile, RotationState
from agent.sandboxes.removals import Removals
from agent.sandboxes.results import Kept
from mesos_py.base.ids import check_id
from mesos_py.errors import InvalidValue, MesosPyError, NotFound, Refused, Unavailable
from mesos_py.model import sandbox_archive
from mesos_py.model.history_records import NAMES_SANDBOX
from mesos_py.model.streams import REPLAY_BYTES
from mesos_py.model.task_output import FILES
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, concealed
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.v1 import agent_pb2
from mesos_py.v1.agent_pb2_grpc import AgentFilesServicer

log = logs.get("agent.files")

CHUNK_BYTES: Final = 256 * 1024
MAX_PATH: Final = 4096
MAX_LISTED: Final = 5000
# Poll interval for followed files, in case inotify reports no change.
POLL_INTERVAL_S: Final = 1.0
# Poll interval while the file does not exist and so cannot be watched.
OPEN_RETRY_S: Final = 0.1
# A follow request can overtake the launch, which uses another connection. Limit the wait by polls
# rather than by time, so that a paused host does not use it up.
UNKNOWN_TASK_POLLS: Final = 20
_NO_SANDBOX: Final = "has no sandbox on this agent"

_OUTPUT_ARCHIVES: Final = (
    sandbox_archive.OUTPUTS,
    sandbox_archive.GIVEN,
    sandbox_archive.CARRIED,
    sandbox_archive.CHANGED,
)

Context = grpc.aio.ServicerContext[Any, Any]


class FileService(AgentFilesServicer):
    """Serves sandbox files to the master, which relays them to clients.

    `find` locates tasks that the agent still tracks. For other tasks, the service uses the sandbox
    that the master names, or tries the sandbox of a command task with the same id.
    """

    def __init__(
        self,
        work_dir: str,
        agent_id: Callable[[], str],
        find: Callable[[TaskKey], SandboxLocation | None],
        removals: Removals,
        cuts: Callable[[str, str, int], RotationState],
        logins: Logins | None = None,
        *,
        kept: Callable[[str], Kept | None] = lambda _: None,
        discard: Callable[[tuple[str, ...]], bool] = lambda _: False,
    ) -> None:
        self._kept, self._discard = kept, discard
        self._logins = logins or Logins()
        self._work_dir = work_dir
        self._removals = removals
        self._rotation = cuts
        self._agent_id = agent_id
        self._find = find
        self._followers: dict[TaskKey, set[asyncio.Event]] = {}
        self.output = OutputReader(work_dir, find, self._open)

    def close(self) -> None:
        self.output.close()

    def task_ended(self, key: TaskKey) -> None:
        """Wake the task's log followers so that they stop at end of file."""
        for changed in self._followers.get(key, ()):
            changed.set()

    async def ReadLog(
        self, request: agent_pb2.ReadLogRequest, context: Context
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        try:
            async with self._authorized(context, request) as allowed:
                async for chunk in self._read(request, allowed):
                    yield chunk
        except MesosPyError as error:
            await rpc.abort(context, error)
        except OSError as error:
            log.error("reading a sandbox failed", error=error)
            await rpc.abort(
                context, Unavailable(f"the agent cannot read the file: {error.strerror}")
            )

    async def ReadOutput(
        self, request: agent_pb2.OutputRequest, context: Context
    ) -> agent_pb2.OutputResponse:
        try:
            async with self._authorized(context, request) as allowed:
                return await self.output.read(request, allowed)
        except MesosPyError as error:
            await rpc.abort(context, error)
        except OSError as error:
            log.error("reading task output failed", error=error)
            await rpc.abort(
                context, Unavailable(f"the agent cannot read the file: {error.strerror}")
            )

    async def ListFiles(
        self, request: agent_pb2.ReadLogRequest, context: Context
    ) -> agent_pb2.FileList:
        try:
            async with self._authorized(context, request) as allowed:
                key = (request.framework_id.value, request.task_id.value)
                check_id("framework_id", key[0])
                check_id("task_id", key[1])
                parts = checked_path(request.path) if request.path else []
                location = self._forgotten(key, request) or self._find(key)
                return await asyncio.to_thread(self._list, key, location, parts, allowed)
        except MesosPyError as error:
            await rpc.abort(context, error)
        except OSError as error:
            await rpc.abort(
                context, Unavailable(f"the agent cannot list the directory: {error.strerror}")
            )

    async def RemoveSandbox(
        self, request: agent_pb2.ReadLogRequest, context: Context
    ) -> agent_pb2.Removed:
        try:
            with self._logins.grpc(context) as caller:
                if self._logins.master_token and not isinstance(caller, MasterCaller):
                    raise caller.denied(Action.ACCESS_SANDBOXES, None, "only masters remove")
                key = (request.framework_id.value, request.task_id.value)
                check_id("framework_id", key[0])
                check_id("task_id", key[1])
                location = self._forgotten(key, request) or self._find(key)
                where = self._default_sandbox(key) if location is None else location.sandbox
                if location is not None and location.inner:
                    raise Refused("the task shares its sandbox with the other tasks of its group")
                return agent_pb2.Removed(existed=await asyncio.to_thread(self._discard, where))
        except MesosPyError as error:
            await rpc.abort(context, error)

    def _list(
        self, key: TaskKey, location: SandboxLocation | None, parts: list[str], allowed: MayRead
    ) -> agent_pb2.FileList:
        """List a directory in the task's sandbox. Blocks."""
        with (
            self._sandbox(key, location) as (directory, _),
            _open_directory(directory, location, allowed, parts) as fd,
        ):
            files = list(list_directory("", fd, MAX_LISTED + 1))
        return agent_pb2.FileList(files=files[:MAX_LISTED], truncated=len(files) > MAX_LISTED)

    @contextlib.asynccontextmanager
    async def _authorized(
        self, context: Context, request: agent_pb2.ReadLogRequest | agent_pb2.OutputRequest
    ) -> AsyncIterator[MayRead]:
        with self._logins.grpc(context) as peer, audited(peer):
            caller = peer
            if isinstance(request, agent_pb2.ReadLogRequest):
                caller = self._logins.for_read(peer, context, request)
            if isinstance(caller, ExecutorCaller):
                raise caller.denied(Action.ACCESS_SANDBOXES, None, "own nested containers only")
            if isinstance(request, agent_pb2.ReadLogRequest) and request.HasField("sandbox"):
                is_vouched = NAMES_SANDBOX in tuple(context.invocation_metadata() or ())
                if not (is_vouched and caller.may_all(Action.ACCESS_SANDBOXES)):
                    raise caller.denied(Action.ACCESS_SANDBOXES, None, "only masters set sandbox")
            if not caller.may_all(Action.ACCESS_SANDBOXES):
                if isinstance(request, agent_pb2.OutputRequest):
                    task_ids = dict.fromkeys(each.task_id for each in request.cursors)
                else:
                    task_ids = {request.task_id.value: None}
                for task_id in task_ids:
                    await self._require_sandbox(caller, (request.framework_id.value, task_id))
            yield may_read(caller, request.only_users)

    async def _require_sandbox(self, caller: Caller, key: TaskKey) -> None:
        """Raise unless the caller may read a task's sandbox.

        A task that the caller may not view raises the same NotFound as a removed or unknown task,
        so the error does not reveal which tasks exist.
        """
        check_id("framework_id", key[0])
        check_id("task_id", key[1])
        unknown = NotFound("task", key[1], _NO_SANDBOX)
        location = self._find(key)
        if location is None or not (user := location.user):
            with concealed(False, unknown):
                user = await asyncio.to_thread(self._owner, key, location)
        with concealed(caller.may(Action.VIEW_TASKS, user), unknown):
            caller.require(Action.ACCESS_SANDBOXES, user)

    def _forgotten(self, key: TaskKey, request: agent_pb2.ReadLogRequest) -> SandboxLocation | None:
        """Return the sandbox named in the request, if the agent no longer tracks its container."""
        named, known = request.sandbox, self._find(key)
        if not request.HasField("sandbox") or (known and known.sandbox[-1] == named.container_id):
            return None
        path = (
            *("agents", check_id("sandbox.agent_id", named.agent_id)),
            *("frameworks", key[0]),
            *("executors", check_id("sandbox.executor_id", named.executor_id)),
            *("runs", check_id("sandbox.container_id", named.container_id)),
        )
        inner = (TASKS, key[1]) if named.default_executor else ()
        return SandboxLocation(path, started=True, ended=True, inner=inner, user=named.user)

    def _owner(self, key: TaskKey, location: SandboxLocation | None) -> str:
        with self._sandbox(key, location) as (directory, _):
            return owner_of(directory)

    async def _read(
        self, request: agent_pb2.ReadLogRequest, allowed: MayRead = None
    ) -> AsyncIterator[agent_pb2.LogChunk]:
        key = (request.framework_id.value, request.task_id.value)
        check_id("framework_id", key[0])
        check_id("task_id", key[1])
        forgotten = self._forgotten(key, request)
        if request.path.startswith(sandbox_archive.PREFIX):
            location = forgotten or self._find(key)
            # Only wait here. The archive reports an incomplete log, and still has the other files.
            await self._is_unwritten(location, FILES)
            records = self._archive(key, location, request, allowed)
            async with contextlib.aclosing(archive.stream(records)) as chunks:
                async for chunk in chunks:
                    yield chunk
            return
        parts = checked_path(request.path)
        if forgotten or not request.follow:
            location = forgotten or self._find(key)
            is_cut = await self._is_unwritten(location, [request.path])
            file = await open_in_thread(partial(self._open, key, location, parts, allowed))
            try:
                first, _, end = await asyncio.to_thread(file.bounds)
                at = _resolve_offset(first, end, request.offset)
                async for chunk in _read_chunks(file, at, end, request.length):
                    yield chunk
                wants_the_end = not 0 < request.length <= end - at
                if wants_the_end and is_cut:
                    raise Refused(unwritten_output.REASON)
                if wants_the_end and (damage := await asyncio.to_thread(file.damage)):
                    raise Refused(damage)
            finally:
                file.close()
            return
        with self._following(key) as changed:
            async for chunk in self._follow(key, parts, request, changed, allowed):
                yield chunk

    async def tail(
        self, key: TaskKey, offset: int, max_lag: int
    ) -> AsyncGenerator[agent_pb2.LogChunk]:
        """Follow a task's stdout, and skip to its recent part if more than `max_lag` bytes wait."""
        request = agent_pb2.ReadLogRequest(offset=offset)
        with self._following(key) as changed:
            chunks = self._follow(key, ["stdout"], request, changed, None, max_lag)
            async with contextlib.aclosing(chunks):
                async for chunk in chunks:
                    yield chunk

    @contextlib.contextmanager
    def _following(self, key: TaskKey) -> Iterator[asyncio.Event]:
        changed = asyncio.Event()
        followers = self._followers.setdefault(key, set())
        followers.add(changed)
        try:
            yield changed
        finally:
            followers.discard(changed)
            if not followers:
                self._followers.pop(key, None)

    def _archive(
        self,
        key: TaskKey,
        location: SandboxLocation | None,
        request: agent_pb2.ReadLogRequest,
        allowed: MayRead,
    ) -> Generator[sandbox_archive.Record]:
        """Yield the archive of a file or directory. Blocks."""
        path = request.path.removeprefix(sandbox_archive.PREFIX)
        if request.offset or request.length or request.follow:
            raise InvalidValue("path", path, "an archive takes no offset, length or follow")
        wants_outputs = request.path in _OUTPUT_ARCHIVES
        parts = checked_path(path) if path and not wants_outputs else []
        with self._sandbox(key, location) as (directory, container_id):

            def open_whole(names: list[str]) -> LogFile:
                path = "/".join(names)
                if path in FILES and unwritten_output.is_unwritten(self._work_dir, location, path):
                    raise Refused(unwritten_output.REASON)
                return self._open_in(directory, container_id, location, allowed, names)

            archiver = archive.Archiver(
                open_whole, partial(_open_directory, directory, location, allowed)
            )
            where = location.sandbox if location is not None else self._default_sandbox(key)
            root, kept = "/".join((self._work_dir, *where)), self._kept(container_id)
            # Outputs that move on are deleted, or rewritten through the next attempt's hard links.
            # Once they have, only a path that cannot have held any of them is safe to copy.
            needs_results, needs_outputs = path not in FILES, True
            if needs_results and not wants_outputs and kept is not None and kept.is_superseded:
                needs_outputs = archiver.tree(root, kept).may_have_outputs_at(parts)
            if needs_results:
                self._require_results(key, container_id, wants_outputs=needs_outputs)
            if not wants_outputs:
                yield from archiver.records(parts)
            elif kept is None:
                reason = "has no results that the agent keeps; name a path, as in TASK:PATH"
                raise NotFound("task", key[1], reason)
            else:
                yield from archiver.outputs(root, kept, request.path)
            if needs_results:
                # The files may have been removed during the copy.
                self._require_results(key, container_id, wants_outputs=needs_outputs)

    def _require_results(self, key: TaskKey, container_id: str, *, wants_outputs: bool) -> None:
        if (removal := self._removals.of_container(container_id)) is not None:
            when = _format_timestamp(removal.at_wall_s)
            raise NotFound("task", key[1], f"its sandbox was removed at {when}")
        if (kept := self._kept(container_id)) is not None and kept.removed_wall_s:
            when = _format_timestamp(kept.removed_wall_s)
            reason = f"its results were removed at {when}, because the agent's disk was full"
            raise NotFound("task", key[1], f"{reason}; its logs are kept")
        if kept is not None and kept.is_fetching:
            raise NotFound("task", key[1], "has not started, so it has no files but its logs")
        if wants_outputs and kept is not None and kept.is_superseded:
            advice = "copy them from the run's number, or name one of the task's other files"
            raise NotFound("task", key[1], f"its outputs have passed to a later attempt; {advice}")

    async def _follow(
        self,
        key: TaskKey,
        parts: list[str],
        request: agent_pb2.ReadLogRequest,
        changed: asyncio.Event,
        allowed: MayRead,
        max_lag: int = sys.maxsize,
    ) -> AsyncGenerator[agent_pb2.LogChunk]:
        file = await self._open_when_ready(key, parts, changed, allowed)
        try:
            with contextlib.ExitStack() as stack:
                # Fall back to polling if inotify watches are exhausted.
                with contextlib.suppress(OSError):
                    stack.enter_context(FileWatcher(changed)).watch(file.fd)
                first, _, end = await asyncio.to_thread(file.bounds)
                at = _resolve_offset(first, end, request.offset)
                left = request.length
                while True:
                    changed.clear()
                    # Check before reading, so that the task's final output is not missed.
                    ended = self._ended(key)
                    is_cut = ended and await self._is_unwritten(self._find(key), ["/".join(parts)])
                    _, cut, end = await asyncio.to_thread(file.bounds)
                    if end < at:
                        at = cut  # the file was truncated
                    if end - at > max_lag:
                        at = end - REPLAY_BYTES
                    async for chunk in _read_chunks(file, at, end, left):
                        at = chunk.offset + len(chunk.data)
                        yield chunk
                        if left:
                            left -= len(chunk.data)
                            if not left:
                                return
                    if is_cut:
                        raise Refused(unwritten_output.REASON)
                    if ended and (damage := await asyncio.to_thread(file.damage)):
                        raise Refused(damage)
                    if ended:
                        return
                    await _wait_for_change(changed, POLL_INTERVAL_S)
        finally:
            file.close()

    async def _open_when_ready(
        self, key: TaskKey, parts: list[str], changed: asyncio.Event, allowed: MayRead
    ) -> LogFile:
        """Open the file, waiting for it to appear while the task is running or may yet arrive."""
        polls = 0
        while True:
            changed.clear()
            location = self._find(key)
            polls += 1
            try:
                return await open_in_thread(partial(self._open, key, location, parts, allowed))
            except NotFound:
                if location is None and polls < UNKNOWN_TASK_POLLS:
                    pass
                elif location is None or location.ended:
                    raise
            await _wait_for_change(changed, OPEN_RETRY_S)

    async def _is_unwritten(self, location: SandboxLocation | None, paths: Collection[str]) -> bool:
        """Return whether one of `paths` is a log that stays incomplete after a short wait."""
        is_unwritten = partial(unwritten_output.is_unwritten, self._work_dir, location)
        names = [name for name in FILES if name in paths]
        return await unwritten_output.wait_briefly(lambda: any(map(is_unwritten, names)))

    def _ended(self, key: TaskKey) -> bool:
        location = self._find(key)
        return location is None or location.ended

    def _open(
        self, key: TaskKey, location: SandboxLocation | None, parts: list[str], allowed: MayRead
    ) -> LogFile:
        """Open a file in the task's sandbox. Blocks; raises MesosPyError for a bad path."""
        with self._sandbox(key, location) as (directory, container_id):
            return self._open_in(directory, container_id, location, allowed, parts)

    def _open_in(
        self,
        directory: int,
        container_id: str,
        location: SandboxLocation | None,
        allowed: MayRead,
        parts: list[str],
    ) -> LogFile:
        if location is None or not location.inner:
            cuts = partial(self._rotation, container_id)
            path, opener = parts, partial(_open_log, directory, parts, cuts)
        else:
            path = [*location.inner, *parts]
            opener = partial(self._open_inner, directory, location, parts)
        user = location.user if location is not None else ""
        return open_checked(directory, user, path, allowed, opener)

    @contextlib.contextmanager
    def _sandbox(self, key: TaskKey, location: SandboxLocation | None) -> Iterator[tuple[int, str]]:
        """Open the task's sandbox, and yield its descriptor and container ID. Blocks."""
        where = location.sandbox if location is not None else self._default_sandbox(key)
        with sandbox.open_root(self._work_dir) as root:
            try:
                directory = sandbox.open_directory(root, where)
            except FileNotFoundError:
                raise NotFound("task", key[1], self._why_missing(key, location)) from None
            with sandbox.closing(directory):
                yield directory, where[-1]

    def _open_inner(self, directory: int, location: SandboxLocation, parts: list[str]) -> LogFile:
        try:
            own = sandbox.open_directory(directory, location.inner)
        except OSError:
            text = "does not exist: the task directory has not been created"
            raise NotFound("file", "/".join(parts), text) from None
        with sandbox.closing(own):
            name = f"{location.sandbox[-1]}/{location.inner[-1]}"
            return _open_log(own, parts, partial(self._rotation, name))

    def _default_sandbox(self, key: TaskKey) -> tuple[str, ...]:
        """Return the path of the latest sandbox of a command task with this id."""
        location = ("agents", self._agent_id(), "frameworks", key[0], "executors", key[1], "runs")
        try:
            latest = Path(self._work_dir, *location, sandbox.LATEST).readlink()
        except OSError:
            return (*location, sandbox.LATEST)
        return (*location, latest.name)

    def _why_missing(self, key: TaskKey, location: SandboxLocation | None) -> str:
        if location is None:
            removal = self._removals.of_executor(*key)
        else:
            removal = self._removals.of_container(location.sandbox[-1])
        if removal is not None:
            return f"its sandbox was removed at {_format_timestamp(removal.at_wall_s)}"
        if location is None:
            return _NO_SANDBOX
        if not location.started:
            return "it was not started, so it has no sandbox"
        # The mtime of the nearest remaining ancestor approximates the removal time.
        for length in range(len(location.sandbox) - 1, -1, -1):
            try:
                above = Path(self._work_dir, *location.sandbox[:length]).stat()
            except OSError:
                continue
            return f"its sandbox was removed at {_format_timestamp(above.st_mtime)}"
        return "its sandbox was removed"


class _Directory:
    """An open directory of a sandbox."""

    def __init__(self, root: int, parts: list[str]) -> None:
        try:
            self.fd = sandbox.open_directory(root, parts)
        except FileNotFoundError:
            raise NotFound("directory", "/".join(parts), "is not in the sandbox") from None
        except NotADirectoryError:
            raise Refused(f"{'/'.join(parts)!r} is a file or a symbolic link") from None

    def close(self) -> None:
        os.close(self.fd)


@contextlib.contextmanager
def _open_directory(
    root: int, location: SandboxLocation | None, allowed: MayRead, parts: list[str]
) -> Iterator[int]:
    """Yield the descriptor of a task's directory, if the caller may read it. Blocks."""
    path = [*(location.inner if location is not None else ()), *parts]
    user = location.user if location is not None else ""
    opened = open_checked(root, user, path, allowed, partial(_Directory, root, path))
    with contextlib.closing(opened):
        yield opened.fd


def checked_path(text: str) -> list[str]:
    """Split a path into components. Raise InvalidValue if it could escape the sandbox."""
    if not text or len(text) > MAX_PATH:
        raise InvalidValue("path", text, f"must have from 1 to {MAX_PATH} characters")
    if text.startswith("/"):
        raise InvalidValue("path", text, "must be relative to the sandbox")
    try:
        return [sandbox.check_part(part) for part in text.split("/")]
    except ValueError:
        raise InvalidValue(
            "path", text, "must not have empty parts, '.', '..' or null characters"
        ) from None


def _open_log(
    directory: int, parts: list[str], cuts: Callable[[str, int], RotationState]
) -> LogFile:
    path = "/".join(parts)
    try:
        return LogFile(directory, parts, cuts)
    except FileNotFoundError:
        raise NotFound("file", path, "is not in the sandbox") from None
    except OSError as error:
        if error.errno in (errno.ELOOP, errno.ENOTDIR) and _is_link(directory, parts):
            raise Refused(f"{path!r} contains a symbolic link, which is not followed") from None
        if error.errno == errno.ENOTDIR:
            raise NotFound("file", path, "a path component is not a directory") from None
        raise Refused(f"{path!r} cannot be read: {error.strerror}") from None


def _is_link(directory: int, parts: list[str]) -> bool:
    """Return whether any path component is a symlink. Used only to choose an error message."""
    for length in range(1, len(parts) + 1):
        try:
            with sandbox.closing(sandbox.open_directory(directory, parts[: length - 1])) as above:
                found = os.stat(parts[length - 1], dir_fd=above, follow_symlinks=False)
        except OSError:
            return False
        if stat.S_ISLNK(found.st_mode):
            return True
    return False


def _format_timestamp(wall_s: float) -> str:
    return datetime.fromtimestamp(wall_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def _resolve_offset(first: int, end: int, offset: int) -> int:
    """Resolve a read offset. Negative values are relative to the end of the log."""
    return offset if offset >= 0 else max(first, end + offset)


async def _read_chunks(
    file: LogFile, at: int, end: int, length: int
) -> AsyncIterator[agent_pb2.LogChunk]:
    """Yield chunks starting at offset `at`, up to `length` bytes in total (0 for no limit).

    Reading stops at `end`, so it finishes even if the file keeps growing.
    """
    left = length or max(0, end - at)
    while at < end and left > 0:
        at, data = await asyncio.to_thread(file.read, at, min(CHUNK_BYTES, left))
        if not data:
            return
        yield agent_pb2.LogChunk(offset=at, data=data)
        at += len(data)
        left -= len(data)


async def _wait_for_change(changed: asyncio.Event, timeout_s: float) -> None:
    try:
        async with asyncio.timeout(timeout_s):
            await changed.wait()
    except TimeoutError:
        pass
