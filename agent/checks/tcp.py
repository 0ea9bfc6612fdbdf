"""TCP probes, which check that a port accepts connections."""

from __future__ import annotations

import asyncio
import os
import socket
from collections.abc import Sequence

from agent.checks.dial import open_socket
from agent.core.state.check_state import Outcome
from mesos_py.model.check_specs import TcpProbe


async def run_probe(probe: TcpProbe, namespaces: Sequence[str], uid: int = 0) -> Outcome:
    """Connect to the port and close the connection without sending data."""
    host = probe.address or ("::1" if probe.ipv6 else "127.0.0.1")
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        with open_socket(family, namespaces, uid) as sock:
            await asyncio.get_running_loop().sock_connect(sock, (host, probe.port))
    except OSError as error:
        refused = isinstance(error, ConnectionRefusedError)
        return Outcome(False, 0, f"port {probe.port}: {error_text(error)}", refused)
    return Outcome(True, 1, f"port {probe.port} accepted a connection")


def error_text(error: OSError) -> str:
    """Return the standard message for an OSError, without the errno prefix."""
    return os.strerror(error.errno) if error.errno else str(error) or type(error).__name__
