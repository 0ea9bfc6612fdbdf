"""Executor transports: gRPC and the Mesos v1 HTTP API.

The agent endpoint selects the transport. The HTTP client is imported only when needed.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from typing import Any, Final

import grpc.aio

from mesos_py.executor.environment import HTTP, HTTPS, ExecutorEnvironment
from mesos_py.transport import rpc
from mesos_py.transport.exchange import Conversation
from mesos_py.transport.grpc_stream import RpcConversation
from mesos_py.v1 import executor_pb2 as pb
from mesos_py.v1.executor_pb2_grpc import ExecutorServiceStub
from mesos_py.version import VERSION

type Take = Callable[[], pb.Calls | None]
type Receive = Callable[[pb.Events], Awaitable[None]]

PATH: Final = "/api/v1/executor"


class Line(ABC):
    """A connection to the agent that carries one subscription."""

    @abstractmethod
    def converse(
        self, opening: pb.Calls, take: Take, receive: Receive, answer_s: float
    ) -> Conversation[pb.Calls, pb.Events]: ...

    @abstractmethod
    async def close(self) -> None: ...


class RpcLine(Line):
    """A gRPC connection to the local mesos-py agent.

    Keepalive is disabled so that a paused or overloaded agent does not lose its executors. The
    socket closes anyway when the agent exits.
    """

    def __init__(self, endpoint: str, token: str = "") -> None:
        self._metadata = (("authorization", f"Bearer {token}"),) if token else ()
        options = [
            (name, value)
            for name, value in rpc.channel_options()
            if not name.startswith("grpc.keepalive_time")
        ]
        self._endpoint = endpoint
        self._channel: grpc.aio.Channel = grpc.aio.insecure_channel(endpoint, options=options)

    def converse(
        self, opening: pb.Calls, take: Take, receive: Receive, answer_s: float
    ) -> Conversation[pb.Calls, pb.Events]:
        return RpcConversation(
            ExecutorServiceStub(self._channel).Subscribe,
            f"the agent at {self._endpoint}",
            opening=opening,
            take=take,
            receive=receive,
            answer_s=answer_s,
            metadata=self._metadata,
        )

    async def close(self) -> None:
        await self._channel.close()


class HttpLine(Line):
    """A connection to an agent's HTTP executor API."""

    def __init__(self, url: str, token: str, ca_file: str = "") -> None:
        """Create the HTTP client. `token` is the bearer token, or empty if there is none."""
        from mesos_py.http import exchange
        from mesos_py.security.identity import Identity

        context = None
        if url.startswith(HTTPS):
            context = Identity(ca_file=ca_file or None, use_tls=True).ssl_context()
        self._url = url
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self._connections = exchange.Connections(f"mesos-py/{VERSION}", context)

    def converse(
        self, opening: pb.Calls, take: Take, receive: Receive, answer_s: float
    ) -> Conversation[pb.Calls, pb.Events]:
        from mesos_py.http.exchange import Api, HttpConversation

        api: Api[Any, Any] = Api(
            url=f"{self._url}{PATH}",
            event=pb.Event,
            events=lambda events: pb.Events(events=events),
            refused=_refused,
            ends=lambda call: False,
            headers=self._headers,
            # No timeout: a paused agent responds later, and a dead one closes the socket.
            patient=True,
        )
        return HttpConversation(
            self._connections.http,
            api,
            f"the agent at {self._url}",
            opening=opening,
            take=take,
            receive=receive,
            answer_s=answer_s,
        )

    async def close(self) -> None:
        await self._connections.close()


def _refused(_call: pb.Call, reason: str) -> pb.Event:
    """Convert a rejected HTTP call to the ERROR event that gRPC would deliver."""
    return pb.Event(type=pb.Event.ERROR, error=pb.Event.Error(message=reason))


def dial(environment: ExecutorEnvironment) -> Line:
    """Create the transport to this executor's agent. Call this on the loop that will use it."""
    endpoint = environment.agent_endpoint
    if endpoint.startswith((HTTP, HTTPS)):
        return HttpLine(endpoint, environment.token, environment.ca_file)
    return RpcLine(endpoint, environment.token)


__all__ = ["HttpLine", "Line", "RpcLine", "dial"]
