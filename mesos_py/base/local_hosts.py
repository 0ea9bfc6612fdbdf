"""Host names of the agents that `mesos-py local` starts.

Frameworks need a distinct host name per agent, and some resolve it. Without editing
/etc/hosts only loopback addresses satisfy both, so agent N advertises 127.50.0.N. Its
alias `agent-N` is derived from that address and needs no field in offers or stored records.
"""

from __future__ import annotations

from typing import Final

LOOPBACK: Final = "127.0.0.1"
MAX_AGENTS: Final = 1000


def local_hostname(number: int) -> str:
    """Return the loopback address that agent `number` advertises as its host name."""
    return f"127.50.{number // 256}.{number % 256}"


_ALIASES: Final = {local_hostname(n): f"agent-{n}" for n in range(1, MAX_AGENTS + 1)}


def is_local_agent(hostname: str) -> bool:
    """Return whether `hostname` belongs to an agent of `mesos-py local`."""
    return hostname in _ALIASES


def agent_name(hostname: str) -> str:
    """Return `agent-N` for a local agent, and any other host name unchanged."""
    return _ALIASES.get(hostname, hostname)


def agent_names(hostname: str) -> tuple[str, ...]:
    """Return every name that selects the agent with this host name."""
    alias = _ALIASES.get(hostname)
    return (hostname,) if alias is None else (hostname, alias)


def listen_addresses(ip: str) -> tuple[str, ...]:
    """Return the addresses to bind for `ip`: a local agent also answers at localhost."""
    return (LOOPBACK, ip) if is_local_agent(ip) else (ip,)
