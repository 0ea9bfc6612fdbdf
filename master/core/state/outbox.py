"""The core's output interface, implemented by the shell's links and by test doubles."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, Protocol, runtime_checkable

from mesos_py.v1 import agent_pb2, scheduler_pb2

# Why a framework is removed at its own request, as at the end of every `mesos-py run`.
TORN_DOWN: Final = "was torn down"


class Outbox(Protocol):
    """An ordered sink for the core's effects. It must not block, raise or call back."""

    def to_framework(self, link: int, event: scheduler_pb2.Event) -> None: ...

    def to_agent(self, link: int, event: agent_pb2.Event) -> None: ...

    def close(self, link: int, reason: str) -> None:
        """Close the stream after its queued events have been sent."""
        ...

    def store(self, number: int, changes: Mapping[str, bytes | None]) -> None:
        """Queue a registry write after all earlier ones; a None value deletes a record.

        `Master.stored(number)` follows once the write is durable, unless leadership is lost. An
        empty write acts as an ordering barrier.
        """
        ...

    def newer_epoch(self, epoch: int) -> None:
        """Report that an agent has seen an epoch newer than this master's.

        Either another master leads or the registry was wiped. The shell ends the term or raises its
        epoch accordingly.
        """
        ...

    def dropped(self, reason: str, **ids: object) -> None:
        """Log an ignored or rejected input, which the core has already counted."""
        ...


@runtime_checkable
class EncodedOutbox(Protocol):
    """An optional part of an `Outbox` that takes serialized events, in order with the others."""

    def encoded_to_framework(self, link: int, event: bytes) -> None: ...

    def encoded_to_agent(self, link: int, event: bytes) -> None: ...


class Decoder:
    """An `EncodedOutbox` that parses each event for an outbox that takes only messages."""

    def __init__(self, outbox: Outbox) -> None:
        self._outbox = outbox

    def encoded_to_framework(self, link: int, event: bytes) -> None:
        self._outbox.to_framework(link, scheduler_pb2.Event.FromString(event))

    def encoded_to_agent(self, link: int, event: bytes) -> None:
        self._outbox.to_agent(link, agent_pb2.Event.FromString(event))
