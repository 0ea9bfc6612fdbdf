"""The gRPC service with which a master inspects the agent's host for `mesos-py doctor`."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

from agent.api.access.logins import Context, Logins, MasterCaller
from agent.core.state.agent_state import AgentState
from agent.devices.census import Census
from mesos_py.base.network_mounts import first_network_mount
from mesos_py.errors import MesosPyError
from mesos_py.host.hosts_file import read_stale_line
from mesos_py.transport import rpc
from mesos_py.v1.inspection_pb2 import AccountQuery, Accounts, Host, InspectRequest
from mesos_py.v1.inspection_pb2_grpc import AgentInspectionServicer


class InspectionService(AgentInspectionServicer):
    """Reports facts about the host, and changes nothing. `advertised_ip` may be empty."""

    def __init__(
        self,
        state: AgentState,
        logins: Logins,
        census: Census,
        find_accounts: Callable[[AccountQuery], Awaitable[Accounts]],
        advertised_ip: str,
    ) -> None:
        self._state = state
        self._logins = logins
        self._census = census
        self._find_accounts = find_accounts
        self._advertised_ip = advertised_ip

    async def Inspect(self, request: InspectRequest, context: Context) -> Host:
        await self._require_master(context)
        name = self._state.info.hostname
        return Host(
            gpus=await self._census.take(self._state.devices),
            stale_line=await asyncio.to_thread(read_stale_line, name, self._advertised_ip),
            network_mount=await asyncio.to_thread(first_network_mount),
        )

    async def FindAccounts(self, request: AccountQuery, context: Context) -> Accounts:
        await self._require_master(context)
        return await self._find_accounts(request)

    async def _require_master(self, context: Context) -> None:
        try:
            # An agent has no token only if it lets every caller run commands.
            with self._logins.grpc(context) as caller:
                if self._logins.master_token and not isinstance(caller, MasterCaller):
                    raise caller.denied("inspect_hosts", None, "only masters inspect hosts")
        except MesosPyError as error:
            await rpc.abort(context, error)
