"""Parsing and formatting of `host:port` addresses."""

from __future__ import annotations

import ipaddress
import re
from typing import NamedTuple
from urllib.parse import unquote

from mesos_py.errors import InvalidValue

_PORT = re.compile(r"[0-9]{1,5}", re.ASCII)
# Deliberately wider than RFC 1123: Docker and compose names have underscores.
_HOST = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9_.-]{0,251}[A-Za-z0-9_.])?", re.ASCII)
_ZK_PASSWORD = re.compile(r"zk(\+tls)?://[^:]*:.*@")

PASSWORD_WARNING = (
    "the ZooKeeper password on the command line is visible to every user of this machine;"
    " put the URL in an environment variable or a file"
)


def has_password(argument: str) -> bool:
    """Return whether a command-line argument contains a ZooKeeper URL with a password."""
    return _ZK_PASSWORD.search(argument) is not None


def readable_peer(peer: str) -> str:
    """Convert a gRPC peer such as "ipv6:%5B::1%5D:80" to `host:port`."""
    return unquote(peer[5:]) if peer.startswith(("ipv4:", "ipv6:")) else peer


def is_loopback(host: str) -> bool:
    """Return whether `host` is a loopback address or `localhost`."""
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


class Address(NamedTuple):
    """The network address of a daemon. `str()` gives the form that `parse_address` accepts."""

    host: str
    port: int

    def __str__(self) -> str:
        return f"[{self.host}]:{self.port}" if ":" in self.host else f"{self.host}:{self.port}"


class MasterAddress(Address):
    """The gRPC address of a master, with its HTTP address if known. Equality ignores `http`."""

    http: Address | None = None


def parse_address(text: str, field: str = "address") -> Address:
    """Parse `host:port`, `1.2.3.4:port` or `[v6]:port`.

    Raises InvalidValue naming `field`. Port 0 is rejected because this is an address to connect to,
    not to bind.
    """
    host, colon, port = text.strip().rpartition(":")
    if not text.strip():
        raise InvalidValue(field, text, "must not be empty; expected host:port")
    if "://" in text:
        raise InvalidValue(field, text, "must be host:port, without a scheme")
    if not colon or host.endswith(":") or (host.startswith("[") and not host.endswith("]")):
        raise InvalidValue(field, text, "has no port; expected host:port or [v6]:port")
    if host.startswith("["):
        host = host[1:-1]
        try:
            ipaddress.IPv6Address(host)
        except ValueError as error:
            raise InvalidValue(field, text, f"{host!r} is not an IPv6 address") from error
    elif not _HOST.fullmatch(host):
        reason = "an IPv6 address needs brackets" if ":" in host else "not a valid host name"
        raise InvalidValue(field, text, f"{host!r}: {reason}")
    if not _PORT.fullmatch(port) or not 1 <= int(port) <= 65535:
        raise InvalidValue(field, text, f"port {port!r} is not a number from 1 to 65535")
    return Address(host, int(port))
