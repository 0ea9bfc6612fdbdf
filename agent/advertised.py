"""Start-up check of the address that the agent advertises.

Tasks run over the connection that the agent opens, so a wrong address only shows later, when
logs, usage or sandboxes are read. The check connects only to addresses of this host: a probe
through NAT says nothing about what other hosts can reach.
"""

from __future__ import annotations

import asyncio
import ipaddress
import socket
from typing import Final, NamedTuple

import grpc.aio
import psutil

from mesos_py.base.address import Address
from mesos_py.election import Detector
from mesos_py.security.identity import Identity
from mesos_py.telemetry import logs
from mesos_py.transport import rpc
from mesos_py.v1 import agent_operator_pb2, agent_operator_pb2_grpc
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent")

PROBE_TIMEOUT_S: Final = 5.0


class Listening(NamedTuple):
    """Where the agent's sockets are bound."""

    ip: str
    port: int
    http_port: int


async def warn_if_unreachable(
    info: pb.AgentInfo,
    listening: Listening,
    detector: Detector,
    registered: asyncio.Event,
    identity: Identity,
) -> None:
    """Log a warning for each problem, once the agent has registered."""
    await registered.wait()
    master = await detector.leader()
    for problem in await problems(info, listening, master.host, identity):
        log.warning(
            "advertised address may be unreachable; logs, usage and sandbox access need it",
            problem=problem,
            listening=str(Address(listening.ip, listening.port)),
        )


async def problems(
    info: pb.AgentInfo, listening: Listening, master_host: str, identity: Identity | None = None
) -> list[str]:
    """Describe what is wrong with the advertised address, and which flag corrects it."""
    host = info.ip or info.hostname
    advertised = Address(host, info.port)
    resolved = await _resolve(host)
    if not resolved:
        return [f"{advertised} does not resolve; set --advertise-ip or --hostname"]
    local = [ip for ip in resolved if _is_local(ip)]
    if not local:
        return [f"{advertised} is not on this host; check --advertise-ip unless NAT forwards it"]
    found = []
    # Do not warn about 127.0.1.1. Debian maps a host's own name to that loopback address, but other
    # hosts may still resolve the name correctly.
    is_alias = not info.ip and resolved == ["127.0.1.1"] and listening.ip in ("0.0.0.0", "::")
    if not is_alias and all(ipaddress.ip_address(ip).is_loopback for ip in resolved):
        masters = await _resolve(master_host)
        if masters and not any(map(_is_local, masters)):
            found.append(f"{advertised} is loopback, but the master is at {master_host}; set --ip")
    bound = listening.ip in local or ipaddress.ip_address(listening.ip).is_unspecified
    # With TLS, the name must match the certificate.
    target = host if identity is not None and identity.uses_tls else local[0]
    is_elsewhere = not bound or info.port != listening.port
    if is_elsewhere and not await _is_this_agent(target, info, identity):
        flag = "--advertise-port" if bound else "--advertise-ip"
        found.append(f"this agent does not answer at {advertised}; check {flag}")
    if info.http_port != listening.http_port and not await _accepts(local[0], info.http_port):
        address = Address(host, info.http_port)
        found.append(f"nothing listens at {address}; check --advertise-http-port")
    return found


async def _resolve(host: str) -> list[str]:
    try:
        return [str(ipaddress.ip_address(host))]
    except ValueError:
        pass
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, type=socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return []
    return sorted({str(entry[4][0]) for entry in found}, key=lambda ip: (":" in ip, ip))


def _is_local(ip: str) -> bool:
    if ipaddress.ip_address(ip).is_loopback:
        return True
    interfaces = psutil.net_if_addrs().values()
    return any(entry.address == ip for entries in interfaces for entry in entries)


async def _is_this_agent(host: str, info: pb.AgentInfo, identity: Identity | None) -> bool:
    call = agent_operator_pb2.Call(type=agent_operator_pb2.Call.GET_AGENT)
    async with rpc.open_channel(Address(host, info.port), identity) as channel:
        stub = agent_operator_pb2_grpc.AgentOperatorServiceStub(channel)
        try:
            other = (await stub.Execute(call, timeout=PROBE_TIMEOUT_S)).get_agent.agent_info
        except grpc.aio.AioRpcError as error:
            # An agent need not have a login for its own API.
            return error.code() is grpc.StatusCode.UNAUTHENTICATED
    return (other.hostname, other.http_port) == (info.hostname, info.http_port)


async def _accepts(ip: str, port: int) -> bool:
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            _, writer = await asyncio.open_connection(ip, port)
            writer.close()
            await writer.wait_closed()
    except OSError:
        return False
    return True
