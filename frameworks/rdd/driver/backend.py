"""The interface between the engine and the backends that provide executors.

A backend reports events to a `Listener` and executes commands without blocking. It knows nothing
about jobs or task scheduling.

A broadcast is a `BroadcastHeader` in block ("broadcast", id, 0), followed by blocks of up to
`CHUNK_BYTES`. An added file is stored from ("file", number, 0) onwards, as listed in AddFiles.
"""

from __future__ import annotations

import pickle
from collections.abc import Iterable, Iterator
from concurrent.futures import Future
from dataclasses import dataclass
from typing import Final, Protocol

from frameworks.rdd.protocol.messages import BlockId, FromDriver, FromExecutor, Hello

CHUNK_BYTES: Final = 4 << 20


@dataclass(frozen=True, slots=True)
class BroadcastHeader:
    """Block 0 of a broadcast: its total size and number of data blocks."""

    size_bytes: int
    chunks: int


def split_broadcast(content: bytes | memoryview) -> Iterator[bytes]:
    """Split a serialized broadcast into blocks, starting with the header."""
    view = memoryview(content).cast("B")
    chunks = -(-len(view) // CHUNK_BYTES)
    yield pickle.dumps(BroadcastHeader(len(view), chunks))
    for begin in range(0, len(view), CHUNK_BYTES):
        yield bytes(view[begin : begin + CHUNK_BYTES])


class Listener(Protocol):
    """Receives backend events.

    Methods may be called on any thread from the start of `Backend.start` until `Backend.stop`
    returns. They never block or raise.
    """

    def executor_joined(self, hello: Hello) -> None:
        """Handle a registered executor, which can now receive messages. Ids are never reused."""
        ...

    def on_message(self, executor_id: str, message: FromExecutor) -> None:
        """Handle an executor's message other than Hello. Messages arrive in order."""
        ...

    def executor_lost(
        self, executor_id: str, reason: str, *, outputs_lost: bool, blame: bool
    ) -> None:
        """Handle an executor that exited, was dropped or became unreachable.

        Called once per registered executor, unless the backend stops first.

        Args:
            outputs_lost: Whether its shuffle files are also lost.
            blame: Whether its tasks may be the cause and count as failed. True for a crash
                or an out-of-memory kill; False for agent loss or revocation.
        """
        ...

    def executor_leaving(self, executor_id: str, reason: str) -> None:
        """Stop assigning tasks to an executor that is about to be terminated."""
        ...

    def agent_lost(self, agent_id: str, reason: str) -> None:
        """Handle the loss of an agent and the files of all executors that ever ran on it."""
        ...

    def refused(self, text: str) -> None:
        """Fail all current and future jobs with `text`, because no executor can ever start."""
        ...

    def suitable(self, agent_ids: frozenset[str] | None) -> None:
        """Record which agents are large enough for an executor, or None if they are unknown.

        The backend reports these agents after a call to `request_elsewhere`.
        """
        ...

    def waiting(self, text: str) -> None:
        """Record why executors are unavailable, or "" once they are. Called on each change."""
        ...


class BlockServer(Protocol):
    """The driver's block service and its client for fetching executors' blocks."""

    @property
    def address(self) -> str:
        """The address that executors connect to. Valid after the backend has started."""
        ...

    def put(self, block: BlockId, content: bytes) -> None:
        """Start serving `content` as `block`. Thread-safe."""
        ...

    def put_file(self, block: BlockId, path: str, start: int, size_bytes: int) -> None:
        """Serve a byte range of a file as `block`.

        The file must not change or move until the block is removed or the backend stops.
        """
        ...

    def remove(self, blocks: Iterable[BlockId]) -> None:
        """Stop serving `blocks`, ignoring unknown ones. Thread-safe."""
        ...

    def fetch(self, address: str, block: BlockId) -> Future[bytes]:
        """Fetch a whole block from the executor at `address`.

        The future always completes. It fails with Unavailable if the peer fails or the backend
        stops.
        """
        ...


class Backend(Protocol):
    """Provides the executors of one context. Thread-safe; only `start` and `stop` block."""

    @property
    def blocks(self) -> BlockServer: ...

    @property
    def elastic(self) -> bool:
        """Whether the backend scales with `request_slots` and can drop idle executors."""
        ...

    def start(self, listener: Listener) -> None:
        """Start the backend and return once executors can connect. Call only once.

        On failure, releases everything and raises MesosPyError.
        """
        ...

    def send(self, executor_id: str, message: FromDriver) -> None:
        """Send a message to an executor, in order. Does nothing if it is not connected."""
        ...

    def request_elsewhere(self, agent_ids: frozenset[str]) -> None:
        """Request an executor on an agent outside `agent_ids`. An empty set cancels the request."""
        ...

    def request_slots(self, slots: int) -> None:
        """Report how many tasks could run now. Existing executors stay until they are dropped."""
        ...

    def drop(self, executor_id: str, reason: str) -> None:
        """Stop an executor if it exists. `executor_lost` is called once it has exited."""
        ...

    def stop(self) -> None:
        """Stop all executors and wait for them. Idempotent, and safe without a successful
        `start`.
        """
        ...
