"""Look up agents by their last known network address."""

from __future__ import annotations

from mesos_py.v1 import types_pb2 as pb

type AgentAddress = tuple[str, int, str]  # ip, port, host name


class AddressIndex:
    """An index of agents by address, which avoids a scan for each new agent."""

    def __init__(self) -> None:
        self._address_of: dict[str, AgentAddress] = {}
        self._at: dict[AgentAddress, dict[str, None]] = {}

    def put(self, agent_id: str, info: pb.AgentInfo) -> None:
        """Record the agent's address, replacing any previous one."""
        address = _address(info)
        if self._address_of.get(agent_id) == address:
            return
        self.forget(agent_id)
        self._address_of[agent_id] = address
        self._at.setdefault(address, {})[agent_id] = None

    def forget(self, agent_id: str) -> None:
        address = self._address_of.pop(agent_id, None)
        if address is not None:
            agent_ids = self._at[address]
            del agent_ids[agent_id]
            if not agent_ids:
                del self._at[address]

    def at(self, info: pb.AgentInfo) -> list[str]:
        """Return the agents at this address; none if it has no port and so is not unique."""
        return list(self._at.get(_address(info), ())) if info.port else []


def _address(info: pb.AgentInfo) -> AgentAddress:
    return info.ip, info.port, info.hostname
