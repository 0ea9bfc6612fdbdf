"""Ask the members of a ZooKeeper ensemble for their state, version and certificate.

The probe sends the `srvr` command to the client port. The command needs neither a session nor a
quorum.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
import ssl
from dataclasses import dataclass, replace
from enum import StrEnum, auto
from typing import Final

from mesos_py.base.address import Address
from mesos_py.election.zookeeper.security import with_identity
from mesos_py.election.zookeeper.url import ZooKeeperUrl
from mesos_py.errors import InvalidValue
from mesos_py.security.expiry import is_expiry_error, server_expiry
from mesos_py.security.tls import tls_errors
from mesos_py.security.tls.contexts import Tls

# Older ensembles can lose committed writes: ZOOKEEPER-4785 and ZOOKEEPER-4925.
MIN_SAFE_VERSION: Final = (3, 9, 4)
MIN_SAFE_VERSION_TEXT: Final = ".".join(map(str, MIN_SAFE_VERSION))

_MAX_REPLY_BYTES: Final = 8192
_VERSION: Final = re.compile(r"^Zookeeper version: (\d{1,9}\.\d{1,9}\.\d{1,9})", re.MULTILINE)
_MODE: Final = re.compile(r"^Mode: (leader|follower|observer|standalone|read-only)$", re.MULTILINE)


class State(StrEnum):
    """A ZooKeeper server's mode, or the reason why the server cannot be used."""

    LEADER = auto()
    FOLLOWER = auto()
    OBSERVER = auto()
    STANDALONE = auto()
    NO_QUORUM = auto()
    # The server accepted the connection and then closed it. A TLS port may do this while the
    # ensemble has no quorum.
    CLOSED = auto()
    UNREACHABLE = auto()
    CERTIFICATE_EXPIRED = auto()
    TLS_FAILED = auto()
    # The server was not probed yet, or its reply was not understood.
    UNKNOWN = auto()


@dataclass(frozen=True)
class Member:
    """The result of probing the server at `address`. `detail` explains a failure."""

    address: str
    state: State = State.UNKNOWN
    version: str = ""
    # The earliest expiry time in the server's certificate chain, if a TLS handshake succeeded.
    expires_s: float | None = None
    detail: str = ""

    @property
    def serves(self) -> bool:
        return self.state in (State.LEADER, State.FOLLOWER, State.OBSERVER, State.STANDALONE)

    @property
    def can_lose_writes(self) -> bool:
        """Whether the server's version has known replication bugs. False in standalone mode."""
        if not self.version or self.state is State.STANDALONE:
            return False
        return tuple(map(int, self.version.split("."))) < MIN_SAFE_VERSION


def parse_reply(address: str, reply: str) -> Member:
    """Parse a ZooKeeper server's reply to the `srvr` command."""
    version = found[1] if (found := _VERSION.search(reply)) else ""
    if mode := _MODE.search(reply):
        state = State.NO_QUORUM if mode[1] == "read-only" else State(mode[1])
        return Member(address, state, version)
    if "not currently serving requests" in reply:
        return Member(address, State.NO_QUORUM)
    # A TLS port answers plain text with an alert record, whose type is 0x15.
    if not reply or reply.startswith("\x15"):
        return Member(address, State.CLOSED)
    return Member(address, detail=f"unexpected reply {reply[:80]!r}")


async def probe_members(url: ZooKeeperUrl, timeout_s: float) -> list[Member]:
    """Probe the servers of `url` concurrently. Raises InvalidValue for an unusable identity."""
    identity = with_identity(url).identity
    tls = None if identity is None else identity.tls()
    return await asyncio.gather(*(_probe(each, tls, timeout_s) for each in url.hosts))


async def _probe(address: Address, tls: Tls | None, timeout_s: float) -> Member:
    try:
        async with asyncio.timeout(timeout_s):
            return await _ask(address, tls)
    except TimeoutError:
        state, detail = State.UNREACHABLE, f"no answer within {timeout_s:g} s"
    except ConnectionResetError, BrokenPipeError, ssl.SSLEOFError, ssl.SSLZeroReturnError:
        state, detail = State.CLOSED, ""
    except (ssl.SSLError, InvalidValue) as error:
        state = State.CERTIFICATE_EXPIRED if is_expiry_error(error) else State.TLS_FAILED
        detail = tls_errors.explain(str(error)) or str(error)
    except (OSError, ValueError) as error:
        state, detail = State.UNREACHABLE, str(error)
    return Member(str(address), state, detail=detail)


async def _ask(address: Address, tls: Tls | None) -> Member:
    context = None if tls is None else tls.client_context
    reader, writer = await asyncio.open_connection(address.host, address.port, ssl=context)
    try:
        if writer.is_closing():
            raise reader.exception() or ConnectionResetError()
        expires_s = None
        if tls is not None:
            expires_s = server_expiry(tls, writer.get_extra_info("ssl_object")).expires_s
        writer.write(b"srvr")
        reply = await reader.read(_MAX_REPLY_BYTES)
        # The server may reset the connection after its reply.
        with contextlib.suppress(OSError):
            while part := await reader.read(_MAX_REPLY_BYTES - len(reply)):
                reply += part
    finally:
        # Abort, because a graceful TLS shutdown would block if the server hangs.
        writer.transport.abort()
    return replace(parse_reply(str(address), reply.decode(errors="replace")), expires_s=expires_s)
