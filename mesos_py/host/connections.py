"""Make the test connections of the `network` check, from an agent or a master."""

from __future__ import annotations

import asyncio
import contextlib
import ipaddress
import os
import socket
from collections.abc import Sequence
from concurrent.futures import Executor, ThreadPoolExecutor
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.v1.connectivity_pb2 import Attempt

# Long enough for the kernel to repeat a lost SYN twice.
CONNECT_S: Final = 3.5
RESOLVE_S: Final = 8.0
_RESOLVERS: Final = 32
# The socket options that keep ICMP errors: IP_RECVERR and IPV6_RECVERR.
_KEEP_ERRORS: Final = {
    socket.AF_INET: (socket.IPPROTO_IP, 11),
    socket.AF_INET6: (socket.IPPROTO_IPV6, 25),
}


class _Outcome(NamedTuple):
    ip: str
    source_ip: str
    error: str


def network_id() -> str:
    """Return a value that is equal for processes between which no firewall can stand."""
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text().strip()
    return f"{boot_id}/{Path('/proc/self/ns/net').stat().st_ino}"


async def make(attempts: Sequence[Attempt]) -> None:
    """Make all attempts at once, and store the outcome in each."""
    # A name server that does not answer must not occupy the threads of the daemon's other work.
    pool = ThreadPoolExecutor(_RESOLVERS, "resolver")
    try:
        hosts = {each.host for each in attempts}
        lookups = {host: asyncio.ensure_future(_resolve(host, pool)) for host in hosts}

        async def make_one(attempt: Attempt) -> None:
            ips = await lookups[attempt.host]
            outcomes = await asyncio.gather(*(_connect(attempt, ip) for ip in ips))
            # Clients try every address of a name, so one that works is enough.
            unresolved = _Outcome("", "", "the name does not resolve")
            best = min(outcomes, key=lambda o: (bool(o.error), not o.source_ip), default=unresolved)
            attempt.ip, attempt.source_ip, attempt.error = best

        await asyncio.gather(*map(make_one, attempts))
    finally:
        pool.shutdown(wait=False, cancel_futures=True)


async def _resolve(host: str, pool: Executor) -> list[str]:
    with contextlib.suppress(OSError, UnicodeError):
        async with asyncio.timeout(RESOLVE_S):
            found = await asyncio.get_running_loop().run_in_executor(
                pool, socket.getaddrinfo, host, None, socket.AF_UNSPEC, socket.SOCK_STREAM
            )
        return list(dict.fromkeys(str(each[4][0]) for each in found))
    return []


async def _connect(attempt: Attempt, ip: str) -> _Outcome:
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    try:
        with socket.socket(family) as connection:
            connection.setblocking(False)
            connection.setsockopt(*_KEEP_ERRORS[family], 1)
            # The kernel forgets the source address of a refused connection, so look it up first.
            source_ip = _source_ip(family, ip, attempt.port)
            return _Outcome(ip, source_ip, await _handshake(connection, ip, attempt))
    except OSError as error:
        return _Outcome(ip, "", _describe(error))


def _source_ip(family: socket.AddressFamily, ip: str, port: int) -> str:
    # Connecting a UDP socket chooses a route, and sends nothing.
    with socket.socket(family, socket.SOCK_DGRAM) as routed:
        routed.connect((ip, port))
        return str(ipaddress.ip_address(routed.getsockname()[0]))


async def _handshake(connection: socket.socket, ip: str, attempt: Attempt) -> str:
    """Return why the connection did not get through, or ""."""
    try:
        async with asyncio.timeout(CONNECT_S):
            await asyncio.get_running_loop().sock_connect(connection, (ip, attempt.port))
    except TimeoutError:
        # A busy process can notice the timeout before a handshake that the kernel has finished.
        with contextlib.suppress(OSError):
            connection.getpeername()
            return ""
        if not (code := connection.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
            return "no answer"
        error = OSError(code, os.strerror(code))
    except OSError as failure:
        error = failure
    else:
        return ""
    if _has_icmp_error(connection):
        return "rejected" if isinstance(error, ConnectionRefusedError) else _describe(error)
    # Nothing listens on the task port, because a task may get that port at any moment. A reset
    # shows that the connection reached the host, whereas firewalls reject with ICMP by default.
    if attempt.purpose == Attempt.TASK_PORT and isinstance(error, ConnectionRefusedError):
        return ""
    return _describe(error)


def _has_icmp_error(connection: socket.socket) -> bool:
    with contextlib.suppress(OSError):
        connection.recvmsg(1, 0, socket.MSG_ERRQUEUE)
        return True
    return False


def _describe(error: OSError) -> str:
    return os.strerror(error.errno or 0).lower()
