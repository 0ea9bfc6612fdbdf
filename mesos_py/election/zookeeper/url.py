"""Parsing of `zk://[user:password@]host:port,.../path` URLs."""

from __future__ import annotations

import re
from dataclasses import dataclass, field
from typing import Final

from mesos_py.base.address import Address, parse_address
from mesos_py.errors import InvalidValue

SCHEME: Final = "zk://"
DEFAULT_PORT: Final = 2181
_HAS_PORT: Final = re.compile(r":[^\]]*$")
# A valid ZooKeeper path component.
_NAME: Final = re.compile(r"[^\x00-\x1f\x7f/\s]+")


@dataclass(frozen=True)
class ZooKeeperUrl:
    """A parsed ZooKeeper URL. `str()` and `repr()` hide the credentials."""

    hosts: tuple[Address, ...]
    # Begins with a slash and does not end with one.
    path: str
    # `user:password`, or None.
    credentials: str | None = field(default=None, repr=False)

    @property
    def servers(self) -> str:
        """The ZooKeeper connection string, `host:port,host:port`."""
        return ",".join(map(str, self.hosts))

    def __str__(self) -> str:
        hidden = "***@" if self.credentials is not None else ""
        return f"{SCHEME}{hidden}{self.servers}{self.path}"


def is_zookeeper(text: str) -> bool:
    return text.strip().lower().startswith(SCHEME)


def parse_url(text: str, field: str = "zk") -> ZooKeeperUrl:
    """Parse a `zk://` URL. Raises InvalidValue naming `field`, with credentials masked."""
    masked = hide_credentials(text)
    if not is_zookeeper(text):
        raise InvalidValue(field, masked, "must be zk://[user:password@]host:port,.../path")
    rest = text.strip()[len(SCHEME) :]
    # Split at the last "@", because a password may contain any delimiter.
    credentials, at, rest = rest.rpartition("@")
    user, colon, password = credentials.partition(":")
    if at and not (user and colon and password):
        raise InvalidValue(field, masked, "credentials must be user:password")
    servers, _, path = rest.partition("/")
    hosts: list[Address] = []
    for part in servers.split(","):
        host = _parse_host(part, field, masked)
        if host in hosts:
            raise InvalidValue(field, masked, f"names {host} twice")
        hosts.append(host)
    return ZooKeeperUrl(tuple(hosts), _parse_path(path, field, masked), credentials if at else None)


def hide_credentials(text: str) -> str:
    """Mask everything between the scheme and the last `@`."""
    return re.sub(r"//.*@", "//***@", text.strip(), flags=re.DOTALL)


def _parse_host(text: str, field: str, masked: str) -> Address:
    part = text.strip()
    if not part:
        raise InvalidValue(field, masked, "must name servers, as host:port,host:port")
    if not _HAS_PORT.search(part):
        part = f"{part}:{DEFAULT_PORT}"
    try:
        return parse_address(part, field)
    except InvalidValue as error:
        raise InvalidValue(field, masked, error.reason) from None


def _parse_path(text: str, field: str, masked: str) -> str:
    path = text.strip().rstrip("/")
    if not path:
        raise InvalidValue(field, masked, "must end with a path, such as /mesos")
    for name in path.split("/"):
        if not _NAME.fullmatch(name) or name in (".", ".."):
            raise InvalidValue(field, masked, f"{name!r} is not a valid path component")
    return f"/{path}"
