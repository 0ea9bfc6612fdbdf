"""Scheduler transports: gRPC and the Mesos v1 HTTP API.

The master URL selects the transport. The HTTP client is imported only when needed.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from typing import Any, Final

from mesos_py.base.address import Address, MasterAddress
from mesos_py.election import Detector, parse_master
from mesos_py.election.standalone import StandaloneDetector
from mesos_py.election.zookeeper.url import hide_credentials, is_zookeeper
from mesos_py.errors import InvalidValue, Refused
from mesos_py.scheduler.session import BATCH_CALLS
from mesos_py.security.identity import Identity
from mesos_py.transport import rpc
from mesos_py.transport.exchange import Conversation
from mesos_py.transport.grpc_stream import RpcConversation
from mesos_py.transport.master_channels import MasterChannels
from mesos_py.v1 import scheduler_pb2 as pb
from mesos_py.v1.scheduler_pb2_grpc import SchedulerServiceStub
from mesos_py.version import VERSION

type Take = Callable[[], pb.Calls | None]
type Receive = Callable[[pb.Events], Awaitable[None]]

HTTP: Final = "http://"
# HTTP transport with leader detection through ZooKeeper.
HTTP_ZOOKEEPER: Final = "http+zk://"
PATH: Final = "/api/v1/scheduler"


class Line(ABC):
    """A connection to one master that carries one subscription."""

    # Maximum calls per batch. The session treats a batch as sent once the transport takes it.
    batch_calls: int = BATCH_CALLS
    # Set before `close` if the stream ended because the master does not lead.
    not_leader = False

    @abstractmethod
    def converse(
        self, opening: pb.Calls, take: Take, receive: Receive, answer_s: float
    ) -> Conversation[pb.Calls, pb.Events]: ...

    @property
    @abstractmethod
    def is_up(self) -> bool:
        """Whether a connection to the master was established."""

    @abstractmethod
    async def close(self) -> None: ...


type Dial = Callable[[Address], Line]


class RpcLine(Line):
    """A gRPC connection to a master."""

    def __init__(
        self,
        address: Address,
        identity: Identity | None = None,
        channels: MasterChannels | None = None,
    ) -> None:
        identity = identity or Identity()
        self._address = address
        self._metadata = identity.metadata()
        self._channels = channels or MasterChannels(StandaloneDetector([address]), identity)
        self._channel = self._channels.acquire(address)

    def converse(
        self, opening: pb.Calls, take: Take, receive: Receive, answer_s: float
    ) -> Conversation[pb.Calls, pb.Events]:
        return RpcConversation(
            SchedulerServiceStub(self._channel).Subscribe,
            str(self._address),
            opening=opening,
            take=take,
            receive=receive,
            answer_s=answer_s,
            metadata=self._metadata,
        )

    @property
    def is_up(self) -> bool:
        return rpc.is_up(self._channel)

    async def close(self) -> None:
        await self._channels.release(not_leader=self.not_leader)


class RpcDial:
    """A `Dial` for gRPC that also connects in advance to the masters that may lead next."""

    def __init__(self, detector: Detector, identity: Identity) -> None:
        self._identity = identity
        self._channels = MasterChannels(detector, identity)

    def __call__(self, address: Address) -> Line:
        return RpcLine(address, self._identity, self._channels)

    async def close(self) -> None:
        await self._channels.close()


class HttpLine(Line):
    """A connection to a master's HTTP scheduler API."""

    # Each HTTP request carries one call.
    batch_calls = 1

    def __init__(
        self, address: Address, headers: Mapping[str, str], identity: Identity | None = None
    ) -> None:
        from mesos_py.http import exchange

        # An address from ZooKeeper includes both the gRPC and the HTTP port.
        http = address.http if isinstance(address, MasterAddress) else None
        self._address = http or address
        identity = identity or Identity()
        self._scheme, self._context = identity.scheme, identity.ssl_context
        self._headers = {**identity.headers(), **headers}
        self._connections = exchange.Connections(f"mesos-py/{VERSION}", identity.ssl_context())

    def converse(
        self, opening: pb.Calls, take: Take, receive: Receive, answer_s: float
    ) -> Conversation[pb.Calls, pb.Events]:
        from mesos_py.http.exchange import Api, HttpConversation

        api: Api[Any, Any] = Api(
            url=f"{self._scheme}://{self._address}{PATH}",
            event=pb.Event,
            events=lambda events: pb.Events(events=events),
            refused=_refused,
            ends=lambda call: call.type == pb.Call.TEARDOWN,
            headers=self._headers,
            context=self._context,
        )
        return HttpConversation(
            self._connections.http,
            api,
            str(self._address),
            opening=opening,
            take=take,
            receive=receive,
            answer_s=answer_s,
        )

    @property
    def is_up(self) -> bool:
        return self._connections.any

    async def close(self) -> None:
        await self._connections.close()


def _refused(call: pb.Call, reason: str) -> pb.Event:
    """Convert a rejected HTTP call to the REFUSED event that gRPC would deliver."""
    event = pb.Event.Refused(call=call.type, code=Refused.code, message=reason)
    return pb.Event(type=pb.Event.REFUSED, refused=event)


def parse(master: str | Detector, identity: Identity | None = None) -> tuple[Detector, Dial]:
    """Return the leader detector and transport factory for a master location.

    `host:port[,...]`, `zk[+tls]://...` and `Detector` objects use gRPC.
    `http[s]://[principal:secret@]host:port[,...]` and `http[s]+zk[+tls]://...` use HTTP. Every
    transport uses TLS if `identity` does, which defaults to the environment's. Raises InvalidValue,
    with credentials masked.
    """
    identity = identity or Identity.from_environment(
        master=master if isinstance(master, str) else None
    )
    if not isinstance(master, str):
        return master, RpcDial(master, identity)
    text = master.strip()
    scheme, _, rest = text.partition("://")
    protocol, _, detection = scheme.lower().partition("+")
    if protocol not in ("http", "https") or detection not in ("", "zk", "zk+tls"):
        if "@" in text and not is_zookeeper(text):
            # The part before "@" may be a secret.
            reason = "must be host:port, http[s]://..., zk://... or http[s]+zk://..."
            raise InvalidValue("master", "...@" + text.rpartition("@")[2], reason)
        detector = parse_master(master, identity=identity)
        return detector, RpcDial(detector, identity)
    if protocol == "https":
        identity = identity.with_tls()
    if detection:
        detector = parse_master(f"{detection}://{rest}", identity=identity)
        return detector, partial(HttpLine, headers={}, identity=identity)
    credentials, at, addresses = rest.rpartition("@")
    headers: dict[str, str] = {}
    if at:
        from mesos_py.security.authenticator import basic_header

        if credentials.count(":") != 1 or credentials.startswith(":"):
            reason = "credentials must be principal:secret"
            raise InvalidValue("master", hide_credentials(text), reason)
        headers["Authorization"] = basic_header(*credentials.split(":"))
    dial = partial(HttpLine, headers=headers, identity=identity)
    return parse_master(addresses.removesuffix("/")), dial


__all__ = ["Dial", "HttpLine", "Line", "RpcDial", "RpcLine", "parse"]
