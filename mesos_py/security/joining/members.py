"""The principals of daemons that joined a cluster, and the revocation of agents. No I/O.

The operator never sees the certificates of an agent that renews itself, and so cannot list their
serial numbers. Instead, all certificates of one agent carry the same membership number. The number
follows from the agent's name, so the root CA can add the number to its revocation list. When a host
joins again under a revoked name, the host gets the next number in that name's sequence.
"""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import Container
from typing import Final

MASTER: Final = "master"
# The names of users cannot contain a slash, so they never collide with the following names.
AGENT_PREFIX: Final = "agents/"
ISSUER_PREFIX: Final = "masters/"
JOIN: Final = "join/agents"
# A join token that may also take the name of a registered agent.
REPLACE: Final = "join/replace"
# Stands for all joined agents in a register_agents rule.
ALL_AGENTS: Final = f"{AGENT_PREFIX}%"
# The organizational unit that marks a master's issuer.
ISSUER_UNIT: Final = "mesos-py daemon issuer"
_MAX_COMMON_NAME: Final = 64


def principal_for(prefix: str, host: str) -> str:
    """Return the principal of a host, shortened with a hash if X.509 has no room for the name."""
    name = prefix + host
    if len(name) <= _MAX_COMMON_NAME:
        return name
    return f"{name[: _MAX_COMMON_NAME - 33]}~{hashlib.sha256(name.encode()).hexdigest()[:32]}"


def is_daemon(principal: str) -> bool:
    """Return whether a master's issuer may sign for this principal."""
    return principal == MASTER or principal.startswith(AGENT_PREFIX)


def current_membership(principal: str, revoked: Container[int]) -> int:
    """Return the first membership number of an agent that is not revoked."""
    digests = (hashlib.sha256(f"{n} {principal}".encode()).digest() for n in itertools.count())
    numbers = (int.from_bytes(each[:16]) for each in digests)
    return next(each for each in numbers if each not in revoked)
