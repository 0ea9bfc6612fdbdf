"""The agent's client for its warden, which it starts or inherits from a previous run."""

from __future__ import annotations

import asyncio
import os
import select
import signal
import socket
import struct
import subprocess
import sys
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, Protocol

from agent.containers.warden import protocol
from agent.containers.warden.server import OnAgentLoss
from agent.os_level import sandbox
from mesos_py.base import syscalls
from mesos_py.formats import check_format
from mesos_py.telemetry import logs

log = logs.get("agent.warden")

# -S skips site-packages, which speeds up the start. `census` recognizes wardens by these
# arguments, including the wardens of the previous release.
PYTHON_ARGUMENTS: Final = ("-P", "-S", "-X", "utf8", "-m", "agent.containers.warden")
# Number of queued "forget" messages that triggers a write by itself.
_FORGET_BATCH: Final = 100
# While the warden has more than BUSY_STARTS starts queued, its messages are collected for up to
# _BATCH_S. Each delivery costs a checkpoint transaction and several round trips to the master.
# The warden does not collect them itself, because they would be lost if it crashed.
BUSY_STARTS: Final = 32
_BATCH_S: Final = 0.04
# A healthy warden responds much sooner than this.
_RESPONSE_TIMEOUT_S: Final = 10.0


class Listener(Protocol):
    """Handler for warden messages. Its methods are called on the event loop."""

    def on_warden_messages(self, messages: list[list[Any]]) -> None: ...

    def warden_lost(self) -> None:
        """Handle an unexpected exit of the warden, after its last message was delivered."""
        ...


@dataclass
class Attached:
    """A connection to a previous run's warden, with the messages received so far."""

    link: socket.socket
    pid: int
    messages: list[list[Any]]
    unpacker: protocol.Unpacker

    @property
    def version(self) -> int:
        """The warden's protocol version."""
        return next(int(message[1]) for message in self.messages if message[0] == "ready")


def attach(work_dir: str) -> Attached | None:
    """Connect to a previous run's warden, or return None if there is none. Blocks.

    An unresponsive warden is killed, and its tasks keep running.
    """
    link = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    link.settimeout(_RESPONSE_TIMEOUT_S)
    try:
        with sandbox.open_root(work_dir) as root:
            link.connect(f"/proc/self/fd/{root}/{protocol.SOCKET_NAME}")
    except OSError:
        link.close()
        return None
    credentials = link.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, struct.calcsize("3i"))
    pid, uid, _ = struct.unpack("3i", credentials)
    if uid != os.getuid():
        log.error("warden belongs to another user", uid=uid)
        link.close()
        return None
    attached = Attached(link, pid, [], protocol.Unpacker())
    try:
        pidfd = syscalls.pidfd_open(pid)  # the pid is valid while the peer holds the socket
    except ProcessLookupError:
        link.close()
        return None
    try:
        while not any(message[0] == "ready" for message in attached.messages):
            data = link.recv(1 << 20)
            if not data:
                raise ConnectionResetError
            attached.messages.extend(attached.unpacker.feed(data))
    except ConnectionError:
        # The warden was exiting, and has saved its results to the file.
        link.close()
        os.close(pidfd)
        return None
    except (OSError, ValueError) as error:
        log.error("warden is not responding", pid=pid, error=error)
        link.close()
        _kill_and_wait(pidfd)
        return None
    os.close(pidfd)
    link.setblocking(False)
    log.info("warden found", pid=pid)
    return attached


def read_results(work_dir: str) -> list[list[Any]]:
    """Return the messages in `warden.ends`. Raises OSError, ValueError or UnsupportedFormat."""
    with sandbox.open_root(work_dir) as root:
        try:
            flags = os.O_RDONLY | os.O_CLOEXEC | os.O_NOFOLLOW
            fd = os.open(protocol.ENDS_NAME, flags, dir_fd=root)
        except FileNotFoundError:
            return []
        with os.fdopen(fd, "rb") as file:
            messages = protocol.Unpacker().feed(file.read())
    match messages:
        case [["format", version, *_], *results]:
            check_format(Path(work_dir, protocol.ENDS_NAME), version, protocol.ENDS_FORMAT)
            return results
    return messages


def remove_results(work_dir: str) -> None:
    with sandbox.open_root(work_dir) as root:
        try:
            os.unlink(protocol.ENDS_NAME, dir_fd=root)
        except FileNotFoundError:
            pass


def _kill_and_wait(pidfd: int) -> None:
    """Kill a process, wait for it to exit and close its pidfd."""
    try:
        syscalls.pidfd_send_signal(pidfd, signal.SIGKILL)
        select.select([pidfd], [], [], _RESPONSE_TIMEOUT_S)
    except ProcessLookupError:
        pass
    finally:
        os.close(pidfd)


class WardenClient(asyncio.Protocol):
    """A connection to one warden. `send` queues messages and `flush` writes them as one frame."""

    def __init__(self, listener: Listener) -> None:
        self._listener = listener
        self._unpacker = protocol.Unpacker()
        self._queue: list[list[Any]] = []
        self._forgotten: list[list[Any]] = []
        # Containers whose "start" request the warden has not answered.
        self._starting: set[str] = set()
        self._received: list[list[Any]] = []
        self._delivery: asyncio.TimerHandle | None = None
        self._transport: asyncio.Transport | None = None
        self._process: subprocess.Popen[bytes] | None = None
        # Set if the warden is not our child.
        self._pidfd = -1
        self.pid = 0
        # Whether the disconnect is intentional.
        self._closing = False
        self._detaching = False
        self._disconnected: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    async def start(
        self, work_dir: str, on_agent_loss: OnAgentLoss, recovery_timeout_s: float
    ) -> None:
        """Start a warden process. Requests can be sent immediately."""
        agent_end, warden_end = socket.socketpair()
        with warden_end:
            self._process = _spawn_warden(warden_end, work_dir, on_agent_loss, recovery_timeout_s)
        self.pid = self._process.pid
        await asyncio.get_running_loop().create_connection(lambda: self, sock=agent_end)
        log.info("warden started", pid=self.pid)

    async def take_over(self, attached: Attached) -> None:
        """Continue with the warden connection returned by `attach`."""
        self._pidfd = syscalls.pidfd_open(attached.pid)
        self.pid, self._unpacker = attached.pid, attached.unpacker
        await asyncio.get_running_loop().create_connection(lambda: self, sock=attached.link)

    def send(self, message: list[Any]) -> None:
        if message[0] == "start":
            self._starting.add(message[1]["id"])
        self._queue.append(message)

    def forget(self, container_id: str) -> None:
        """Queue a "forget" message to go out with the next batch.

        It is not worth waking the warden: if the message is lost, the next agent run resends it.
        """
        self._forgotten.append(["forget", container_id])

    def flush(self) -> None:
        if self._transport is None:
            return
        if self._queue or len(self._forgotten) >= _FORGET_BATCH:
            self._transport.write(protocol.pack([*self._queue, *self._forgotten]))
            self._queue.clear()
            self._forgotten.clear()

    def kill(self) -> None:
        """Kill the warden. The listener is notified as if the warden had crashed."""
        log.error("warden is not responding", pid=self.pid)
        if self._transport is not None:
            self._transport.abort()

    async def close(self) -> None:
        """Tell the warden to kill all containers and exit, and wait until it has."""
        self._closing = True
        if self._transport is None:
            return
        self.send(["end"])
        self.flush()
        if self._transport.can_write_eof():
            self._transport.write_eof()
        await self._disconnected

    async def detach(self) -> None:
        """Disconnect and leave the warden waiting for the next agent run."""
        self._closing = self._detaching = True
        if self._transport is None:
            return
        self._queue.extend(self._forgotten)
        self._forgotten.clear()
        self.flush()
        self._transport.close()
        await self._disconnected
        if self._process is not None:
            self._process.returncode = 0  # stop Popen from waiting for it

    # ---- asyncio.Protocol ---------------------------------------------------------

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        assert isinstance(transport, asyncio.Transport)
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        try:
            messages = self._unpacker.feed(data)
        except ValueError as error:
            # The stream cannot be resynchronized, so replace the warden.
            log.error("invalid message from warden", pid=self.pid, error=error)
            if self._transport is not None:
                self._transport.abort()
            return
        self._received += messages
        self._starting.difference_update(m[1] for m in messages if m[0] in ("started", "failed"))
        if len(self._starting) <= BUSY_STARTS:
            self._deliver()
        elif self._delivery is None:
            self._delivery = asyncio.get_running_loop().call_later(_BATCH_S, self._deliver)

    def _deliver(self) -> None:
        if self._delivery is not None:
            self._delivery.cancel()
            self._delivery = None
        messages, self._received = self._received, []
        if messages:
            self._listener.on_warden_messages(messages)

    def connection_lost(self, exc: Exception | None) -> None:
        self._transport = None
        try:
            self._deliver()
        finally:
            self._on_disconnected()

    def _on_disconnected(self) -> None:
        if not self._detaching:
            status = self._reap()
        if not self._disconnected.done():
            self._disconnected.set_result(None)
        if not self._closing:
            log.error("warden exited", pid=self.pid, status=status)
            self._listener.warden_lost()

    def _reap(self) -> int | None:
        """Ensure that the warden has exited, and return its status if known. Blocks briefly."""
        if self._process is None:
            _kill_and_wait(self._pidfd)
            return None
        if not self._closing:
            # Two wardens must never run at the same time.
            self._process.kill()
        return self._process.wait()


def _spawn_warden(
    warden_end: socket.socket, work_dir: str, on_agent_loss: OnAgentLoss, recovery_timeout_s: float
) -> subprocess.Popen[bytes]:
    root = str(Path(__file__).parents[3])
    arguments = [str(warden_end.fileno()), work_dir, on_agent_loss.value, str(recovery_timeout_s)]
    return subprocess.Popen(
        [sys.executable, *PYTHON_ARGUMENTS, *arguments],
        env={"PATH": os.environ.get("PATH", ""), "PYTHONPATH": root},
        cwd="/",
        stdin=subprocess.DEVNULL,
        pass_fds=[warden_end.fileno()],
        start_new_session=True,
    )
