"""The gRPC service with which a master tests the connections between the cluster's hosts."""

from __future__ import annotations

import asyncio
import contextlib
import socket
import subprocess
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import psutil

from agent.api.access.logins import Context, Logins, MasterCaller
from agent.core.state.agent_state import AgentState
from mesos_py.base.address import Address
from mesos_py.errors import MesosPyError, Unavailable
from mesos_py.host import connections, firewall
from mesos_py.resources import Resources, ranges
from mesos_py.transport import rpc
from mesos_py.v1.connectivity_pb2 import Attempt, Attempts, Host, ListenRequest
from mesos_py.v1.connectivity_pb2_grpc import AgentConnectivityServicer

# The port closes after this time even if the master has vanished without cancelling its call.
_MAX_LISTEN_S: Final = 120.0
# The kernel completes the handshakes, so the agent never accepts a connection.
_BACKLOG: Final = 1024


class ConnectivityService(AgentConnectivityServicer):
    """Listens and connects for the master. `masters` returns the ports that the agent needs."""

    def __init__(
        self, state: AgentState, logins: Logins, masters: Callable[[], Sequence[Address]]
    ) -> None:
        self._state = state
        self._logins = logins
        self._masters = masters

    async def Listen(self, request: ListenRequest, context: Context) -> AsyncIterator[Host]:
        try:
            self._require_master(context)
            with _listener() as listener:
                host = await asyncio.to_thread(_inspect_host)
                host.ephemeral_port = listener.getsockname()[1]
                self._add_resources(host)
                yield host
                await asyncio.sleep(_MAX_LISTEN_S)
        except OSError as error:
            await rpc.abort(context, Unavailable(f"cannot inspect its network: {error}"))
        except MesosPyError as error:
            await rpc.abort(context, error)

    async def TryConnections(self, request: Attempts, context: Context) -> Attempts:
        try:
            self._require_master(context)
            for host, port in self._masters():
                request.attempts.add(purpose=Attempt.MASTER_PORT, host=host, port=port)
            await connections.make(request.attempts)
            return request
        except MesosPyError as error:
            await rpc.abort(context, error)

    def _require_master(self, context: Context) -> None:
        # An agent has no token only if it lets every caller run commands.
        with self._logins.grpc(context) as caller:
            if self._logins.master_token and not isinstance(caller, MasterCaller):
                raise caller.denied("check_connectivity", None, "only masters test connections")

    def _add_resources(self, host: Host) -> None:
        total = self._state.total.plain
        free = offered = total.ranges.get("ports", ())
        for executor in self._state.containers.values():
            held = [
                Resources.from_proto("resources", t.info.resources) for t in executor.tasks.values()
            ]
            for each in (executor.resources, *held):
                free = ranges.difference(free, each.plain.ranges.get("ports", ()))
        # A task's own port would not do, because its server might take the test for a client.
        host.task_port = free[-1][1] if free else 0
        for begin, end in offered:
            host.task_ports.add(begin=begin, end=end)
        if not total.scalar("gpus"):
            host.ClearField("nccl_address")


def nccl_address(addresses: Mapping[str, str]) -> str:
    """Return the address on which NCCL bootstraps, given each running interface's, in order."""
    names = [name for name in addresses if not name.startswith(("docker", "lo", "virbr"))]
    names = [name for name in names if name.startswith("ib")] or names
    return addresses[names[0]] if names else ""


def _listener() -> socket.socket:
    if socket.has_dualstack_ipv6():
        return socket.create_server(
            ("", 0), family=socket.AF_INET6, dualstack_ipv6=True, backlog=_BACKLOG
        )
    return socket.create_server(("", 0), backlog=_BACKLOG)


def _inspect_host() -> Host:
    """Describe the host's network. Blocks, and raises OSError."""
    done = subprocess.run(
        ("/bin/sh", "-c", firewall.SCRIPT), input="", capture_output=True, text=True, check=False
    )
    first, last = map(int, Path("/proc/sys/net/ipv4/ip_local_port_range").read_text().split())
    running = {name for name, stats in psutil.net_if_stats().items() if stats.isup}
    addresses = {
        name: entry.address
        for name, entries in psutil.net_if_addrs().items()
        for entry in reversed(entries)
        if name in running and entry.family == socket.AF_INET
    }
    host = Host(
        network_id=connections.network_id(),
        firewall=firewall.parse(done.stdout),
        gloo_address=_gloo_address(),
        nccl_address=nccl_address(addresses),
    )
    host.ephemeral_ports.begin, host.ephemeral_ports.end = first, last
    return host


def _gloo_address() -> str:
    """Return the first address of the host's own name that can be bound, as PyTorch does."""
    with contextlib.suppress(OSError, UnicodeError):
        for family, *_, address in socket.getaddrinfo(
            socket.gethostname(), None, type=socket.SOCK_STREAM
        ):
            with contextlib.suppress(OSError), socket.socket(family) as bound:
                bound.bind(address)
                return str(address[0])
    return "127.0.0.1"
