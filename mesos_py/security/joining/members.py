"""The principals of daemons that joined a cluster, and the revocation of agents. No I/O.

The operator never sees the certificates of an agent that renews them automatically, and so cannot
list their serial numbers. Instead, all certificates of one agent carry the same membership number.
The number is derived from the agent's name, so the root CA can add the number to its revocation
list. When a host joins again under a revoked name, the host gets the next number in that name's
sequence.

Issued identities in a cluster from `setup` carry such a number too, because each master has its own
copy of the security directory, which may lack the certificates that another copy has issued.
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
# The principal of a join token that lets a host take over the name of a registered agent.
REPLACE: Final = "join/replace"
# A wildcard for register_agents ACL rules that matches every agent that joined with a token.
ALL_AGENTS: Final = f"{AGENT_PREFIX}%"
# The X.509 organizational unit that marks a master's intermediate CA.
ISSUER_UNIT: Final = "mesos-py daemon issuer"
_MAX_COMMON_NAME: Final = 64


def principal_for(prefix: str, host: str) -> str:
    """Return a host's principal, shortened with a hash if it is too long for a common name."""
    name = prefix + host
    if len(name) <= _MAX_COMMON_NAME:
        return name
    return f"{name[: _MAX_COMMON_NAME - 33]}~{hashlib.sha256(name.encode()).hexdigest()[:32]}"


def is_daemon(principal: str) -> bool:
    """Return whether the principal is a daemon, for which masters may issue certificates."""
    return principal == MASTER or principal.startswith(AGENT_PREFIX)


def current_membership(principal: str, revoked: Container[int]) -> int:
    """Return an agent's membership number, which all of its certificates carry.

    Revoking the number revokes all of these certificates. The agent's name determines a sequence of
    numbers, and the result is the first number that is not revoked.
    """
    digests = (hashlib.sha256(f"{n} {principal}".encode()).digest() for n in itertools.count())
    numbers = (int.from_bytes(each[:16]) for each in digests)
    return next(each for each in numbers if each not in revoked)
