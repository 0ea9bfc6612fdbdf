"""Two connected machines as network namespaces, which leave the real network untouched.

with machine() as there:
    ...                            # this thread and its children run on the machine
    there.outside(lambda: socket.create_connection((there.address, 31000)))
"""

from __future__ import annotations

import contextlib
import functools
import os
import socket
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar

from pyroute2 import IPRoute

from agent.isolation.network import links, namespaces

T = TypeVar("T")

ADDRESS: Final = "192.0.2.1"
NEIGHBOUR: Final = "192.0.2.2"
_LIMIT_S: Final = 60.0
_FORWARD: Final = Path("/proc/sys/net/ipv4/ip_forward")


@dataclass
class Machine:
    """The machine that this thread is on. `neighbour` is the other machine's namespace."""

    neighbour: int
    address: str = ADDRESS

    def forward(self, on: bool) -> None:
        """Enable or disable IP forwarding."""
        _FORWARD.write_text("1" if on else "0")

    def outside(self, work: Callable[[], T]) -> T:
        """Call `work` on the other machine. The sockets that it creates stay there."""
        return namespaces.inside(self.neighbour, work)


def in_own_thread[**P, T](work: Callable[P, T]) -> Callable[P, T]:
    """Run the function in a thread, because pyroute2's event loop conflicts with the test's."""

    @functools.wraps(work)
    def run(*args: P.args, **kwargs: P.kwargs) -> T:
        return namespaces.in_thread(lambda: work(*args, **kwargs))

    return run


@contextlib.contextmanager
def machine() -> Iterator[Machine]:
    """Move this thread to a new machine. Raise PermissionError if unprivileged."""
    here, neighbour, home = namespaces.create(), namespaces.create(), namespaces.own()
    try:
        _enter(here)
        _connect(neighbour)
        set_up("eth0", ADDRESS)
        namespaces.inside(neighbour, lambda: set_up("eth0", NEIGHBOUR))
        created = Machine(neighbour)
        created.forward(True)
        yield created
    finally:
        _enter(home)
        for fd in (home, here, neighbour):
            os.close(fd)


@contextlib.contextmanager
def entered(namespace: int) -> Iterator[None]:
    """Move this thread to an existing network namespace."""
    home = namespaces.own()
    try:
        _enter(namespace)
        yield
    finally:
        _enter(home)
        os.close(home)


@in_own_thread
def _connect(neighbour: int) -> None:
    with IPRoute() as route:
        route.link("set", index=route.link_lookup(ifname="lo")[0], state="up")
        peer = {"ifname": "eth0", "net_ns_fd": neighbour}
        route.link("add", ifname="eth0", kind="veth", peer=peer)


def _enter(namespace: int) -> None:
    # This affects only this thread, and the threads and processes that it starts later.
    assert namespaces._libc.setns(namespace, 0) == 0


@in_own_thread
def set_up(device: str, address: str, prefixlen: int = 24) -> None:
    with IPRoute() as route:
        index = route.link_lookup(ifname=device)[0]
        route.addr("add", index=index, address=address, prefixlen=prefixlen)
        route.link("set", index=index, state="up")


@in_own_thread
def add_device(name: str, alias: str | None = None, kind: str = "ifb") -> None:
    with IPRoute() as route:
        route.link("add", ifname=name, kind=kind)
        if alias is not None:
            route.link("set", index=route.link_lookup(ifname=name)[0], ifalias=alias)


@in_own_thread
@links.repeated_if_interrupted
def device_names() -> set[str]:
    with links.netlink_errors("list the devices"), IPRoute() as route:
        return {each.get_attr("IFLA_IFNAME") for each in route.get_links()}


@in_own_thread
def mtu_of(device: str) -> int:
    with IPRoute() as route:
        (found,) = route.link("get", ifname=device)
        return int(found.get_attr("IFLA_MTU"))


# ---- Connectivity -----------------------------------------------------------------------


class Greeter:
    """A server that answers each connection or packet with its name, and records its peers."""

    def __init__(self, name: str, port: int, kind: int = socket.SOCK_STREAM) -> None:
        self.name = name
        self.peers: list[str] = []
        self._socket = socket.socket(socket.AF_INET, kind)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self._socket.bind(("0.0.0.0", port))
        self._stream = kind == socket.SOCK_STREAM
        if self._stream:
            self._socket.listen()
        self._thread = threading.Thread(target=self._serve, daemon=True)
        self._thread.start()

    def _serve(self) -> None:
        with contextlib.suppress(OSError):
            while True:
                if self._stream:
                    connection, (peer, _) = self._socket.accept()
                    self.peers.append(peer)
                    with connection:
                        connection.sendall(self.name.encode())
                else:
                    data, peer = self._socket.recvfrom(100)
                    if not data:
                        return
                    self.peers.append(peer[0])
                    self._socket.sendto(self.name.encode(), peer)

    def __enter__(self) -> Greeter:
        return self

    def __exit__(self, *_: object) -> None:
        # Wake the thread that is blocked in accept or recvfrom.
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._thread.join(_LIMIT_S)
        self._socket.close()


def greet(address: str, port: int) -> str:
    """Connect and return the server's greeting."""
    with socket.create_connection((address, port), timeout=_LIMIT_S) as connection:
        return connection.recv(100).decode()


def greet_udp(address: str, port: int) -> str:
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sending:
        sending.settimeout(_LIMIT_S)
        sending.connect((address, port))
        sending.send(b"hello")
        return sending.recv(100).decode()


@in_own_thread
def rates_of(device: str) -> list[int]:
    """Return the rates of the device's token buckets in bits per second."""
    with IPRoute() as route:
        index = route.link_lookup(ifname=device)[0]
        found: list[Any] = list(route.get_qdiscs(index=index))
        return [
            q.get_attr("TCA_OPTIONS").get_attr("TCA_TBF_PARMS")["rate"] * 8
            for q in found
            if q["index"] == index and q.get_attr("TCA_KIND") == "tbf"
        ]
