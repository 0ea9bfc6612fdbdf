"""What the launcher remembers of a container while there is anything of it."""

from __future__ import annotations

import enum
from dataclasses import dataclass

from agent.containers.os_level.spawn import StartRequest
from agent.core.state.effects import Signal


class Phase(enum.Enum):
    PREPARING = enum.auto()
    STARTING = enum.auto()
    RUNNING = enum.auto()
    # The warden has reported the exit, but isolators may still hold processes.
    ENDING = enum.auto()


@dataclass(slots=True, eq=False)
class Held:
    container_id: str
    sandbox: tuple[str, ...]
    phase: Phase = Phase.PREPARING
    pid: int = 0
    start_ticks: int = 0
    # The start request, kept until the warden replies.
    request: StartRequest | None = None
    # The last requested signal.
    signal: Signal | None = None
