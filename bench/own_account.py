"""Benchmark of what it costs a master without security to identify each client's account.

Two real masters run at once: a default one, and one with `--insecure`, which makes no check.
Requests alternate between them, each on a new connection, with few and with many open sockets.
"""

from __future__ import annotations

import contextlib
import socket
import statistics
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

from bench.processes import LOOPBACK, BenchFailed, Processes, processes
from bench.report import Result, Row
from bench.stats import Spread
from mesos_py.host.open_files import raise_open_file_limit
from mesos_py.host.socket_owners import peer_uid

_REQUEST: Final = b"GET /health HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n"


def run(quick: bool) -> Result:
    runs, calls, most = (1, 20, 200) if quick else (5, 500, 10_000)
    raise_open_file_limit()
    rows, lookups = [], []
    with processes() as running:
        checked = _master(running, "master")
        unchecked = _master(running, "master-insecure", "--insecure")
        for count in (2, most):
            with _open_sockets(count) as one:
                actions = (
                    partial(peer_uid, one.getsockname(), one.getpeername()),
                    partial(_request, checked),
                    partial(_request, unchecked),
                )
                lookup, default, floor = (
                    Spread.of(each)
                    for each in zip(
                        *(_medians_us(actions, calls) for _ in range(runs)), strict=True
                    )
                )
            lookups.append(lookup.median)
            rows += [
                Row(f"lookup, {count:,} sockets", lookup, "µs"),
                Row(f"request, {count:,} sockets", default, "µs"),
                Row("with --insecure", floor, "µs", floor=True),
            ]
    ratio = lookups[1] / lookups[0]
    return Result(
        name="own_account",
        title="own_account: identifying the account behind a connection",
        rows=rows,
        aim=f"a lookup among {most:,} sockets takes at most 1.2 times as long as among 2",
        reached=f"{ratio:.2f} times",
        met=ratio <= 1.2,
        parameters={"runs": runs, "calls": calls, "sockets": most},
    )


def _master(running: Processes, name: str, *flags: str) -> int:
    """Start a master and return its HTTP port."""
    port_file = running.directory / f"{name}.http-port"
    process, _ = running.daemon(name, "--http-port-file", str(port_file), *flags)
    return int(running.wait_for(port_file, process, name))


@contextlib.contextmanager
def _open_sockets(count: int) -> Iterator[socket.socket]:
    """Hold connections with `count` ends in all, and yield one end."""
    with contextlib.ExitStack() as stack:
        server = stack.enter_context(socket.create_server((LOOPBACK, 0)))
        for _ in range(count // 2):
            client = stack.enter_context(socket.create_connection(server.getsockname()))
            stack.enter_context(server.accept()[0])
        yield client


def _request(port: int) -> None:
    with socket.create_connection((LOOPBACK, port)) as connection:
        connection.sendall(_REQUEST)
        if not (reply := connection.recv(1000)).startswith(b"HTTP/1.1 200"):
            raise BenchFailed(f"/health answered {reply!r}")


def _medians_us(actions: tuple[Callable[[], object], ...], calls: int) -> list[float]:
    times: list[list[float]] = [[] for _ in actions]
    for _ in range(calls):
        for action, taken in zip(actions, times, strict=True):
            start_s = time.perf_counter()
            action()
            taken.append(time.perf_counter() - start_s)
    return [1e6 * statistics.median(each) for each in times]
