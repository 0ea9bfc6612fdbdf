"""Make an agent's name resolve to its real address on the agent itself.

Debian and Ubuntu map a host's name to 127.0.1.1. A task that listens on that name, as PyTorch's
workers do, could then not be reached from other hosts.
"""

from __future__ import annotations

import contextlib
import socket
from collections.abc import Sequence
from typing import Final

import psutil

from mesos_py.cli.commands.setup.host import Host
from mesos_py.config.flags import print_warning
from mesos_py.security.directory.configs import is_loopback

ALIAS: Final = "127.0.1.1"
_NOTE: Final = f" # was {ALIAS} before `mesos-py setup`"


def with_address(hosts: str, names: Sequence[str], address: str) -> str:
    """Return the text of /etc/hosts with `address` in the 127.0.1.1 line of any of `names`."""
    lines = hosts.split("\n")
    for index, line in enumerate(lines):
        old, *listed = line.partition("#")[0].lower().split() or [""]
        if (old == ALIAS or line.endswith(_NOTE)) and not set(names).isdisjoint(listed):
            note = "" if address == ALIAS else _NOTE
            lines[index] = line.removesuffix(_NOTE).replace(old, address, 1) + note
    return "\n".join(lines)


def addresses() -> list[str]:
    """Return this host's IPv4 addresses, except those of the loopback interface."""
    entries = (each for device in psutil.net_if_addrs().values() for each in device)
    return [e.address for e in entries if e.family == socket.AF_INET and not is_loopback(e.address)]


def publish(host: Host, name: str, address: str | None, masters: Sequence[str]) -> None:
    """Replace 127.0.1.1 with `address`, or with the address from which a master is reached."""
    if not is_loopback(name) and (address := address or _own_address(name, masters)):
        _rewrite(host, name, address)


def refresh(host: Host, name: str) -> None:
    """Correct a line that `publish` wrote, if the host's address has changed since."""
    text = host.read(host.root / "etc/hosts").decode("latin-1")
    if any(line.endswith(_NOTE) for line in text.split("\n")):
        publish(host, name, None, ())


def restore(host: Host, name: str) -> None:
    """Undo `publish`."""
    _rewrite(host, name, ALIAS)


def _rewrite(host: Host, name: str, address: str) -> None:
    path = (host.root / "etc/hosts").resolve()
    old = host.read(path).decode("latin-1")
    if (new := with_address(old, [name, socket.gethostname().lower()], address)) == old:
        return
    if host.announce(f"map {name} to {address} in {path}"):
        try:
            # Write in place, which keeps the SELinux label and works on a bind mount. Overwrite
            # before truncating, so that a concurrent lookup never finds an empty file.
            with path.open("r+b") as file:
                file.truncate(file.write(new.encode("latin-1")))
        except OSError as error:
            print_warning(f"cannot change {path}: {error.strerror}")
    if address != ALIAS and "manage_etc_hosts" in old:
        print_warning(f"cloud-init resets {path} at boot; set its manage_etc_hosts to false")


def _own_address(name: str, masters: Sequence[str]) -> str | None:
    own = addresses()
    # Keep an earlier choice for as long as the host has that address.
    with contextlib.suppress(OSError):
        if (address := socket.gethostbyname(name)) in own:
            return address
    for master in masters:
        with contextlib.suppress(OSError), socket.socket(type=socket.SOCK_DGRAM) as probe:
            # Connecting a UDP socket selects a route, and sends nothing.
            probe.connect((master, 9))
            if (address := str(probe.getsockname()[0])) in own:
                return address
    return next(iter(own), None)
