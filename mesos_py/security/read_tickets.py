"""Tickets with which the master lets one agent make a single kind of read at another.

A ticket is signed with the access token of the agent that serves the read, so it gives its holder
none of the master's other rights there.
"""

from __future__ import annotations

import hmac
from typing import Final

from mesos_py.v1.agent_pb2 import ReadLogRequest

# The gRPC metadata that carries a ticket. Its holder logs in as usual.
KEY: Final = "mesos-py-read-ticket"
# Long enough for the clocks of two hosts to differ by minutes.
_LIFETIME_S: Final = 600


def issue(access_token: str, request: ReadLogRequest, now_wall_s: float) -> str:
    """Return a ticket for exactly this request."""
    return _ticket(access_token, request, str(int(now_wall_s) + _LIFETIME_S))


def is_valid(ticket: str, access_token: str, request: ReadLogRequest, now_wall_s: float) -> bool:
    """Return whether `issue` has recently made this ticket for this request."""
    expiry = ticket.partition(".")[0]
    expected = _ticket(access_token, request, expiry)
    is_signed = bool(access_token) and hmac.compare_digest(ticket.encode(), expected.encode())
    return is_signed and now_wall_s < int(expiry)


def _ticket(access_token: str, request: ReadLogRequest, expiry: str) -> str:
    signed = f"{expiry}.".encode() + request.SerializeToString(deterministic=True)
    return f"{expiry}.{hmac.digest(access_token.encode(), signed, 'sha256').hex()}"
