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
from mesos_py.futures.wire import Frame, Kind
from mesos_py.pools.exit_status import describe_exit, memory_hint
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
_RUNNER: Final = "__import__('importlib').import_module('mesos_py.futures.runner').main()"

_Streams = tuple[asyncio.StreamReader, asyncio.StreamWriter]


class _RunnerProcess:
    """The child process that runs calls, and its process group."""

    reader: asyncio.StreamReader
    writer: asyncio.StreamWriter

    def __init__(self, host: str, stdout: int, stderr: int) -> None:
        self._channel, theirs = socket.socketpair()
        # The runner writes the ID of each call that it starts to this in-memory file, which is
        # cheaper than sending a message.
        self._marker = memfd_create("call")
        with theirs:
            passed = theirs.fileno(), self._marker
            self._process = subprocess.Popen(
                [sys.executable, "-P", "-c", _RUNNER, *map(str, passed), host],
                stdin=subprocess.DEVNULL,
                stdout=stdout,
                stderr=stderr,
                pass_fds=passed,
                process_group=0,
            )
        self.used = False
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

    def __init__(self, host: str) -> None:
        self.failure: str | None = None
        self._host = host
        self._loop = asyncio.get_running_loop()
        self._pipes = {Kind.STDOUT: os.pipe(), Kind.STDERR: os.pipe()}
        self._runner = self._spawn()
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
        except* (EOFError, ConnectionError):
            pass
        finally:
            self._runner.stop(0 if self._busy else _EXIT_S)

    def _spawn(self) -> _RunnerProcess:
        return _RunnerProcess(self._host, self._pipes[Kind.STDOUT][1], self._pipes[Kind.STDERR][1])

    async def _receive(self, reader: asyncio.StreamReader) -> None:
        while True:
            try:
                message = deque([await wire.read_frame(reader)])
                while message[-1].more:
                    message.append(await wire.read_frame(reader))
            except OSError as error:
                raise EOFError from error
            if message[0].kind == Kind.MODULES:
                _write_modules(pickle.loads(b"".join(each.data for each in message)))
                self._new_modules = True
            elif message[0].kind == Kind.INITIALIZE:
                self._initializer.set_result(message)
            else:
                self._calls.put_nowait(message)
                self._timer = self._timer or self._loop.call_later(_RETURN_AFTER_S, self._return)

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
        initializer = await self._initializer
        initialized = alive = await self._initialize(initializer)
        while initialized:
            if self._calls.empty():
                self._flush()
                if self._timer is not None:
                    self._timer.cancel()
                self._busy, self._timer = False, None
            message = await self._calls.get()
            self._busy = True
            if not alive:
                self._flush()
                self._runner = self._spawn()
                initialized = await self._initialize(initializer)
            alive = initialized and await self._run(message) in (Kind.RESULT, Kind.RAISED)
            self._runner.used = True
        self._flush()

    async def _initialize(self, initializer: deque[Frame]) -> bool:
        await self._runner.connect()
        return await self._run(initializer.copy()) == Kind.RESULT

    async def _run(self, message: deque[Frame]) -> int:
        """Run one call, and return the kind of its reply."""
        runner, call_id, limit_s = self._runner, message[0].call_id, message[0].seconds
        try:
            if self._new_modules:
                self._new_modules = False
                message.appendleft(Frame(Kind.MODULES))
            async with asyncio.timeout(limit_s or None):
                while message:
                    runner.writer.write(message.popleft().encode())
                    await runner.writer.drain()
                frame = await wire.read_frame(runner.reader)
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
        except (EOFError, OSError):
            died_idle = runner.used and not runner.has_started(call_id)
            kind, code = Kind.RETURNED if died_idle else Kind.CRASHED, runner.stop(_EXIT_S)
            if kind == Kind.CRASHED and -code in (signal.SIGKILL, signal.SIGTERM):
                await asyncio.sleep(_KILL_REPORT_S)
            if not call_id:
                # The initializer crashed. The host may be at fault, so exit and let the pool retry.
                self.failure = f"the initializer {describe_exit(code)}{memory_hint(code)}"
                raise EOFError from None
        runner.writer.transport.abort()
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


def _write_modules(files: dict[str, bytes]) -> None:
    for name, content in files.items():
        path = Path(wire.MODULES_DIRECTORY, name)
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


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


async def _serve(settings: dict[str, Any]) -> str | None:
    supervisor = _Supervisor(settings["host"])
    port = f"port {settings['port']} of {settings['host']}"
    try:
        streams = await _accept(settings)
    except TimeoutError:
        return f"the client did not connect to {port} within {_CLIENT_WAIT_S:g} s; check firewalls"
    except OSError as error:
        return f"cannot listen on {port}: {error}"
    await supervisor.serve(*streams)
    return supervisor.failure


def main() -> None:
    """Run the worker that the settings in the environment describe."""
    # Enter the sandbox, because a container image may start elsewhere. A task without an image may
    # lack access to the sandbox's parent directories, but is already in the sandbox.
    with contextlib.suppress(PermissionError):
        os.chdir(os.environ.get("MESOS_SANDBOX", "."))
    with contextlib.suppress(AttributeError):
        # Make glibc return each chunk of a large argument to the OS once the chunk has been passed
        # to the runner process.
        mallopt = ctypes.CDLL(None).mallopt
        mallopt(_M_MMAP_THRESHOLD, wire.CHUNK_BYTES // 2)
        mallopt(_M_TRIM_THRESHOLD, 4 * wire.CHUNK_BYTES)
    sys.exit(asyncio.run(_serve(json.loads(os.environ.pop(wire.SETTINGS_VARIABLE)))))
