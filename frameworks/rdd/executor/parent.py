"""The executor's parent process, which handles driver messages and worker requests."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import sys
import time
from collections import deque
from collections.abc import Coroutine, Iterator
from functools import partial
from typing import Any, Final

import grpc

from frameworks.rdd.executor import shared_counters, worker_messages
from frameworks.rdd.executor.blocks import broadcast, manager
from frameworks.rdd.executor.driver_link import BlockClient, DriverLink
from frameworks.rdd.executor.fork_server import ForkServer, WorkerExited
from frameworks.rdd.executor.pool import Worker, WorkerPool
from frameworks.rdd.executor.settings import Settings
from frameworks.rdd.executor.user_files import UserFiles
from frameworks.rdd.executor.worker import EXIT_SOCKET_CLOSED
from frameworks.rdd.protocol import transport, wire
from frameworks.rdd.protocol.messages import (
    AddFiles,
    BlockId,
    CancelTask,
    DefineStage,
    Died,
    Forget,
    FromDriver,
    Heartbeat,
    Hello,
    Killed,
    Outcome,
    Raised,
    RunTask,
    Shutdown,
    TaskEnded,
)
from mesos_py.base import syscalls
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.pools import exit_status
from mesos_py.pools.job_certificate import JobCertificate
from mesos_py.telemetry import logs
from mesos_py.transport import rpc

_HEARTBEAT_S: Final = 2.0
_STOP_S: Final = 0.5
# Exit after this many consecutive workers die during start-up.
_MAX_FAILED_STARTS: Final = 5
_RESTART_DELAY_S: Final = 0.2
_ORPHAN_POLLS: Final = 20
_ORPHAN_POLL_S: Final = 0.05
_CLOSED: Final = "did the task close file descriptors that it does not own?"
_log = logs.get("rdd.executor")


def run(settings: Settings, secret: str, tls: JobCertificate | None, forks: ForkServer) -> int:
    """Run the executor until the driver stops it or disconnects; return the exit code."""
    logs.setup(os.environ.get("MESOS_PY_RDD_LOG_LEVEL", "warning"))
    code = 1
    try:
        code = asyncio.run(_main(settings, secret, tls, forks))
    finally:
        forks.close()
        if settings.remove:
            shutil.rmtree(settings.work_dir, ignore_errors=True)
            if _is_orphan(settings, wait=code != 0):
                # The driver is dead and cannot remove its directory.
                with contextlib.suppress(OSError):
                    settings.work_dir.parent.rmdir()
    return code


def _is_orphan(settings: Settings, *, wait: bool) -> bool:
    """Return whether the parent process has exited.

    With `wait`, poll briefly, because a dying process closes its sockets before it exits.
    """
    for _ in range(_ORPHAN_POLLS if wait else 1):
        if os.getppid() != settings.parent_pid:
            return True
        if wait:
            time.sleep(_ORPHAN_POLL_S)
    return False


async def _main(
    settings: Settings, secret: str, tls: JobCertificate | None, forks: ForkServer
) -> int:
    executor = Executor(settings, secret, tls, forks)
    loop = asyncio.get_running_loop()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, executor.shutdown, f"signal {number}", 0)
    return await executor.run()


class _Service(wire.BlockService):
    def __init__(self, secret: str, executor: Executor) -> None:
        super().__init__(secret)
        self._executor = executor

    def find(self, block: BlockId) -> tuple[int, Iterator[bytes | memoryview]] | None:
        return self._executor.find(block)


class Executor:
    def __init__(
        self, settings: Settings, secret: str, tls: JobCertificate | None, forks: ForkServer
    ) -> None:
        self._settings = settings
        self._forks = forks
        self._tls = tls
        self._peers = BlockClient(secret, tls)
        self._driver_link = DriverLink(
            self._peers.channel(settings.driver), settings.driver, secret
        )
        self._service = _Service(secret, self)
        self._blocks = manager.BlockManager(settings, self._driver_link, self._peers)
        self._broadcasts = broadcast.Broadcasts(settings.driver, self._driver_link, self._peers)
        self._stages: dict[str, worker_messages.Define] = {}
        self._waiting: deque[RunTask] = deque()
        self._files: asyncio.Task[None] | None = None
        self._user_files = UserFiles(settings.work_dir / "files", settings.driver, self._peers)
        self._failed_starts = 0
        self._delete_outputs = False
        self._work: set[asyncio.Task[Any]] = set()
        self._exit: asyncio.Future[tuple[str, int]] = asyncio.get_running_loop().create_future()
        self._pool = WorkerPool(
            forks, self._on_worker_message, self._on_worker_exit, self._on_server_exit
        )

    async def run(self) -> int:
        """Serve until shutdown, clean up, and return the exit code."""
        settings = self._settings
        server = rpc.new_server()
        server.add_generic_rpc_handlers(
            (grpc.method_handlers_generic_handler(wire.SERVICE, self._service.handlers()),)
        )
        port = transport.bind(server, settings.ip, 0, self._tls)
        await server.start()
        hello = Hello(
            executor_id=settings.executor_id,
            host=settings.host,
            slots=settings.slots,
            block_address=wire.address(settings.ip, port),
            python=sys.version_info[:3],
            agent_id=settings.agent_id,
        )
        parent = self._watch_parent()
        try:
            for _ in range(settings.slots):
                self._pool.add()
            link = self._spawn(self._run_link(hello))
            self._spawn(self._send_heartbeats())
            reason, code = await self._exit
            _log.info("executor shutting down", reason=reason)
            del link
        finally:
            if parent >= 0:
                asyncio.get_running_loop().remove_reader(parent)
                os.close(parent)
            self._pool.close()
            for task in self._work:
                task.cancel()
            if self._work:
                await asyncio.wait(self._work)
            await self._broadcasts.close()
            await server.stop(_STOP_S)
            await self._peers.close()
            self._blocks.close()
            self._clean_up()
        return code

    def _clean_up(self) -> None:
        """Delete local files except needed shuffle outputs, since the sandbox outlives us."""
        work_dir = self._settings.work_dir
        left = [work_dir / each for each in ("blocks", "files", "scratch")]
        if self._delete_outputs:
            left.append(self._settings.outputs)
        for directory in left:
            shutil.rmtree(directory, ignore_errors=True)

    def shutdown(self, reason: str, code: int) -> None:
        if not self._exit.done():
            self._exit.set_result((reason, code))

    def find(self, block: BlockId) -> tuple[int, Iterator[bytes | memoryview]] | None:
        if block[0] == "broadcast":
            return self._broadcasts.find(block)
        return self._blocks.find(block)

    # --- the driver ------------------------------------------------------------------------------

    async def _run_link(self, hello: Hello) -> None:
        try:
            await self._driver_link.run(hello, self._receive)
        except MesosPyError as error:
            self.shutdown(f"the link to the driver broke: {error.message}", 1)
        except Exception as error:
            # An internal error. The executor must not outlive its link.
            _log.exception("cannot handle driver message")
            self.shutdown(f"cannot handle a message from the driver: {error!r}", 1)
        else:
            self.shutdown("the driver closed the link", 0)

    def _watch_parent(self) -> int:
        """Arrange to shut down when the parent process exits; return its pidfd, or -1."""
        pid = self._settings.parent_pid
        if not pid:
            return -1
        try:
            fd = syscalls.pidfd_open(pid)
        except ProcessLookupError:
            self.shutdown("the parent process exited", 1)
            return -1
        if os.getppid() != pid:
            # The pid may have been reused.
            self.shutdown("the parent process exited", 1)
        loop = asyncio.get_running_loop()
        loop.add_reader(fd, self.shutdown, "the parent process exited", 1)
        return fd

    async def _send_heartbeats(self) -> None:
        beats = 0
        while True:
            await asyncio.sleep(_HEARTBEAT_S)
            beats += 1
            store = self._blocks.store
            running = {
                worker.task.task_id: shared_counters.records(worker.shared)
                for worker in self._pool.workers.values()
                if worker.task is not None
            }
            self._driver_link.send(
                Heartbeat(
                    memory_bytes=store.memory_bytes + self._broadcasts.memory_bytes,
                    disk_bytes=store.disk_bytes,
                    running=running,
                    peak_bytes=store.peak_bytes,
                    beats=beats,
                )
            )

    def _receive(self, message: FromDriver) -> None:
        if isinstance(message, RunTask):
            self._waiting.append(message)
            self._dispatch()
        elif isinstance(message, DefineStage):
            self._stages[message.key] = worker_messages.Define(
                message.key, message.blob, message.outputs
            )
        elif isinstance(message, CancelTask):
            self._cancel(message)
        elif isinstance(message, Forget):
            self._forget(message)
        elif isinstance(message, AddFiles):
            self._user_files.add(message)
            self._fetch_files()
        elif isinstance(message, Shutdown):
            self._delete_outputs = message.delete_outputs
            self.shutdown(message.reason, 0)

    def _cancel(self, message: CancelTask) -> None:
        for task in self._waiting:
            if task.task_id == message.task_id:
                self._waiting.remove(task)
                self._report_outcome(task, Killed(message.reason))
                return
        for worker in self._pool.workers.values():
            if worker.task is not None and worker.task.task_id == message.task_id:
                worker.cancelled = worker.cancelled or message.reason
                self._pool.end(worker, message.reason)

    def _forget(self, message: Forget) -> None:
        for key in message.stages:
            self._stages.pop(key, None)
        for number in message.broadcasts:
            self._broadcasts.forget(number)
        self._blocks.forget(message)
        for shuffle in message.shuffles:
            directory = self._settings.outputs / "shuffle" / str(shuffle)
            self._spawn(asyncio.to_thread(partial(shutil.rmtree, directory, ignore_errors=True)))
        drop = worker_messages.Drop(message.stages, message.broadcasts, message.rdds)
        for worker in self._pool.workers.values():
            worker.stages.difference_update(message.stages)
            self._pool.send(worker, drop)

    def _fetch_files(self) -> None:
        if self._files is None:
            self._files = self._spawn(self._add_files())

    async def _add_files(self) -> None:
        """Fetch added files while tasks wait. On error those tasks fail, and the next one
        retries.
        """
        try:
            await self._user_files.fetch()
        except Unavailable as error:
            for task in self._waiting:
                self._report_outcome(task, Raised("Unavailable", error.message, error.message))
            self._waiting.clear()
        self._files = None
        for worker in self._pool.workers.values():
            if worker.ready:
                self._pool.send(worker, self._user_files.paths)
        self._dispatch()

    # --- tasks -----------------------------------------------------------------------------------

    def _dispatch(self) -> None:
        if self._waiting and not self._user_files.complete:
            self._fetch_files()
        if self._files is not None:
            return
        idle = deque(worker for worker in self._pool.workers.values() if worker.idle)
        while self._waiting and idle:
            self._start(self._waiting.popleft(), idle.popleft())

    def _start(self, task: RunTask, worker: Worker) -> None:
        stage = self._stages.get(task.stage_key)
        if stage is None:
            # The driver has since removed the stage.
            self._report_outcome(task, Killed("its stage has ended"))
            return
        if task.stage_key not in worker.stages:
            worker.stages.add(task.stage_key)
            self._pool.send(worker, stage)
        worker.task = task
        worker.reported = False
        self._pool.send(worker, worker_messages.Run(task))

    def _report_outcome(self, task: RunTask, outcome: Outcome) -> None:
        self._driver_link.send(TaskEnded(task.task_id, outcome))

    def _on_worker_message(self, worker: Worker, record: Any, fds: list[int]) -> None:
        """Handle a worker's message and close unused descriptors. Kill the worker on error."""
        try:
            self._handle_worker_message(worker, record, fds)
        except Exception as error:
            _log.exception("cannot handle worker message")
            self._pool.kill(worker, f"it sent an invalid message: {error!r}")
        finally:
            for fd in fds:
                os.close(fd)

    def _handle_worker_message(self, worker: Worker, record: Any, fds: list[int]) -> None:
        """Dispatch a worker's message, removing retained descriptors from `fds`."""
        if isinstance(record, worker_messages.Done):
            self._done(worker, record, fds)
        elif isinstance(record, worker_messages.Ready):
            worker.ready = True
            self._failed_starts = 0
            self._pool.send(worker, self._user_files.paths)
            self._dispatch()
        elif isinstance(record, worker_messages.PutBlock):
            self._blocks.put(worker.number, record, fds)
        elif isinstance(record, worker_messages.Reserve):
            self._spawn(self._reply(worker, self._blocks.reserve(worker.number, record)))
        elif isinstance(record, worker_messages.GetBlock):
            self._spawn(self._reply_with_fd(worker, self._blocks.get(record.block)))
        elif isinstance(record, worker_messages.GetBroadcast):
            self._spawn(self._broadcast(worker, record.id))

    def _done(self, worker: Worker, record: worker_messages.Done, fds: list[int]) -> None:
        task = worker.task
        if task is None or task.task_id != record.task_id or worker.reported:
            return
        if fds:
            self._blocks.put_result(record.task_id, fds)
        worker.reported = True
        worker.task = None
        self._blocks.store.release(worker.number)
        self._report_outcome(task, record.outcome)
        if not self._settings.reuse:
            self._pool.end(worker, "spark.python.worker.reuse is false")
        self._dispatch()

    def _on_worker_exit(self, worker: Worker, exited: WorkerExited) -> None:
        self._blocks.store.release(worker.number)
        if worker.task is not None and not worker.reported:
            self._blocks.remove_unfinished(worker.task.task_id)
            self._report_outcome(worker.task, _exit_outcome(worker, exited))
        if not worker.ready:
            self._failed_starts += 1
            if self._failed_starts >= _MAX_FAILED_STARTS:
                self.shutdown(
                    f"workers cannot start: one {exit_status.describe_exit(exited.code)}", 1
                )
                return
        # Back off after start-up failures, which may be transient.
        asyncio.get_running_loop().call_later(_RESTART_DELAY_S * self._failed_starts, self._add)

    def _add(self) -> None:
        if self._exit.done():
            return
        try:
            self._pool.add()
        except OSError as error:
            self.shutdown(f"workers cannot be started: {error}", 1)

    def _on_server_exit(self) -> None:
        self.shutdown("the fork server exited", 1)

    # --- worker requests -------------------------------------------------------------------------

    async def _reply(self, worker: Worker, work: Coroutine[Any, Any, Any]) -> None:
        try:
            answer = worker_messages.Reply(await work)
        except Exception as error:
            answer = worker_messages.Reply(None, Unavailable(str(error)))
        if worker.number not in self._pool.workers:
            # The worker died while waiting, so release its new reservation.
            self._blocks.store.release(worker.number)
        self._pool.send(worker, answer)

    async def _reply_with_fd(self, worker: Worker, work: Coroutine[Any, Any, int]) -> None:
        """Send the descriptor that `work` returns to a worker and close it; -1 means not found."""
        fd = -1
        try:
            fd = await work
        except Exception as error:
            _log.warning("cannot get block", reason=str(error))
        if fd < 0:
            self._pool.send(worker, worker_messages.Reply(False))
            return
        try:
            self._pool.send(worker, worker_messages.Reply(True), (fd,))
        finally:
            os.close(fd)

    async def _broadcast(self, worker: Worker, number: int) -> None:
        try:
            fd = await self._broadcasts.get(number)
        except (Exception, asyncio.CancelledError) as error:
            if (task := asyncio.current_task()) is not None and task.cancelling():
                raise
            reason = str(error) or "it was destroyed"
            answer = worker_messages.Reply(None, Unavailable(f"broadcast {number}: {reason}"))
            self._pool.send(worker, answer)
            return
        self._pool.send(worker, worker_messages.Reply(True), (fd,))

    def _spawn(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        task = asyncio.ensure_future(work)
        self._work.add(task)
        task.add_done_callback(self._on_task_done)
        return task

    def _on_task_done(self, task: asyncio.Task[Any]) -> None:
        self._work.discard(task)
        if not task.cancelled() and (error := task.exception()) is not None:
            _log.error("executor background task failed", reason=repr(error))


def _exit_outcome(worker: Worker, exited: WorkerExited) -> Outcome:
    if worker.cancelled:
        return Killed(worker.cancelled)
    if worker.leaving:
        return Died(f"its worker was terminated: {worker.leaving}")
    if exited.code == EXIT_SOCKET_CLOSED:
        return Died(f"its worker process {exited.pid} lost its connection: {_CLOSED}")
    how = exit_status.describe_exit(exited.code)
    return Died(f"its worker process {exited.pid} {how}{exit_status.memory_hint(exited.code)}")
