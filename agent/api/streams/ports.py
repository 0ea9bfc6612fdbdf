"""Connect to the TCP ports on which a task listens.

Tasks on the host's network share its loopback interface with other users and with the host's own
services. There, a port belongs to a task only if one of the task's processes listens on it.
"""

from __future__ import annotations

import asyncio
import contextlib
import socket
from collections.abc import Iterator
from typing import Final

import psutil

from agent.checks.addresses import Addresses
from agent.checks.dial import ProbeUnavailable, network_of, open_socket
from agent.core.state.records import Executor
from agent.os_level.stopping import ProcessTable
from mesos_py.base.procfs import read_file, start_ticks
from mesos_py.errors import Conflict, Unavailable
from mesos_py.streams.sockets import reason_of

_CONNECT_S: Final = 5.0
_LOOPBACK: Final = {"0.0.0.0": "127.0.0.1", "::": "::1"}
_MAX_REMEMBERED: Final = 1000
_MAX_LISTED: Final = 10


class Ports:
    """Opens connections to tasks. The methods raise Conflict or Unavailable."""

    def __init__(self) -> None:
        self._addresses = Addresses()
        # The process that last listened on each port of a container, which saves a search.
        self._servers: dict[tuple[str, int], psutil.Process] = {}
        # A search reads all of /proc, so a burst of connections must not fill the thread pool.
        self._searching = asyncio.Semaphore(2)

    async def find(self, executor: Executor, port: int) -> tuple[tuple[str, ...], list[str]]:
        """Return the task's network namespace, if it has its own, and the addresses to try."""
        if not executor.pid:
            raise Conflict("the task has not started yet")
        try:
            if network := network_of(executor.pid):
                others = await self._addresses.find("::1", network)
                return network, ["127.0.0.1", *others]
        except ProbeUnavailable as error:
            raise Unavailable(str(error)) from None
        async with self._searching:
            ip = await asyncio.to_thread(self._search, executor.container_id, executor.pid, port)
        return (), [_LOOPBACK.get(ip, ip)]

    async def connect(self, executor: Executor, port: int) -> socket.socket:
        """Return a non-blocking connection to one of the task's ports."""
        network, addresses = await self.find(executor, port)
        reasons = []
        for ip in addresses:
            with contextlib.ExitStack() as stack:
                try:
                    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
                    connection = stack.enter_context(open_socket(family, network))
                    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                    async with asyncio.timeout(_CONNECT_S):
                        await asyncio.get_running_loop().sock_connect(connection, (ip, port))
                except (OSError, ProbeUnavailable) as error:
                    reasons.append(reason_of(error) if isinstance(error, OSError) else str(error))
                else:
                    stack.pop_all()
                    return connection
        raise Conflict(f"the task does not accept connections on port {port}: {reasons[0]}")

    def _search(self, container_id: str, pid: int, port: int) -> str:
        """Return the address at which a process of the container listens on `port`. Blocks."""
        known = self._servers.get((container_id, port))
        if known is not None and known.is_running() and (ip := _listeners(known).get(port)):
            return ip
        found: dict[int, str] = {}
        for process in _processes(container_id, pid):
            found |= _listeners(process)
            if port in found:
                if len(self._servers) >= _MAX_REMEMBERED:
                    self._servers.clear()
                self._servers[container_id, port] = process
                return found[port]
        others = ", ".join(map(str, sorted(found)[:_MAX_LISTED]))
        hint = f"; it listens on {others}" if others else ""
        raise Conflict(f"the task does not listen on port {port}{hint}")


def _listeners(process: psutil.Process) -> dict[int, str]:
    """Return the address of each TCP port on which a process listens in the host's network."""
    with contextlib.suppress(psutil.Error, OSError):
        listening = (e for e in process.net_connections("tcp") if e.status == psutil.CONN_LISTEN)
        # IPv4 sorts last and wins, because a host may have no IPv6 loopback address.
        return {e.laddr.port: e.laddr.ip for e in sorted(listening, key=lambda e: -e.family)}
    return {}


def _processes(container_id: str, main: int) -> Iterator[psutil.Process]:
    def is_in_cgroup(pid: int) -> bool:
        with contextlib.suppress(OSError):
            return f"/{container_id}".encode() in read_file(f"/proc/{pid}/cgroup")
        return False

    if is_in_cgroup(main):
        pids = list(filter(is_in_cgroup, psutil.pids()))
    elif ticks := start_ticks(main):
        generations = ProcessTable().generations(container_id, main, ticks, {main: ticks})
        pids = [each.pid for generation in generations for each in generation]
    else:
        pids = []
    for pid in pids:
        with contextlib.suppress(psutil.Error):
            yield psutil.Process(pid)
