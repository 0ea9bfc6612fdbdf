"""Construction of detectors and contenders from `--master` and `--zk` values."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from mesos_py.base.address import Address, parse_address
from mesos_py.errors import InvalidValue
from mesos_py.security.known_masters import KnownMasters

if TYPE_CHECKING:
    from mesos_py.election.base import Contender, Detector
    from mesos_py.election.zookeeper.url import ZooKeeperUrl
    from mesos_py.security.identity import Identity

# The Mesos default.
SESSION_TIMEOUT_S: Final = 10.0


def parse_where(
    text: str, field: str = "master", *, identity: Identity | None = None
) -> ZooKeeperUrl | list[Address]:
    """Parse a master location: `zk[+tls]://h1:p1,h2:p2/path`, `h:p` or `h1:p1,h2:p2`.

    `identity` has the certificates for `zk+tls://`, and defaults to the environment's. Raises
    InvalidValue naming `field`, with credentials masked.
    """
    if "://" in text:
        from mesos_py.election.zookeeper.url import is_zookeeper

        if is_zookeeper(text):
            return _parse_zookeeper(text, field, identity)
    if not text.strip():
        reason = "must not be empty; expected host:port, h1:p1,h2:p2 or zk://h1:p1,h2:p2/path"
        raise InvalidValue(field, text, reason)
    addresses: list[Address] = []
    for part in text.strip().split(","):
        address = parse_address(part, field)
        if address in addresses:
            raise InvalidValue(field, text, f"names {address} twice")
        addresses.append(address)
    return known.addresses() if (known := KnownMasters.of(text)) else addresses


def parse_master(
    text: str,
    field: str = "master",
    session_timeout_s: float = SESSION_TIMEOUT_S,
    *,
    identity: Identity | None = None,
) -> Detector:
    """Create a detector for a master location in the format of `parse_where`.

    `session_timeout_s` is the requested ZooKeeper session timeout. Raises InvalidValue.
    """
    from mesos_py.election.standalone import LearningDetector, StandaloneDetector

    where = parse_where(text, field, identity=identity)
    if not isinstance(where, list):
        # Import kazoo only when it is needed.
        from mesos_py.election.zookeeper.detector import ZooKeeperDetector

        return ZooKeeperDetector(where, session_timeout_s)
    if identity is not None and (known := KnownMasters.of(text)):
        return LearningDetector(known, identity)
    return StandaloneDetector(where)


def parse_contender(
    text: str | None,
    field: str = "zk",
    session_timeout_s: float = SESSION_TIMEOUT_S,
    *,
    identity: Identity | None = None,
) -> Contender:
    """Create a ZooKeeper contender for a ZooKeeper URL, or a standalone one for None.

    Raises InvalidValue.
    """
    from mesos_py.election.standalone import StandaloneContender

    if text is None:
        return StandaloneContender()
    url = _parse_zookeeper(text, field, identity)
    from mesos_py.election.zookeeper.contender import ZooKeeperContender

    return ZooKeeperContender(url, session_timeout_s)


def _parse_zookeeper(text: str, field: str, identity: Identity | None) -> ZooKeeperUrl:
    from mesos_py.election.zookeeper.security import with_identity
    from mesos_py.election.zookeeper.url import parse_url

    return with_identity(parse_url(text, field), identity)
