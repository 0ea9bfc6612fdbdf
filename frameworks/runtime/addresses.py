"""Discovery of the address at which other hosts can reach this machine."""

from __future__ import annotations

import socket

from mesos_py.errors import InvalidValue


def address_of(hostname: str) -> str:
    """Resolve `hostname` to an IPv4 address, or return "" if that fails."""
    try:
        return socket.getaddrinfo(hostname, None, socket.AF_INET)[0][4][0]  # type: ignore[return-value]
    except OSError:
        return ""


def own_address(towards: str, option: str) -> str:
    """Return the local address that routes to the host `towards`, without sending packets.

    If there is no route, raises InvalidValue naming `option`, which sets the address explicitly.
    """
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
            probe.connect((towards, 9))
            return str(probe.getsockname()[0])
    except OSError as error:
        raise InvalidValue(
            option, "", f"must be set because {towards!r} is unreachable: {error}"
        ) from None
