"""Where the processes of an MPI job listen, and whose connections they accept."""

from __future__ import annotations

import os
import shlex
from collections.abc import Sequence

from frameworks.mpi.cluster import Agent
from frameworks.mpi.settings import Settings
from frameworks.runtime import mpi_guard
from frameworks.runtime.addresses import own_address
from mesos_py.base.address import is_loopback
from mesos_py.security.defaults import Defaults


class JobNetwork:
    """The network settings of one launch.

    Attributes:
        address: The address at which the proxies reach the client.
    """

    def __init__(self, settings: Settings, agents: Sequence[Agent]) -> None:
        """Raise InvalidValue if the client has no route to the first agent."""
        self._settings, self._has_one_agent = settings, len(agents) == 1
        hosts = [agent.address for agent in agents]
        self.address = settings.address or _client_address(hosts)
        extra = os.environ.get(mpi_guard.PEERS_VARIABLE, "")
        user = settings.user or Defaults.from_environment().user
        self._peers = [self.address, *hosts, user, extra]

    def launcher_guard(self) -> list[str]:
        """Return the command under which the launcher runs."""
        return [*mpi_guard.HERE, self._rule(loopback=is_loopback(self.address))]

    def guarded_proxy(self, command: str) -> str:
        """Return the shell command that runs a proxy, under a guard if the proxy has ports.

        The guard needs the agent's Python, which a task with an image cannot run.
        """
        if not self._settings.backend.proxy_listens or self._settings.container is not None:
            return command
        # A proxy connects to the launcher itself, so only other proxies need its port.
        loopback = is_loopback(self.address) or self._has_one_agent
        words = [*mpi_guard.INSTALLED, self._rule(loopback=loopback), "sh", "-c", command]
        return f'"$MESOS_PY_AGENT_PYTHON" {shlex.join(words)}'

    def rank_variables(self) -> dict[str, str]:
        """Return defaults for the environment of the ranks."""
        if not self._has_one_agent:
            return {}
        # Otherwise the rank wrapper would name a device, and UCX would warn that it is unusable.
        return {**mpi_guard.ONE_HOST_VARIABLES, "UCX_NET_DEVICES": "all"}

    def _rule(self, *, loopback: bool) -> str:
        loopback = loopback and self._settings.backend.can_use_loopback
        return mpi_guard.rule(mpi_guard.LOOPBACK if loopback else mpi_guard.NETWORK, self._peers)


def _client_address(hosts: Sequence[str]) -> str:
    """Return the address on the route to the first host, or loopback if all hosts are this one."""
    address = own_address(hosts[0], "--advertise-ip")
    return "127.0.0.1" if all(each == address for each in hosts) else address
