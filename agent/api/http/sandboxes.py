"""The `/files` endpoint, which lists, downloads and follows sandbox files.

Files are served from disk, so they stay available after the task exits or the agent restarts. The
garbage collector keeps the `published` directory longest. Sandbox contents are untrusted: paths are
opened one component at a time and symlinks are not followed.
"""

from __future__ import annotations

import asyncio
import contextlib
import errno
import heapq
import os
import stat
from collections.abc import AsyncIterator, Callable, Iterator
from datetime import UTC, datetime
from email.utils import formatdate
from functools import partial
from typing import Final, NamedTuple

from aiohttp import web

from agent.api.access.sandboxes import (
    MayRead,
    SandboxDenied,
    audited,
    is_shared_with,
    may_read,
    open_checked,
    owner_of,
)
from agent.api.http_paths import LATEST, Location, parse_location, parse_offset
from agent.api.inotify import FileWatcher
from agent.api.threaded_open import open_in_thread
from agent.os_level import sandbox
from agent.sandboxes.logfile import LogFile, RotationState
from agent.sandboxes.removals import Removals
from mesos_py.errors import InvalidValue, MesosPyError, NotFound, Refused
from mesos_py.http.error_responses import not_allowed
from mesos_py.security.caller import UNRESTRICTED, Caller
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics

log = logs.get("agent.http")

CHUNK_BYTES: Final = 256 * 1024
MAX_ENTRIES: Final = 10_000
# Each follower holds several file descriptors.
MAX_FOLLOWERS: Final = 500
# Poll interval for followed files, in case inotify reports no change.
POLL_INTERVAL_S: Final = 1.0
_STATUS: Final[dict[type[MesosPyError], int]] = {InvalidValue: 400, NotFound: 404, Refused: 403}
_KINDS: Final = {
    stat.S_IFREG: "file",
    stat.S_IFDIR: "directory",
    stat.S_IFLNK: "link",
}
# Task files are untrusted, so browsers must not run them in the agent's origin.
_HEADERS: Final = {
    "X-Content-Type-Options": "nosniff",
    "Content-Security-Policy": "sandbox",
    "Cache-Control": "no-cache",
}


class _Gone(NotFound):
    """The sandbox has been garbage collected."""


class PathBlocked(Refused):
    """A path cannot be opened because a component is a symlink or has the wrong file type."""

    def __init__(self, message: str, mode: int, *, last: bool) -> None:
        """Record the offending component's `mode` and whether it is the `last` in the path."""
        super().__init__(message)
        self.is_link = stat.S_ISLNK(mode)
        self.last = last

    def __reduce__(self) -> tuple[object, ...]:
        # Pickle as the base class, because other processes do not know this one.
        return (Refused, (self.message,))


class OpenFile(NamedTuple):
    """An open sandbox file or directory. The caller must close it."""

    # The container's id.
    run: str
    fd: int
    status: os.stat_result
    # Set if the file was opened for following.
    log: LogFile | None = None

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.status.st_mode)

    def close(self) -> None:
        if self.log is not None:
            self.log.close()
        else:
            os.close(self.fd)


class SandboxFiles:
    """Serves the sandboxes of one work directory.  Used from one event loop."""

    def __init__(
        self,
        work_dir: str,
        agent_id: Callable[[], str],
        is_live: Callable[[str], bool],
        removals: Removals,
        cuts: Callable[[str, str, int], RotationState],
        metrics: Metrics,
    ) -> None:
        self._rotation = cuts
        self._work_dir = work_dir
        self._agent_id = agent_id
        self._is_live = is_live
        self._removals = removals
        self._responses = metrics.counter(
            "http_answers_total", "File server responses, by status code", ("status",)
        )
        self._followers: dict[str, set[asyncio.Event]] = {}
        self._following = 0
        self._closing = False
        # Returns the user of a container, or "" if the agent no longer knows it.
        self.user_of: Callable[[str], str] = lambda _: ""

    def close(self) -> None:
        """Make all followers stop at end of file."""
        self._closing = True
        for waiting in self._followers.values():
            for changed in waiting:
                changed.set()

    def ended(self, parts: tuple[str, ...]) -> None:
        """Wake the followers of an exited container's sandbox, so they stop at end of file."""
        for changed in self._followers.get(parts[-1], ()):
            changed.set()

    # --- Request handling ------------------------------------------------------------------------

    async def answer(
        self, request: web.Request, caller: Caller = UNRESTRICTED
    ) -> web.StreamResponse:
        """Handle a GET or HEAD request for a path under `/files`."""
        return await self._answer(request, caller, may_read(caller))

    async def answer_shared(
        self, request: web.Request, token: str, caller: Caller
    ) -> web.StreamResponse | None:
        """Handle a request if its sandbox is shared with `token`, and otherwise return None."""
        return await self._answer_if(request, caller, partial(is_shared_with, token=token))

    async def answer_own(
        self, request: web.Request, uid: int, caller: Caller
    ) -> web.StreamResponse | None:
        """Handle a request if the account `uid` owns its sandbox, and otherwise return None."""
        return await self._answer_if(request, caller, lambda fd: os.fstat(fd).st_uid == uid)

    async def _answer_if(
        self, request: web.Request, caller: Caller, is_open: Callable[[int], bool]
    ) -> web.StreamResponse | None:
        try:
            location = parse_location(request.rel_url.raw_path)
            user = await asyncio.to_thread(self._user_if, location, is_open)
        except MesosPyError, OSError:
            return None
        return None if user is None else await self._answer(request, caller, user.__eq__)

    async def _answer(
        self, request: web.Request, caller: Caller, allowed: MayRead
    ) -> web.StreamResponse:
        if request.method not in ("GET", "HEAD"):
            raise not_allowed(request.method, "GET", "HEAD")
        try:
            with audited(caller, "the sandbox is shared only for its own user's files"):
                response = await self._serve(request, allowed)
        except MesosPyError as error:
            status = 410 if isinstance(error, _Gone) else _status(error)
            response = _error_response(status, error.code, error.message)
        except OSError as error:
            log.error("failed to read sandbox", error=error)
            response = _error_response(503, "unreadable", f"cannot be read: {error.strerror}")
        self._responses.labels(str(response.status)).inc()
        return response

    async def _serve(self, request: web.Request, allowed: MayRead) -> web.StreamResponse:
        location = parse_location(request.rel_url.raw_path)
        follow = request.query.get("follow") in ("1", "true", "yes")
        offset = parse_offset(request.query.get("offset"))
        found = await open_in_thread(partial(self.open, location, allowed, follow=follow))
        with contextlib.closing(found):
            if found.is_directory:
                listing = await asyncio.to_thread(_listing, found.fd)
                return web.json_response(listing, headers=_HEADERS)
            headers = file_headers(
                location.parts[-1], found.status, download="download" in request.query
            )
            if found.log is None:
                return await send(request, found, offset, headers)
            if self._following >= MAX_FOLLOWERS:
                return _error_response(
                    503, "unavailable", f"limit of {MAX_FOLLOWERS} followers reached"
                )
            self._following += 1
            try:
                return await self._follow(request, found.run, found.log, offset, headers)
            finally:
                self._following -= 1

    async def _follow(
        self, request: web.Request, run: str, file: LogFile, offset: int, headers: dict[str, str]
    ) -> web.StreamResponse:
        response = web.StreamResponse(headers={**headers, "Accept-Ranges": "none"})
        response.enable_chunked_encoding()
        await response.prepare(request)
        if request.method == "HEAD":
            return response
        changed = asyncio.Event()
        self._followers.setdefault(run, set()).add(changed)
        try:
            with contextlib.ExitStack() as stack:
                # Fall back to polling if inotify watches are exhausted.
                with contextlib.suppress(OSError):
                    stack.enter_context(FileWatcher(changed)).watch(file.fd)
                with contextlib.suppress(ConnectionError):  # the client disconnected
                    async for data in self._tail(run, file, offset, changed):
                        await response.write(data)
        finally:
            self._followers[run].discard(changed)
            if not self._followers[run]:
                del self._followers[run]
        return response

    async def _tail(
        self, run: str, file: LogFile, offset: int, changed: asyncio.Event
    ) -> AsyncIterator[bytes]:
        first, cut, end = await asyncio.to_thread(file.bounds)
        # Offsets refer to the current file, but negative ones may reach into rotated files.
        at = cut + offset if offset >= 0 else max(first, end + offset)
        while True:
            changed.clear()
            # Check before reading, so that the container's final output is not missed.
            ended = self._closing or not self._is_live(run)
            _, cut, end = await asyncio.to_thread(file.bounds)
            if end < at:
                at = cut  # the file was truncated
            while at < end:
                at, data = await asyncio.to_thread(file.read, at, CHUNK_BYTES)
                if not data:
                    break
                yield data
                at += len(data)
            if ended:
                return
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_INTERVAL_S):
                    await changed.wait()

    # --- Opening files (blocking) ----------------------------------------------------------------

    def open(
        self, location: Location, allowed: MayRead = None, *, follow: bool = False
    ) -> OpenFile:
        """Open a file or directory. Raises SandboxDenied, MesosPyError or OSError."""
        try:
            run, directory = self._open_sandbox(location)
        except _Gone:
            # The owner of a removed sandbox is unknown, so access cannot be checked. Anyone can
            # guess the path of a `latest` run, so do not reveal to a restricted caller that the
            # sandbox existed.
            if allowed is not None and location.run == LATEST:
                raise _unknown(location) from None
            raise
        with sandbox.closing(directory):
            cuts = partial(self._rotation, run) if follow else None
            opener = partial(_open_path, directory, run, list(location.parts), cuts)
            user = self.user_of(run)
            try:
                return open_checked(directory, user, location.parts, allowed, opener)
            except SandboxDenied as denied:
                if allowed is not None and not allowed(user or owner_of(directory)):
                    denied.unknown = _unknown(location)
                raise

    def _user_if(self, location: Location, is_open: Callable[[int], bool]) -> str | None:
        """Return the sandbox's user if `is_open` accepts the sandbox's descriptor."""
        # The latest run could change between this check and the read.
        if location.run == LATEST:
            return None
        with sandbox.closing(self._open_sandbox(location)[1]) as directory:
            if not is_open(directory):
                return None
            return self.user_of(location.run) or owner_of(directory)

    def _open_sandbox(self, location: Location) -> tuple[str, int]:
        """Return the container ID and a descriptor of the sandbox."""
        above = (
            *("agents", self._agent_id(), "frameworks", location.framework_id),
            *("executors", location.executor_id, "runs"),
        )
        with sandbox.open_root(self._work_dir) as root:
            try:
                with sandbox.closing(sandbox.open_directory(root, above)) as runs:
                    run = _resolve_run(runs, location)
                    return run, sandbox.open_directory(runs, (run,))
            except FileNotFoundError, NotADirectoryError:
                raise self._missing(location) from None

    def _missing(self, location: Location) -> NotFound:
        if location.run == LATEST:
            removal = self._removals.of_executor(location.framework_id, location.executor_id)
        else:
            removal = self._removals.of_container(location.run)
        if removal is not None:
            at = datetime.fromtimestamp(removal.at_wall_s, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
            return _Gone("sandbox", location.run, f"was removed at {at}")
        return _unknown(location)


def _unknown(location: Location) -> NotFound:
    return NotFound("sandbox", location.run, "is not on this agent")


def _resolve_run(runs: int, location: Location) -> str:
    if location.run != LATEST:
        return location.run
    try:
        return sandbox.check_part(os.readlink(LATEST, dir_fd=runs))
    except OSError, ValueError:
        raise FileNotFoundError(errno.ENOENT, "no latest run", LATEST) from None


def _open_path(
    directory: int, run: str, parts: list[str], cuts: Callable[[str, int], RotationState] | None
) -> OpenFile:
    """Open a path under `directory`. If `cuts` is given, open it as a log to follow."""
    path = "/".join(parts)
    try:
        try:
            fd = sandbox.open_directory(directory, parts)
        except NotADirectoryError:
            if cuts is not None:
                file = LogFile(directory, parts, cuts)
                return OpenFile(run, file.fd, os.fstat(file.fd), file)
            fd = sandbox.open_file(directory, parts)
    except FileNotFoundError:
        raise NotFound("file", path, "is not in the sandbox") from None
    except OSError as error:
        message = f"{path!r} cannot be read: {error.strerror}"
        if error.errno in (errno.ELOOP, errno.ENOTDIR):
            message = f"{path!r} contains a symlink or a non-directory; links are not followed"
        raise _refused(message, directory, parts) from None
    return OpenFile(run, fd, os.fstat(fd))


def _refused(message: str, directory: int, parts: list[str]) -> Refused:
    """Build the error for an unopenable path, identifying the offending component if possible."""
    with contextlib.suppress(OSError), contextlib.ExitStack() as stack:
        above = directory
        for index, part in enumerate(parts):
            found = os.stat(part, dir_fd=above, follow_symlinks=False)
            if not stat.S_ISDIR(found.st_mode):
                return PathBlocked(message, found.st_mode, last=index == len(parts) - 1)
            above = sandbox.open_directory(above, (part,))
            stack.callback(os.close, above)
    return Refused(message)


def _listing(fd: int) -> dict[str, object]:
    """List a directory, sorted by name and limited to MAX_ENTRIES."""
    with os.scandir(fd) as entries:
        names = heapq.nsmallest(MAX_ENTRIES + 1, (entry.name for entry in entries))
    return {"entries": list(_rows(fd, names[:MAX_ENTRIES])), "more": len(names) > MAX_ENTRIES}


def _rows(fd: int, names: list[str]) -> Iterator[dict[str, object]]:
    for name in names:
        try:
            found = os.stat(name, dir_fd=fd, follow_symlinks=False)
        except OSError:
            continue  # deleted since the scan
        yield {
            # JSON cannot hold bytes, so names that are not UTF-8 are for display only.
            "name": os.fsencode(name).decode("utf-8", "replace"),
            "kind": _KINDS.get(stat.S_IFMT(found.st_mode), "other"),
            "size": found.st_size,
            "modified": found.st_mtime,
            "mode": stat.filemode(found.st_mode),
        }


# ---- Sending ----------------------------------------------------------------------------


async def send(
    request: web.Request, opened: OpenFile, offset: int, headers: dict[str, str]
) -> web.StreamResponse:
    """Send a file with sendfile, honouring the Range header or `offset`."""
    size = opened.status.st_size
    start, end, status = _resolve_offset(size, offset), size, 200
    if (
        "Range" in request.headers
        and request.headers.get("If-Range", headers["ETag"]) == headers["ETag"]
    ):
        try:
            byte_range = request.http_range
        except ValueError:
            return _unsatisfiable(size)
        start = _resolve_offset(size, byte_range.start if byte_range.start is not None else 0)
        end = min(size, byte_range.stop) if byte_range.stop is not None else size
        if start >= end:
            return _unsatisfiable(size)
        headers["Content-Range"] = f"bytes {start}-{end - 1}/{size}"
        status = 206
    elif headers["ETag"] in request.headers.get("If-None-Match", ""):
        return web.Response(status=304, headers={"ETag": headers["ETag"]})
    response = web.StreamResponse(status=status, headers=headers)
    count = response.content_length = max(0, end - start)
    await response.prepare(request)
    if request.method == "HEAD" or not count:
        return response
    transport = request.transport
    with (
        contextlib.suppress(ConnectionError),  # the client disconnected
        os.fdopen(os.dup(opened.fd), "rb") as file,
    ):
        if transport is not None:
            if request.secure:
                # Avoid `sendfile` over TLS, where asyncio raises AttributeError if the connection
                # is lost.
                sent = await _copy(response, file.fileno(), start, count)
            else:
                sent = await asyncio.get_running_loop().sendfile(transport, file, start, count)
            if sent < count:
                # The file was truncated. Abort so the client does not wait for the rest.
                transport.abort()
    return response


async def _copy(response: web.StreamResponse, fd: int, start: int, count: int) -> int:
    """Write up to `count` bytes of a file to the response, and return the bytes written."""
    sent = 0
    while sent < count:
        data = await asyncio.to_thread(os.pread, fd, min(CHUNK_BYTES, count - sent), start + sent)
        if not data:
            break
        await response.write(data)
        sent += len(data)
    return sent


def _resolve_offset(size: int, offset: int) -> int:
    return offset if offset >= 0 else max(0, size + offset)


def _unsatisfiable(size: int) -> web.Response:
    response = _error_response(416, "invalid-value", "Range: cannot be satisfied")
    response.headers["Content-Range"] = f"bytes */{size}"
    return response


def file_headers(name: str, status: os.stat_result, *, download: bool) -> dict[str, str]:
    """Build the response headers for a file."""
    headers = {
        **_HEADERS,
        "Accept-Ranges": "bytes",
        "Content-Type": _content_type(name),
        "ETag": f'"{status.st_ino:x}-{status.st_size:x}-{status.st_mtime_ns:x}"',
        "Last-Modified": formatdate(status.st_mtime, usegmt=True),
    }
    if download:
        plain = "".join(
            c if c.isascii() and c.isprintable() and c not in '"\\' else "_" for c in name
        )
        headers["Content-Disposition"] = f'attachment; filename="{plain}"'
    return headers


def _content_type(name: str) -> str:
    """Return the content type: plain text for logs and text files, otherwise binary."""
    if name in (sandbox.STDOUT, sandbox.STDERR) or name.endswith((".txt", ".log")):
        return "text/plain; charset=utf-8"
    return "application/octet-stream"


def _status(error: MesosPyError) -> int:
    return next((_STATUS[cls] for cls in type(error).__mro__ if cls in _STATUS), 503)


def _error_response(status: int, code: str, message: str) -> web.Response:
    return web.json_response({"code": code, "message": message}, status=status, headers=_HEADERS)
