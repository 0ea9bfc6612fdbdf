"""Listen in place of a launcher, and hand it the connections that come from the job.

Checking a peer during the launcher's `accept` would be too late. Hydra calls `accept` once its port
is readable, and would then hang or fail if the guard discarded the connection. So when a launcher
calls `listen`, the guard keeps the TCP socket and replaces the launcher's descriptor with a
*stand-in*, one end of a socket pair. The stand-in holds one byte while admitted connections are
waiting, so the launcher sees a readable port exactly when it has something to accept. The launcher
then gets the connection itself, and none of the job's traffic passes through the guard.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import selectors
import socket
from collections import deque
from collections.abc import Callable, Mapping
from typing import Final

from frameworks.runtime.mpi_guard import ANY, LOOPBACK, PEERS_VARIABLE, parse
from frameworks.runtime.mpi_guard.peers import Peers
from frameworks.runtime.mpi_guard.seccomp import Call, raw_address

# The process names of the launchers and their daemons. Ranks inherit the filter too, but they are
# the user's own programs, so their calls go through unchanged.
_LAUNCHER: Final = re.compile(r"mpirun.*|mpiexec.*|hydra_.*|orted|orterun|prted?|prterun")
_LOOPBACK_FOR: Final = {"0.0.0.0": "127.0.0.1", "::": "::ffff:127.0.0.1"}
# A port scan must not flood the job's output.
_MAX_REPORTS: Final = 5


class _Port:
    """A listening socket, and the guard's end (`bell`) of the launcher's stand-in for it."""

    def __init__(self, listener: socket.socket, bell: socket.socket, peers: Peers) -> None:
        self.listener, self.bell, self.peers = listener, bell, peers
        # The connections that the launcher has yet to accept, with their peers' addresses.
        self._admitted: deque[tuple[socket.socket, bytes]] = deque()
        self._blocked: deque[Call] = deque()

    def enqueue(self, connection: socket.socket) -> None:
        """Queue a connection, and give it to a launcher that is blocked in `accept`."""
        self._admitted.append((connection, raw_address(connection, peer=True)))
        while self._blocked:
            with contextlib.suppress(OSError):
                self._hand_over(self._blocked.popleft())
                return
        if len(self._admitted) == 1:
            self.bell.send(b"\0")

    def accept(self, call: Call) -> None:
        """Answer a call of `accept` on the stand-in, now or once a connection has arrived."""
        with call.open_socket() as stand_in:
            if self._admitted:
                # Take the byte first, because the launcher may poll as soon as it has the answer.
                stand_in.recv(1)
                try:
                    self._hand_over(call)
                finally:
                    if self._admitted:
                        self.bell.send(b"\0")
            elif os.get_blocking(stand_in.fileno()):
                self._blocked.append(call)
            else:
                call.fail(errno.EAGAIN)

    def close(self) -> None:
        for each in (self.listener, self.bell, *(connection for connection, _ in self._admitted)):
            each.close()
        for call in self._blocked:
            with contextlib.suppress(OSError):
                call.fail(errno.EINVAL)

    def _hand_over(self, call: Call) -> None:
        connection, address = self._admitted[0]
        flags = call.arguments[3] if call.name == "accept4" else 0
        connection.setblocking(not flags & socket.SOCK_NONBLOCK)
        call.write_address(address)
        call.succeed(call.give_socket(connection, flags & socket.SOCK_CLOEXEC))
        self._admitted.popleft()
        connection.close()


class Ports:
    """The ports of all launchers below the guard.

    Args:
        selector: The data of each key that is added is a function to call when it is readable.
        variables: The environment of the guard's command, for a launcher that has dropped its rule.
        stderr: The descriptor on which refusals are reported.
    """

    def __init__(
        self, selector: selectors.BaseSelector, variables: Mapping[str, str], stderr: int
    ) -> None:
        self._selector, self._variables, self._stderr = selector, variables, stderr
        self._by_stand_in: dict[int, _Port] = {}
        self._reported: set[str] = set()

    def answer(self, call: Call) -> None:
        """Answer an intercepted call. Raises OSError if its caller no longer waits."""
        try:
            port = self._by_stand_in.get(call.inode())
        except OSError:
            port = None
        try:
            if call.is_greeting():
                call.succeed()
            elif port is None:
                if call.name == "listen" and _LAUNCHER.fullmatch(call.program()):
                    self._take_over(call)
                else:
                    call.resume()
            elif call.name == "listen":
                call.succeed()
            elif call.name == "getsockname":
                call.write_address(raw_address(port.listener, peer=False))
                call.succeed()
            else:
                port.accept(call)
        except OSError as error:
            call.fail(error.errno or errno.EIO)

    def _take_over(self, call: Call) -> None:
        where, peers = parse({**self._variables, **call.variables()})
        stand_in, bell = socket.socketpair()
        with call.open_socket() as original, stand_in, contextlib.ExitStack() as on_failure:
            on_failure.enter_context(bell)
            if ANY in peers or original.family not in (socket.AF_INET, socket.AF_INET6):
                call.resume()
                return
            listener = on_failure.enter_context(self._listener_for(original, where))
            listener.listen(socket.SOMAXCONN)
            stand_in.setblocking(os.get_blocking(original.fileno()))
            call.replace_socket(stand_in)
            on_failure.pop_all()
            inode = os.fstat(stand_in.fileno()).st_ino
        listener.setblocking(False)
        port = self._by_stand_in[inode] = _Port(listener, bell, Peers(peers))
        self._watch(listener, lambda: self._on_connection(port))
        # The bell becomes readable when the launcher closes the stand-in.
        self._watch(bell, lambda: self._close(inode))
        call.succeed()

    def _listener_for(self, original: socket.socket, where: str) -> socket.socket:
        host, number, *_ = original.getsockname()
        if where != LOOPBACK or host not in _LOOPBACK_FOR:
            return original.dup()
        # A bound socket cannot move, so bind another one to its port before the original closes.
        moved = socket.socket(original.family)
        for each in (original, moved):
            each.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        moved.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        moved.bind((_LOOPBACK_FOR[host], number))
        return moved

    def _watch(self, readable: socket.socket, handle: Callable[[], None]) -> None:
        self._selector.register(readable, selectors.EVENT_READ, handle)

    def _on_connection(self, port: _Port) -> None:
        connection, _ = port.listener.accept()
        try:
            if not (stranger := port.peers.stranger(connection)):
                port.enqueue(connection)
                return
        except OSError:
            connection.close()
            raise
        connection.close()
        if stranger not in self._reported and len(self._reported) < _MAX_REPORTS:
            self._reported.add(stranger)
            text = (
                f"mesos-py: the MPI launcher refused a connection from {stranger}. If that is a "
                f"part of the job, add its address or user to {PEERS_VARIABLE}\n"
            )
            os.write(self._stderr, text.encode())

    def _close(self, inode: int) -> None:
        port = self._by_stand_in.pop(inode)
        self._selector.unregister(port.listener)
        self._selector.unregister(port.bell)
        port.close()
