"""The agent side of the fetcher: caching, subprocess management and timeouts.

A fetch runs one subprocess for each cache miss, then one that fills the sandbox. All run as the
task's user and are killed on cancellation. Progress goes to the task's stderr and the agent log.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import math
import os
import pwd
import socket
import sys
import tempfile
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import IO, Final

from agent.core.state.effects import ContainerSpec
from agent.fetcher import outputs
from agent.fetcher.cache import Cache, Fill, Key, Lease, NotCacheable, Reservation
from agent.fetcher.job import FORMAT, Item, Job, is_remote
from agent.fetcher.turns import OutOfTime, Turns
from agent.fetcher.uploads import UploadSource, download
from agent.fetcher.uris import parse_item
from agent.fetcher.watch import FetchFailed, JobMonitor
from agent.os_level import input_times, sandbox
from agent.os_level.users import User
from agent.sharing.requester import NOBODY, Requester
from agent.sharing.slots import FairSlots
from mesos_py.base import syscalls
from mesos_py.base.human_units import format_size
from mesos_py.config.types import duration_text
from mesos_py.errors import InvalidValue, MesosPyError, Refused
from mesos_py.model.task_input import UPLOAD_PREFIX
from mesos_py.security.authorization.launches import effective_user
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1.transfer_pb2 import GetUploadRequest
from mesos_py.v1.types_pb2 import CommandInfo, MissingOutputs, OutputSource

log = logs.get("agent.fetcher")

# The maximum number of concurrent operations. URI downloads, upload transfers and unpacking each
# have their own limit of this size, which tenants share evenly.
MAX_CONCURRENT: Final = 8
# Agent variables that the subprocess needs: proxies, certificates, locale and Hadoop.
_INHERITED_ENV: Final = (
    *("http_proxy", "https_proxy", "no_proxy", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"),
    *("SSL_CERT_FILE", "SSL_CERT_DIR", "LANG", "LC_ALL", "TZ"),
    *("JAVA_HOME", "HADOOP_HOME", "HADOOP_CONF_DIR", "CLASSPATH", "ARROW_LIBHDFS_DIR"),
)
_MAX_MESSAGE_BYTES: Final = 64 * 1024


@dataclass(frozen=True)
class Limits:
    """Fetcher settings, taken from the agent's flags."""

    cache_bytes: int = 2 << 30
    stall_timeout_s: float = 60.0
    timeout_s: float = 1800.0
    max_bytes: int = 10 << 30
    frameworks_home: str | None = None


class Fetcher:
    """Fetches URIs for all of an agent's tasks. Must be used from one event loop.

    Attributes:
        outputs: Streams the outputs of earlier tasks.
        stamp_inputs: Marks the outputs that a task has been given. Blocks.
        link_outputs: Links outputs that are on this agent, and returns whether it has. Blocks.
        on_missing: Called with a container's ID before its fetch fails for lack of outputs.
    """

    def __init__(
        self, work_dir: str, limits: Limits, metrics: Metrics, uploads: UploadSource | None = None
    ) -> None:
        self.outputs: outputs.OutputsSource | None = None
        self.stamp_inputs: Callable[[ContainerSpec], None] = lambda _: None
        self.link_outputs: Callable[[ContainerSpec, OutputSource], bool] = lambda *_: False
        self.on_missing: Callable[[str, MissingOutputs], None] = lambda *_: None
        self._uploads = uploads
        self._work_dir = work_dir
        self._limits = limits
        self.cache = Cache(Path(work_dir, "fetcher", "cache"), limits.cache_bytes)
        self._running: dict[str, asyncio.Task[None]] = {}
        # Separate queues, so that uploads and cache hits never wait for a slow server.
        self._uri_slots = FairSlots(MAX_CONCURRENT)
        self._upload_slots = FairSlots(MAX_CONCURRENT)
        self._unpack_slots = FairSlots(MAX_CONCURRENT)
        self._outcomes = metrics.counter(
            "fetches_total", "Fetches for tasks, by outcome", ("outcome",)
        )
        metrics.watch(
            "fetcher_cache_bytes", "Bytes in the fetcher's cache", lambda: self.cache.used_bytes
        )
        metrics.watch("fetcher_cache_hits", "Files that were in the cache", lambda: self.cache.hits)
        metrics.watch(
            "fetcher_cache_misses", "Files that were not in the cache", lambda: self.cache.misses
        )

    def start(self) -> None:
        """Clear the cache left by a previous agent run. Raises OSError."""
        self.cache.clear()

    def begin(
        self,
        spec: ContainerSpec,
        find_user: Callable[[str], User],
        done: Callable[[Exception | None], None],
        requester: Requester = NOBODY,
    ) -> None:
        """Start a fetch in the background, and call `done` with its error or None.

        `done` is also called, with None, after `stop`. It is not called after `close`.
        """
        container_id = spec.container_id
        task = asyncio.get_running_loop().create_task(self.run(spec, find_user, requester))
        self._running[container_id] = task

        def ended(task: asyncio.Task[None]) -> None:
            if self._running.pop(container_id, None) is not None:
                error = None if task.cancelled() else task.exception()
                # Any other BaseException terminates the agent anyway.
                done(error if isinstance(error, Exception) else None)

        task.add_done_callback(ended)

    def stop(self, container_id: str) -> None:
        """Cancel the container's fetch, if one is running."""
        task = self._running.get(container_id)
        if task is not None:
            task.cancel()

    async def close(self) -> None:
        """Cancel all fetches without calling their callbacks, and wait for them to finish."""
        tasks = list(self._running.values())
        self._running.clear()
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    async def run(
        self, spec: ContainerSpec, find_user: Callable[[str], User], requester: Requester = NOBODY
    ) -> None:
        """Fetch all of the command's URIs into its sandbox. Cancel the coroutine to abort.

        Raises Refused with the redacted URI and the cause, or any error from `find_user`.
        """
        outcome = "failed"
        requester = replace(requester, tenant=effective_user(requester.tenant or spec.user))
        turns = Turns(requester, self._limits.timeout_s)
        try:
            user = await asyncio.to_thread(find_user, spec.user)
            with self._open_destination(spec, user, turns) as destination:
                await self._fetch_or_refuse(self._fill(spec, user, destination), destination)
            outcome = "fetched"
        except asyncio.CancelledError:
            outcome = "stopped"
            raise
        except OSError as error:
            where = error.filename or "the sandbox"
            text = f"cannot fetch into the sandbox: {where}: {error.strerror}"
            raise Refused(text) from error
        finally:
            self._outcomes.labels(outcome).inc()

    async def prefetch(
        self,
        container_id: str,
        command: CommandInfo,
        find_user: Callable[[str], User],
        requester: Requester,
    ) -> None:
        """Download a command's URIs without a sandbox. Raises MesosPyError or OSError.

        A URI that the cache may not keep is discarded, and so is only checked.
        """
        user = await asyncio.to_thread(find_user, requester.tenant)
        name = effective_user(requester.tenant)
        turns = Turns(replace(requester, tenant=name), self._limits.timeout_s)
        with sandbox.closing(os.open(os.devnull, os.O_WRONLY | os.O_CLOEXEC)) as null:
            destination = _Destination(None, null, container_id, name, turns)
            await self._fetch_or_refuse(self._fetch_all(command, user, destination), destination)

    @contextlib.contextmanager
    def _open_destination(
        self, spec: ContainerSpec, user: User, turns: Turns
    ) -> Iterator[_Destination]:
        with contextlib.ExitStack() as stack:
            root = stack.enter_context(sandbox.open_root(self._work_dir))
            made = sandbox.create(root, spec.sandbox, user.uid, user.gid)
            directory = stack.enter_context(sandbox.closing(made))
            opened = sandbox.open_output(directory, sandbox.STDERR, user.uid, user.gid)
            stderr = stack.enter_context(sandbox.closing(opened))
            yield _Destination(directory, stderr, spec.container_id, spec.user, turns)

    async def _fill(self, spec: ContainerSpec, user: User, destination: _Destination) -> None:
        """Fetch a task's inputs, and then the outputs of its earlier attempt."""
        assert destination.directory is not None
        sources = spec.task.outputs_from if spec.task else ()
        start_ns = input_times.now_ns(destination.directory)
        if spec.command.uris:
            await self._fetch_all(spec.command, user, destination)
        for source in (each for each in sources if not each.is_own):
            await self._restore(spec, source, user, destination)
        await asyncio.to_thread(self.stamp_inputs, spec)
        end_ns = await destination.in_thread(input_times.next_tick_ns)
        for source in (each for each in sources if each.is_own):
            if not await asyncio.to_thread(self.link_outputs, spec, source):
                await self._restore(spec, source, user, destination)
        spec.inputs.set(start_ns, end_ns)

    async def _restore(
        self, spec: ContainerSpec, source: OutputSource, user: User, destination: _Destination
    ) -> None:
        """Stream an earlier task's outputs to a subprocess, which writes them as the task's user.

        The limits on the size and duration of a fetch do not apply, because the cluster has already
        stored these files.
        """
        theirs, ours = socket.socketpair()
        item = outputs.item_for(spec, source, theirs.fileno())
        with theirs, ours:
            if self.outputs is None:
                raise FetchFailed(item, "source", "the tasks of a task group cannot get outputs")
            request, patience_s = (
                outputs.request_for(spec, source),
                self._limits.stall_timeout_s / 2,
            )
            sending = asyncio.create_task(outputs.send(self.outputs, request, ours, patience_s))
            job = _job([item], user, sys.maxsize)
            job["sandbox"], destination.turns.left_s = destination.directory, math.inf
            try:
                await self._run_job(job, user, destination, None)
            except FetchFailed as failure:
                if failure.kind == "source":
                    missing = outputs.missing(source, sending, failure.reason)
                    failure.reason = missing.reason
                    self.on_missing(spec.container_id, missing)
                raise
            finally:
                sending.cancel()
                await asyncio.gather(sending, return_exceptions=True)
        # Once the task runs, its next attempt relies on this copy, also after a power failure.
        if spec.task is not None and spec.task.outputs:
            await destination.in_thread(syscalls.syncfs)

    async def _fetch_or_refuse(self, fetch: Awaitable[None], destination: _Destination) -> None:
        try:
            await fetch
        except OutOfTime:
            reason = f"timed out after {duration_text(self._limits.timeout_s)}"
            raise self._refusal(destination, destination.turns.shown, reason) from None
        except FetchFailed as failure:
            raise self._refusal(destination, failure.item["shown"], failure.reason) from None
        except InvalidValue as error:
            raise self._refusal(destination, str(error.value), error.reason) from None

    def _refusal(self, destination: _Destination, uri: str, reason: str) -> Refused:
        text = f"cannot fetch {uri}: {reason}"
        destination.report(text)
        log.warning("fetch failed", container=destination.container_id, uri=uri, why=reason)
        # Log readers should see empty output rather than a missing file.
        with contextlib.suppress(OSError):
            destination.make_stdout()
        return Refused(text, uri=uri, why=reason)

    async def _fetch_all(self, command: CommandInfo, user: User, destination: _Destination) -> None:
        home = self._limits.frameworks_home
        items = [parse_item(uri, home) for uri in command.uris]
        with contextlib.ExitStack() as stack:
            for item, uri in zip(items, command.uris, strict=True):
                if item.get("upload"):
                    item["source"] = await self._open_upload(stack, item, destination)
                elif uri.cache and self.cache.capacity_bytes:
                    lease = await self._lease(item, user, destination)
                    if lease is not None:
                        item["source"] = lease.fd
                        stack.callback(lease.release)
            job = _job(items, user, self._limits.max_bytes)
            job["sandbox"] = destination.directory
            if destination.directory is None:
                job["items"] = [each for each in items if each["source"] is None]
                job["sink"] = destination.stderr
                if not job["items"]:
                    return
            try:
                await self._run_job(job, user, destination, None)
            except FetchFailed as failure:
                is_useless = failure.kind in ("checksum", "refused", "disk")
                if failure.item["source"] is not None and is_useless:
                    owner = destination.user if failure.item.get("upload") else user.uid
                    self.cache.discard(_key(owner, failure.item))
                raise

    async def _from_cache(self, owner: int | str, item: Item, fill: Fill, turns: Turns) -> Lease:
        """Return a cache `Lease` on an item. Tasks that need the same item share one download."""
        turns.working_on(item)
        while True:
            try:
                return await self.cache.get(_key(owner, item), fill, turns.tenant)
            except OutOfTime as error:
                # The shared download ran out of time. Retry only if another task started it, and
                # this task has more time left than that attempt took.
                if error.turns is turns or error.spent_s >= turns.left_s:
                    raise
                turns.left_s -= error.spent_s

    async def _open_upload(
        self, stack: contextlib.ExitStack, item: Item, destination: _Destination
    ) -> int:
        """Return a descriptor of an upload's archive, from the cache if it fits there."""
        fill = partial(self._download, item, destination)
        try:
            lease = await self._from_cache(destination.user, item, fill, destination.turns)
        except NotCacheable as error:
            log.info("fetch without cache", container=destination.container_id, why=str(error))
            file = stack.enter_context(tempfile.TemporaryFile(dir=self._work_dir))  # noqa: SIM115
            await fill(file.fileno(), None)
            return file.fileno()
        stack.callback(lease.release)
        return lease.fd

    async def _download(
        self, item: Item, destination: _Destination, fd: int, reservation: Reservation | None
    ) -> None:
        if self._uploads is None:
            raise FetchFailed(item, "source", "the tasks of a task group cannot use uploads")

        def announced(size: int) -> None:
            if size > self._limits.max_bytes:
                raise Refused(f"its {format_size(size)} exceed the agent's --fetcher-max-size")
            if reservation is not None:
                reservation.grow(size)

        digest = item["uri"].removeprefix(UPLOAD_PREFIX)
        request = GetUploadRequest(user=destination.user, digest=digest)
        try:
            async with destination.turns.take(self._upload_slots, item):
                await download(self._uploads, request, fd, self._limits.stall_timeout_s, announced)
        except MesosPyError as error:
            raise FetchFailed(item, "source", error.message) from None
        log.info(
            "fetched", container=destination.container_id, uri=item["shown"], bytes=request.offset
        )

    async def _lease(self, item: Item, user: User, destination: _Destination) -> Lease | None:
        """Lease the item from the cache, or return None if it must be fetched directly."""

        async def fill(fd: int, reservation: Reservation) -> None:
            limit = min(self._limits.max_bytes, self.cache.capacity_bytes)
            job = _job([item], user, limit)
            job["sink"] = fd
            try:
                await self._run_job(job, user, destination, reservation)
            except FetchFailed as failure:
                # A direct fetch would fail in the same way.
                if failure.kind in ("source", "checksum"):
                    raise
                raise NotCacheable(failure.reason) from None

        try:
            lease = await self._from_cache(user.uid, item, fill, destination.turns)
        except NotCacheable as error:
            destination.report(f"{item['shown']} is fetched without the cache: {error}")
            log.info("fetch without cache", container=destination.container_id, why=str(error))
            return None
        if lease.found:
            destination.report(f"{item['shown']} is in the cache ({format_size(lease.size)})")
        return lease

    async def _run_job(
        self,
        job: Job,
        user: User,
        destination: _Destination,
        reservation: Reservation | None,
    ) -> None:
        """Run a fetch job in a subprocess. Raises `FetchFailed`, `NotCacheable` or `OutOfTime`."""
        remote = list(filter(is_remote, job["items"]))
        slots, turns = self._uri_slots if remote else self._unpack_slots, destination.turns
        async with turns.take(slots, (remote or job["items"])[0]):
            with tempfile.TemporaryFile() as errors:
                process = await _spawn(job, user, errors)
                try:
                    now_s = asyncio.get_running_loop().time()
                    watch = JobMonitor(job, destination, reservation, turns.working_on, now_s)
                    await self._read_messages(process, job, watch)
                finally:
                    # Skip the kill after EOF, when the process is already exiting. `kill` could
                    # reap the process before asyncio does.
                    assert process.stdout is not None
                    if process.returncode is None and not process.stdout.at_eof():
                        with contextlib.suppress(ProcessLookupError):
                            process.kill()
                    await _reap(process)
                watch.check_result(_tail(errors), process.returncode)

    async def _read_messages(
        self, process: asyncio.subprocess.Process, job: Job, watch: JobMonitor
    ) -> None:
        loop = asyncio.get_running_loop()
        stall_s = self._limits.stall_timeout_s
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            async with asyncio.timeout(stall_s) as stalled:
                process.stdin.write(json.dumps(job).encode() + b"\n")
                while line := await process.stdout.readline():
                    if watch.on_message(json.loads(line), loop.time()):
                        stalled.reschedule(loop.time() + stall_s)
        except TimeoutError:
            if not stalled.expired():
                raise
            text = f"stalled: no data for {duration_text(stall_s)}"
            raise FetchFailed(watch.item, "source", text) from None
        except ConnectionError, ValueError:
            return  # the caller reports the missing final message


class _Destination:
    """The sandbox being fetched into, with its stderr for progress messages.

    A prefetch has no `directory`, and its `stderr` is /dev/null.
    """

    def __init__(
        self, directory: int | None, stderr: int, container_id: str, user: str, turns: Turns
    ) -> None:
        self.turns = turns
        self.directory = directory
        self.container_id = container_id
        self.user = effective_user(user)
        self.stderr = stderr

    def report(self, text: str) -> None:
        with contextlib.suppress(OSError):  # a full disk must not mask the original error
            os.write(self.stderr, f"fetcher: {text}\n".encode("utf-8", "replace"))

    def make_stdout(self) -> None:
        if self.directory is None:
            return
        found = os.fstat(self.stderr)
        os.close(sandbox.open_output(self.directory, sandbox.STDOUT, found.st_uid, found.st_gid))

    async def in_thread[T](self, function: Callable[[int], T]) -> T:
        """Call a blocking function with the sandbox's descriptor."""
        assert self.directory is not None

        def call(directory: int) -> T:
            with sandbox.closing(directory):
                return function(directory)

        # The thread has its own descriptor, because a cancelled fetch closes the original. The
        # shield keeps a cancellation from dropping the call before it has closed its own.
        return await asyncio.shield(asyncio.to_thread(call, os.dup(self.directory)))


def _key(owner: int | str, item: Item) -> Key:
    return (str(owner), item["uri"], item["checksum"])


def _job(items: Sequence[Item], user: User, max_bytes: int) -> Job:
    return Job(
        format=FORMAT,
        items=list(items),
        user=user.switch,
        sandbox=None,
        sink=None,
        max_bytes=max_bytes,
    )


async def _spawn(job: Job, user: User, errors: IO[bytes]) -> asyncio.subprocess.Process:
    opened = [job["sandbox"], job["sink"], *(item["source"] for item in job["items"])]
    root = str(Path(__file__).parents[2])
    environment = {name: os.environ[name] for name in _INHERITED_ENV if name in os.environ}
    environment |= {
        "PATH": os.environ.get("PATH", os.defpath),
        "PYTHONPATH": os.pathsep.join(filter(None, [root, os.environ.get("PYTHONPATH", "")])),
        # Storage libraries look for the user's credentials here.
        "HOME": await asyncio.to_thread(_home, user.uid),
    }
    return await asyncio.create_subprocess_exec(
        # -s: never run code from the user's site-packages before dropping privileges.
        *(sys.executable, "-P", "-s", "-X", "utf8", "-m", "agent.fetcher"),
        env=environment,
        cwd="/",
        stdin=asyncio.subprocess.PIPE,
        stdout=asyncio.subprocess.PIPE,
        stderr=errors,
        pass_fds=sorted({fd for fd in opened if fd is not None}),
        start_new_session=True,
        limit=_MAX_MESSAGE_BYTES,
    )


async def _reap(process: asyncio.subprocess.Process) -> None:
    """Reap a subprocess that is exiting, deferring any cancellation until that is done."""
    waiting = asyncio.ensure_future(process.wait())
    cancelled: asyncio.CancelledError | None = None
    while not waiting.done():
        try:
            await asyncio.shield(waiting)
        except asyncio.CancelledError as error:
            cancelled = error
    assert process.stdin is not None
    process.stdin.close()
    if cancelled is not None:
        raise cancelled


def _home(uid: int) -> str:
    try:
        return pwd.getpwuid(uid).pw_dir
    except KeyError:
        return "/"


def _tail(errors: IO[bytes]) -> str:
    size = errors.seek(0, os.SEEK_END)
    errors.seek(max(0, size - 2000))
    lines = errors.read().decode("utf-8", "replace").strip().splitlines()
    return lines[-1][:300] if lines else ""
