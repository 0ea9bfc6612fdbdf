"""Choose the resolv.conf of a task on the agent's bridge network.

Such a task cannot reach a name server on the host's loopback address. The warden imports this
module, so its imports must stay small.
"""

# ruff: noqa: PTH123

from __future__ import annotations

import contextlib
import os
from collections.abc import Iterable
from typing import Final

from agent.os_level.sandbox import closing
from mesos_py.base import syscalls

# The network isolator sets this variable for every process on the bridge.
BRIDGE_VARIABLE: Final = "MESOS_CONTAINER_IP"
DEFAULT: Final = "/etc/resolv.conf"
OVERRIDE: Final = "/etc/mesos-py/resolv.conf"
# Where local caching resolvers list the servers that they forward to.
_UPSTREAM: Final = ("/run/systemd/resolve/resolv.conf", "/run/NetworkManager/no-stub-resolv.conf")
_CLONE_NEWNS: Final = 0x20000
_BIND: Final = 0x1000
_RSLAVE: Final = 0x84000


def find(candidates: Iterable[str] = (OVERRIDE, DEFAULT, *_UPSTREAM)) -> tuple[str, bytes] | None:
    """Find the first resolv.conf that lists a reachable name server.

    Returns the file's path and its text without the unreachable servers, or None.
    """
    for path in candidates:
        with contextlib.suppress(OSError), open(path, "rb") as file:
            lines = [line for line in file if not _is_unreachable(_server(line))]
            if any(map(_server, lines)):
                return path, b"".join(lines)
    return None


def _server(line: bytes) -> bytes:
    words = line.split()
    return words[1] if len(words) > 1 and words[0] == b"nameserver" else b""


def _is_unreachable(address: bytes) -> bool:
    # The bridge network can reach neither the host's loopback addresses nor IPv6 addresses.
    return address.startswith((b"127.", b"0.")) or b":" in address


def mount_for_process() -> None:
    """Mount the file that `find` selects over this process's /etc/resolv.conf. Raises OSError."""
    found = find()
    if found is None or found[0] == DEFAULT:
        return
    syscalls.unshare(_CLONE_NEWNS)
    syscalls.mount("", "/", "", _RSLAVE)
    # Mount over a symbolic link itself, not its target. systemd-resolved replaces the target, which
    # would remove the mount.
    with closing(os.open(DEFAULT, os.O_PATH | os.O_NOFOLLOW)) as fd:
        syscalls.mount(found[0], f"/proc/self/fd/{fd}", "", _BIND)
