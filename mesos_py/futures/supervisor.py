"""The main process of a worker task. It serves one client, and exits on disconnection.

Calls run in a child process, the runner. This process, the supervisor, runs no user code. Whatever
a call does, the supervisor can enforce time limits, report crashes and hand unstarted calls back to
the client.
"""

from __future__ import annotations

import asyncio
import contextlib
import ctypes
import hmac
import json
import os
import pickle
import signal
import socket
import ssl
import subprocess
import sys
import threading
from collections import deque
from pathlib import Path
from typing import Any, Final

from mesos_py.base.syscalls import memfd_create
from mesos_py.futures import wire
from mesos_py.futures.module_store import ModuleStore, write_files
from mesos_py.futures.wire import Frame, Kind
from mesos_py.streams.keepalive import keep_alive

_CLIENT_WAIT_S: Final = 30.0
# If a batch runs for longer than this, its unstarted calls are handed back to the client.
_RETURN_AFTER_S: Final = 0.05
_EXIT_S: Final = 2.0
# How long to wait after a signal kills the runner process. In that time, the agent can report an
# OOM kill, or kill this process too.
_KILL_REPORT_S: Final = 1.0
_M_TRIM_THRESHOLD: Final = -1
_M_MMAP_THRESHOLD: Final = -3
# This command must define no globals, because the runner's `__main__` module receives the globals
# of the client's script.
_RUNNER: Final = f"""\
__import__("sys").path.insert(0, __import__("sys").argv[4] + "/{wire.CODE_DIRECTORY}")
__import__("importlib").import_module("{wire.WORKER_PACKAGE}.futures.runner").main()
"""

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class _RunnerProcess:
    """The child process that runs calls, and its process group."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    def __init__(self, host: str, sandbox: Path, stdout: int, stderr: int) -> None:
        self._channel, theirs = socket.socketpair()
        # The runner writes the ID of each call that it starts to this in-memory file, which is
        # cheaper than sending a message.
        self._marker = memfd_create("call")
        options = sys.orig_argv[1 : sys.orig_argv.index("-c")]
        with theirs:
            passed = theirs.fileno(), self._marker
            self._process = subprocess.Popen(
                [sys.executable, *options, "-P", "-c", _RUNNER, *map(str, passed), host, sandbox],
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                pass_fds=passed,
                process_group=0,
            )
        self.calls = 0
        # Whether the runner may have imported a module that the client has replaced since.
        self.outdated = False
        self._watcher = threading.Thread(target=self._watch, daemon=True)
        self._watcher.start()

    async def connect(self) -> None:
        self.reader, self.writer = await asyncio.open_connection(
            sock=self._channel, limit=wire.CHUNK_BYTES
        )

    def has_started(self, call_id: int) -> bool:
        return int.from_bytes(os.pread(self._marker, 8, 0)) == call_id

    def stop(self, grace_s: float) -> int:
        """End the runner and its children, and return its exit code. Idempotent."""
        if self._process.returncode is None:
            self._disconnect()
            self._watcher.join(grace_s)
            for kill in (os.killpg, os.kill):
                with contextlib.suppress(ProcessLookupError):
                    kill(self._process.pid, signal.SIGKILL)
            self._watcher.join()
            os.close(self._marker)
        return self._process.wait()

    def _watch(self) -> None:
        # Wait without reaping the process, so that its PID cannot be reused before `stop` signals
        # it.
        os.waitid(os.P_PID, self._process.pid, os.WEXITED | os.WNOWAIT)
        # Shut down the socket explicitly, because a child of the runner may still hold it open.
        self._disconnect()

    def _disconnect(self) -> None:
        with contextlib.suppress(OSError):
            self._channel.shutdown(socket.SHUT_RDWR)


class _Supervisor:
    _client: asyncio.StreamWriter

    def __init__(self, host: str, sandbox: Path, max_calls: int | None) -> None:
        self.failure: str | None = None
        self._host, self._sandbox, self._max_calls = host, sandbox, max_calls
        self._modules = ModuleStore(sandbox)
        self._cache: dict[int, bytes] = {}
        self._cancelled: set[int] = set()
        # The time limit of the running call, by call ID.
        self._limits: dict[int, asyncio.Timeout] = {}
        self._loop = asyncio.get_running_loop()
        self._pipes = {Kind.STDOUT: os.pipe(), Kind.STDERR: os.pipe()}
        self._runner: _RunnerProcess | None = None
        self._initializer: asyncio.Future[deque[Frame]] = self._loop.create_future()
        self._calls: asyncio.Queue[deque[Frame]] = asyncio.Queue()
        self._output = bytearray()
        self._timer: asyncio.TimerHandle | None = None
        self._busy = self._new_modules = False

    async def serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._client = writer
        for kind in self._pipes:
            self._follow(kind)
        try:
            async with asyncio.TaskGroup() as tasks:
                tasks.create_task(self._receive(reader))
                tasks.create_task(self._work())
        except* EOFError, ConnectionError:
            pass
        finally:
            self._stop_runner(0 if self._busy else _EXIT_S)

    def _stop_runner(self, grace_s: float) -> None:
        if self._runner is not None:
            self._runner.stop(grace_s)
            # The runner has no writer until it is connected.
            with contextlib.suppress(AttributeError):
                self._runner.writer.transport.abort()
            self._runner = None

    async def _receive(self, reader: asyncio.StreamReader) -> None:
        while True:
            try:
                message = deque([await wire.read_frame(reader)])
                while message[-1].more:
                    message.append(await wire.read_frame(reader))
            except OSError as error:
                raise EOFError from error
            self._handle(message)

    def _handle(self, message: deque[Frame]) -> None:
        kind, number = message[0][:2]
        if kind in (Kind.CALL, Kind.CACHED):
            self._calls.put_nowait(deque(map(self._resolve, message)))
            message.clear()
            self._timer = self._timer or self._loop.call_later(_RETURN_AFTER_S, self._return)
        elif kind == Kind.STORE:
            self._cache[number] = message[0].data
        elif kind == Kind.EVICT:
            del self._cache[number]
        elif kind == Kind.CANCEL:
            self._cancelled.add(number)
            if (limit := self._limits.get(number)) and not limit.expired():
                limit.reschedule(0)
        elif kind == Kind.CODE:
            write_files(self._sandbox / wire.CODE_DIRECTORY, _unpickle(message))
        elif kind == Kind.MODULES:
            if self._modules.put(*_unpickle(message)) and self._runner is not None:
                self._runner.outdated = True
            self._new_modules = True
        else:
            self._initializer.set_result(message)

    def _resolve(self, frame: Frame) -> Frame:
        if frame.kind != Kind.CACHED:
            return frame
        return frame._replace(kind=Kind.CALL, data=self._cache[int.from_bytes(frame.data)])

    def _return(self) -> None:
        """Send the buffered results, and hand the queued, unstarted calls back to the client."""
        self._timer = None
        while self._busy and not self._calls.empty():
            self._output += Frame(Kind.RETURNED, self._calls.get_nowait()[0].call_id).encode()
        if not self._calls.empty():
            self._timer = self._loop.call_later(_RETURN_AFTER_S, self._return)
        self._flush()

    def _flush(self) -> None:
        output, self._output = self._output, bytearray()
        self._client.write(output)

    async def _work(self) -> None:
        await self._start_runner()
        while self.failure is None:
            if self._calls.empty():
                self._flush()
                if self._timer is not None:
                    self._timer.cancel()
                self._busy, self._timer = False, None
            message = await self._calls.get()
            self._busy = True
            if self._runner is None or self._runner.outdated:
                await self._start_runner()
            if (runner := self._runner) is None or message[0].call_id in self._cancelled:
                self._output += Frame(Kind.RETURNED, message[0].call_id).encode()
                continue
            await self._run(runner, message)
            runner.calls += 1
            if runner.calls == self._max_calls:
                self._flush()
                self._stop_runner(_EXIT_S)
        # The client disconnects once it has read the initializer's error.
        self._flush()

    async def _start_runner(self) -> None:
        initializer = await self._initializer
        self._flush()
        self._stop_runner(_EXIT_S)
        stdout, stderr = (write for _, write in self._pipes.values())
        runner = self._runner = _RunnerProcess(self._host, self._sandbox, stdout, stderr)
        await runner.connect()
        if await self._run(runner, initializer.copy()) != Kind.RESULT:
            self.failure = "the initializer failed"
            self._stop_runner(_EXIT_S)

    async def _run(self, runner: _RunnerProcess, message: deque[Frame]) -> int:
        """Run one call, and return the kind of its reply."""
        call_id, limit_s = message[0].call_id, message[0].seconds
        try:
            if self._new_modules:
                self._new_modules = False
                message.appendleft(Frame(Kind.MODULES))
            async with asyncio.timeout(limit_s or None) as limit:
                self._limits[call_id] = limit
                try:
                    while message:
                        runner.writer.write(message.popleft().encode())
                        await runner.writer.drain()
                    frame = await wire.read_frame(runner.reader)
                finally:
                    del self._limits[call_id]
            while True:
                self._output += frame.encode()
                if len(self._output) >= wire.CHUNK_BYTES:
                    self._flush()
                    await self._client.drain()
                if not frame.more:
                    return frame.kind
                frame = await wire.read_frame(runner.reader)
        except TimeoutError:
            kind, code = Kind.TIMED_OUT, runner.stop(0)
        except EOFError, OSError:
            died_idle = runner.calls and not runner.has_started(call_id)
            kind, code = Kind.RETURNED if died_idle else Kind.CRASHED, runner.stop(_EXIT_S)
            if kind == Kind.CRASHED and -code in (signal.SIGKILL, signal.SIGTERM):
                await asyncio.sleep(_KILL_REPORT_S)
        self._stop_runner(0)
        self._output += Frame(kind, call_id, limit_s, False, str(code).encode()).encode()
        return kind

    def _follow(self, kind: Kind) -> None:
        self._loop.add_reader(self._pipes[kind][0], self._forward, kind)

    def _forward(self, kind: Kind) -> None:
        """Copy the runner's output to the task's log and to the client."""
        if self._client.transport.get_write_buffer_size() > 4 * wire.CHUNK_BYTES:
            self._loop.remove_reader(self._pipes[kind][0])
            self._loop.call_later(0.01, self._follow, kind)
            return
        data = os.read(self._pipes[kind][0], 2**16)
        with contextlib.suppress(OSError):
            os.write(1 if kind == Kind.STDOUT else 2, data)
        self._output += Frame(kind, data=data).encode()
        self._flush()


def _unpickle(message: deque[Frame]) -> Any:
    return pickle.loads(b"".join(message.popleft().data for _ in range(len(message))))


def _tls_context(pem: str) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # Keep the key in memory, because files in the sandbox can be downloaded.
    with os.fdopen(memfd_create("key"), "wb", buffering=0) as file:
        file.write(pem.encode())
        context.load_cert_chain(f"/proc/self/fd/{file.fileno()}")
    return context


async def _accept(settings: dict[str, Any]) -> _Streams:
    """Listen until a peer presents the client's token."""
    accepted: asyncio.Future[_Streams] = asyncio.get_running_loop().create_future()
    token = settings["client_token"].encode()

    async def check(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(EOFError, OSError):
            async with asyncio.timeout(_CLIENT_WAIT_S):
                given = await reader.readexactly(len(token))
            if hmac.compare_digest(given, token) and not accepted.done():
                keep_alive(writer.get_extra_info("socket"))
                writer.write(settings["worker_token"].encode())
                accepted.set_result((reader, writer))
                return
        writer.transport.abort()

    tls = _tls_context(settings["pem"]) if settings["pem"] else None
    server = await asyncio.start_server(
        check, settings["ip"], settings["port"], ssl=tls, limit=wire.CHUNK_BYTES
    )
    with contextlib.closing(server):
        async with asyncio.timeout(_CLIENT_WAIT_S):
            return await accepted


async def _serve(settings: dict[str, Any], sandbox: Path) -> str | None:
    supervisor = _Supervisor(settings["host"], sandbox, settings["max_calls"])
    port = f"port {settings['port']} of {settings['host']}"
    try:
        streams = await _accept(settings)
    except TimeoutError:
        return f"the client did not connect to {port} within {_CLIENT_WAIT_S:g} s; check firewalls"
    except OSError as error:
        return f"cannot listen on {port}: {error}"
    await supervisor.serve(*streams)
    return supervisor.failure


def main(sandbox: Path) -> None:
    """Run the worker that the settings in the environment describe."""
    with contextlib.suppress(AttributeError):
        # Make glibc return each chunk of a large argument to the OS once the chunk has been passed
        # to the runner process.
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(_M_MMAP_THRESHOLD, wire.CHUNK_BYTES // 2)
        mallopt(_M_TRIM_THRESHOLD, 4 * wire.CHUNK_BYTES)
    sys.exit(asyncio.run(_serve(json.loads(os.environ.pop(wire.SETTINGS_VARIABLE)), sandbox)))
