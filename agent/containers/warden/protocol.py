"""The protocol between agent and warden: length-prefixed JSON arrays of messages.

Agent to warden:

    ["start", request]                       start a container (see spawn.StartRequest)
    ["signal", id, number]                   signal all processes of a container or probe
    ["stop", id, [number, pid, ticks, init], [mode, grace]]
                                             stop a container of any runtime (see ordered_stops)
    ["probe", request, [container, seconds]] run a probe with a timeout
    ["within", request, [container, stdio]]  start a nested container; stdio is 3 paths or null
    ["end_input", id]                        let a nested container's stdin end (see holds_input)
    ["forget", id]                           drop a result that the agent has checkpointed
    ["on_agent_loss", policy, seconds]       replace the command-line policy (see OnAgentLoss)
    ["end"]                                  kill everything and exit when the socket closes

Warden to agent:

    ["started", id, pid]
    ["failed", id, reason]                   the container could not be started
    ["used", id, [bytes, user, system]]      precedes "ended"
    ["ended", id, status]                    all its processes exited; the wait status
    ["probing", id, pid]                     a probe or nested container started
    ["probed", id, [status, output, reason]] it exited, or failed to start (status null)
    ["unprobed", id, reason]                 it was not attempted
    ["signalled", id, text]                  which programs have got the stop signal so far

When an agent reconnects, the warden first sends:

    ["have", id, pid]                        for each running container
    ["failed", ...] or ["ended", ...]        for each result that was not forgotten
    ["ready", version]                       end of the initial state

The warden imports this module, so it may only depend on the standard library.
"""

from __future__ import annotations

import json
import struct
from collections.abc import Iterable
from typing import Any, Final

_LENGTH: Final = struct.Struct(">I")
# Far larger than any batch, so a longer frame means that the stream is corrupt.
MAX_FRAME: Final = 256 * 1024 * 1024
# A warden outlives upgrades of the agent, so it reports its protocol version.
VERSION: Final = 7
# The protocol version of release `OLDEST_PEER`. The agent does not take over a warden below it.
OLDEST_VERSION: Final = 7
# The error for launches that were still queued when the agent disconnected.
AGENT_EXITED: Final = "the agent exited before the container was started"
# Files in the work directory: the socket for a restarted agent, and the results that the warden
# saves if it exits while no agent is connected.
SOCKET_NAME: Final = "warden.sock"
ENDS_NAME: Final = "warden.ends"
# The file is one frame that starts with ["format", version]. Without that, the version is 1.
ENDS_FORMAT: Final = 1
# The agent's lock file. The warden keeps it open without locking it, so that the warden's open
# files show where the work directory is after a move.
LOCK_NAME: Final = "lock"


def pack(messages: Iterable[list[Any]]) -> bytes:
    """Encode `messages` as one frame."""
    body = json.dumps(list(messages), separators=(",", ":")).encode()
    return _LENGTH.pack(len(body)) + body


class Unpacker:
    """Incremental frame decoder."""

    def __init__(self) -> None:
        self._buffer = bytearray()

    def feed(self, data: bytes) -> list[list[Any]]:
        """Buffer `data` and return all complete messages. Raise ValueError for a bad frame."""
        self._buffer += data
        messages: list[list[Any]] = []
        at = 0
        while len(self._buffer) - at >= _LENGTH.size:
            (length,) = _LENGTH.unpack_from(self._buffer, at)
            if length > MAX_FRAME:
                raise ValueError(f"frame of {length} bytes is too large")
            end = at + _LENGTH.size + length
            if len(self._buffer) < end:
                break
            messages.extend(json.loads(bytes(self._buffer[at + _LENGTH.size : end])))
            at = end
        del self._buffer[:at]
        return messages
