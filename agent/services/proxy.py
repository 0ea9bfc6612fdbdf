"""Forward the addresses of services in the agent process, where the agent cannot use nftables."""

from __future__ import annotations

import asyncio
import contextlib
import random
import resource
import socket
import struct
from collections.abc import Coroutine, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import IPv4Address
from typing import Any, Final

from mesos_py.model.service_addresses import proxy_ip, proxy_port
from mesos_py.v1.services_pb2 import Service

type _Address = tuple[str, int]

_CHUNK_BYTES: Final = 256 * 1024
_CONNECT_S: Final = 5.0
_CONNECT_TRIES: Final = 3
_UDP_IDLE_S: Final = 30.0
_ACCEPT_PAUSE_S: Final = 0.1
# Each connection takes two of the agent's file descriptors, and half of all must stay free.
_DESCRIPTORS_PER_CONNECTION: Final = 4
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)


@dataclass
class _Listener:
    sock: socket.socket
    targets: list[_Address]
    # For each UDP client, its instance and the socket that is connected to the instance.
    flows: dict[_Address, tuple[_Address, socket.socket]] = field(default_factory=dict)


class Proxy:
    """Listens on loopback for each service port that has a ready instance."""

    def __init__(self) -> None:
        self._listeners: dict[tuple[str, str, int], tuple[_Listener, asyncio.Task[None]]] = {}
        self._tasks: set[asyncio.Task[None]] = set()
        self._loop = asyncio.get_running_loop()

    def apply(
        self, services: Mapping[str, Service], hosts: Mapping[str, IPv4Address]
    ) -> dict[str, str]:
        """Serve exactly these services. Return the reason for each IP address that failed."""
        wanted = {(ip, p.protocol, p.number): p for ip, s in services.items() for p in s.ports}
        for key in self._listeners.keys() - wanted.keys():
            self._listeners.pop(key)[1].cancel()
        problems: dict[str, str] = {}
        numbers: dict[tuple[str, _Address], int] = {}
        for key, port in wanted.items():
            ip, targets = key[0], [(str(hosts.get(e.host, e.host)), e.port) for e in port.instances]
            address = proxy_ip(ip), proxy_port(port.number)
            if (other := numbers.setdefault((port.protocol, address), port.number)) != port.number:
                problems[ip] = f"ports {other} and {port.number} need the same proxy port"
            elif key in self._listeners:
                self._listeners[key][0].targets = targets
            else:
                try:
                    listener = _Listener(_listen(port.protocol, address), targets)
                except OSError as error:
                    problems[ip] = f"cannot listen on {address[0]}:{address[1]}: {error.strerror}"
                    continue
                serve = self._accept if port.protocol == "tcp" else self._receive
                self._listeners[key] = listener, self._spawn(serve(listener), listener.sock)
        return problems

    async def close(self) -> None:
        """Close all listeners and connections."""
        for each in self._tasks:
            each.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    def _spawn(self, work: Coroutine[None, None, None], sock: socket.socket) -> asyncio.Task[None]:
        """Run `work` in the background, and close `sock` afterwards."""
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(lambda _: sock.close())
        return task

    def _is_full(self) -> bool:
        limit = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
        return len(self._tasks) * _DESCRIPTORS_PER_CONNECTION >= limit

    async def _connect(self, kind: int, target: _Address) -> socket.socket:
        error = OSError()
        for family, *_, address in await self._addresses(kind, target):
            with contextlib.ExitStack() as unless_connected:
                try:
                    sock = unless_connected.enter_context(socket.socket(family, kind))
                    sock.setblocking(False)
                    async with asyncio.timeout(_CONNECT_S):
                        await self._loop.sock_connect(sock, address)
                except OSError as cause:
                    error = cause
                else:
                    unless_connected.pop_all()
                    return sock
        raise error

    async def _addresses(self, kind: int, target: _Address) -> Sequence[tuple[Any, ...]]:
        try:
            return socket.getaddrinfo(*target, type=kind, flags=socket.AI_NUMERICHOST)
        except socket.gaierror:
            return await self._loop.getaddrinfo(*target, type=kind)

    # ---- TCP ------------------------------------------------------------------------------------

    async def _accept(self, listener: _Listener) -> None:
        while True:
            try:
                client, _ = await self._loop.sock_accept(listener.sock)
            except OSError:
                await asyncio.sleep(_ACCEPT_PAUSE_S)
            else:
                self._spawn(
                    self._relay(client, [] if self._is_full() else listener.targets), client
                )
                await asyncio.sleep(0)

    async def _relay(self, client: socket.socket, targets: list[_Address]) -> None:
        for target in random.sample(targets, min(len(targets), _CONNECT_TRIES)):
            with contextlib.suppress(OSError):
                instance = await self._connect(socket.SOCK_STREAM, target)
                break
        else:
            _reset(client)
            return
        with instance:
            await asyncio.gather(self._copy(client, instance), self._copy(instance, client))

    async def _copy(self, source: socket.socket, sink: socket.socket) -> None:
        # If the sink fails, the other direction still delivers the sink's last data and then ends.
        with contextlib.suppress(OSError):
            sink.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while True:
                try:
                    data = await self._loop.sock_recv(source, _CHUNK_BYTES)
                except OSError:
                    # Pass the failure on as a reset, and end the other direction.
                    _reset(sink)
                    return sink.shutdown(socket.SHUT_RD)
                if not data:
                    return sink.shutdown(socket.SHUT_WR)
                await self._loop.sock_sendall(sink, data)
                # The calls above never yield while both sides keep up.
                await asyncio.sleep(0)

    # ---- UDP ------------------------------------------------------------------------------------

    async def _receive(self, listener: _Listener) -> None:
        while True:
            await asyncio.sleep(0)
            with contextlib.suppress(OSError):
                data, client = await self._loop.sock_recvfrom(listener.sock, _CHUNK_BYTES)
                flow = listener.flows.get(client)
                if flow is None or flow[0] not in listener.targets:
                    if self._is_full():
                        continue
                    target = random.choice(listener.targets)
                    sock = await self._connect(socket.SOCK_DGRAM, target)
                    flow = listener.flows[client] = target, sock
                    self._spawn(self._answer(listener, client, sock), sock)
                flow[1].send(data)

    async def _answer(self, listener: _Listener, client: _Address, sock: socket.socket) -> None:
        with contextlib.suppress(OSError):
            while True:
                async with asyncio.timeout(_UDP_IDLE_S):
                    listener.sock.sendto(await self._loop.sock_recv(sock, _CHUNK_BYTES), client)
                await asyncio.sleep(0)
        if sock in listener.flows.get(client, ()):
            del listener.flows[client]


def _listen(protocol: str, address: _Address) -> socket.socket:
    with contextlib.ExitStack() as unless_bound:
        kind = socket.SOCK_STREAM if protocol == "tcp" else socket.SOCK_DGRAM
        sock = unless_bound.enter_context(socket.socket(type=kind))
        # The agents of one Unix user share the address, as in `mesos-py local`.
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, protocol == "tcp")
        sock.setblocking(False)
        sock.bind(address)
        if protocol == "tcp":
            sock.listen(socket.SOMAXCONN)
        unless_bound.pop_all()
        return sock


def _reset(sock: socket.socket) -> None:
    sock.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
