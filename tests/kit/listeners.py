"""The TCP ports on which a test's processes listen."""

import contextlib
import ipaddress
import os
import socket
import struct
from pathlib import Path
from textwrap import wrap

import psutil

from tests.kit.waiting import LIMIT_S

NOBODY = 65534


def listening(*pids: int) -> set[tuple[str, str]]:
    """Return (program, address) for each listening socket of these processes and their children."""
    found = set()
    for root in map(psutil.Process, pids):
        for process in (root, *root.children(recursive=True)):
            with contextlib.suppress(psutil.NoSuchProcess):
                for each in process.net_connections("tcp"):
                    if each.status == psutil.CONN_LISTEN:
                        found.add((process.name(), each.laddr.ip.removeprefix("::ffff:")))
    return found


def assert_only_loopback(*pids: int) -> None:
    """Assert that the processes listen somewhere, and only on loopback addresses."""
    found = listening(*pids)
    exposed = {each for each in found if not ipaddress.ip_address(each[1]).is_loopback}
    assert found
    assert not exposed, exposed


def ports_of(process: psutil.Process) -> list[tuple[str, int]]:
    """Return the addresses on which one process listens, in any network namespace."""
    own = set()
    for each in Path(f"/proc/{process.pid}/fd").iterdir():
        with contextlib.suppress(FileNotFoundError):
            own.add(each.readlink().name)
    found = []
    for table, family in (("tcp", socket.AF_INET), ("tcp6", socket.AF_INET6)):
        for row in Path(f"/proc/{process.pid}/net/{table}").read_text().splitlines()[1:]:
            _, local, _, state, *_, inode = row.split()[:10]
            if state == "0A" and f"socket:[{inode}]" in own:
                words, port = local.split(":")
                packed = struct.pack(f"={len(words) // 8}I", *(int(w, 16) for w in wrap(words, 8)))
                ip = socket.inet_ntop(family, packed).removeprefix("::ffff:")
                found.append((ip, int(port, 16)))
    return found


def assert_dropped(host: str, port: int, *, uid: int | None = None) -> None:
    """Assert that a server closes a connection before it has read anything from it.

    With `uid`, which needs root, the connection belongs to that account.
    """
    with socket.socket() as peer:
        if uid is not None:
            os.fchown(peer.fileno(), uid, -1)
        peer.settimeout(LIMIT_S)
        peer.connect((host, port))
        assert peer.recv(1) == b""
