"""Select the identity for a ZooKeeper connection, and warn about an unprotected one."""

from __future__ import annotations

import ipaddress
from dataclasses import replace

from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import HostNotReady
from mesos_py.security.identity import Identity


def with_identity(url: ZooKeeperUrl, default: Identity | None = None) -> ZooKeeperUrl:
    """Attach the TLS identity to a `zk+tls://` URL that has none. Raises InvalidValue.

    The URL's `?identity=` takes precedence over `default`, and that over the environment.
    """
    if not url.tls or url.identity is not None:
        return url
    if url.identity_dir is None:
        return replace(
            url,
            identity=(default or Identity.from_environment(master=str(url.hosts[0]))).with_tls(),
        )
    identity = Identity.from_directory(url.identity_dir)
    if not identity.uses_tls:
        raise HostNotReady("identity", url.identity_dir, "contains neither ca.pem nor cert.pem")
    return replace(url, identity=identity)


def exposure_warnings(url: ZooKeeperUrl) -> list[str]:
    """Describe how `url` weakens a master that uses TLS."""
    found = []
    if not url.tls and not all(_is_loopback(each.host) for each in url.hosts):
        found.append(
            f"the connection to ZooKeeper at {url.servers} is not encrypted; use zk+tls://"
        )
    if url.credentials is None:
        found.append(
            "--zk has no user:password, so any ZooKeeper client can pose as the leader or edit "
            "the registry"
        )
    return found


def _is_loopback(host: str) -> bool:
    try:
        return ipaddress.ip_address(host).is_loopback
    except ValueError:
        return host.lower() == "localhost"
