"""Bookkeeping for the attempts of one task."""

from __future__ import annotations

from typing import Final, Literal

# Why an attempt ended without a result. Only "failed" counts against the task: "lost" is an agent
# or network failure, and "preempted" and "killed" are external decisions.
EndReason = Literal["failed", "lost", "preempted", "killed"]

NO_AGENTS: Final[frozenset[str]] = frozenset()


class Attempts:
    """The running attempts and failure count of one task.

    Attempt numbers appear in task and file names, so they are never reused, even after a restart
    (see `seen`).

    Attributes:
        running: Agent ID of each running attempt, by attempt number.
        failures: Number of failures that count towards the retry limit.
        failed_on: Agents where an attempt failed, which later attempts should avoid.
    """

    __slots__ = ("failed_on", "failures", "next", "running")

    def __init__(self) -> None:
        self.next = 0
        self.running: dict[int, str] = {}
        self.failures = 0
        self.failed_on: frozenset[str] = NO_AGENTS

    def begin(self, agent_id: str) -> int:
        """Start a new attempt and return its number."""
        number = self.next
        self.seen(number, agent_id)
        return number

    def seen(self, number: int, agent_id: str) -> None:
        """Record a running attempt, which a previous scheduler instance may have started."""
        self.running[number] = agent_id
        self.next = max(self.next, number + 1)

    def ended(self, number: int, how: EndReason | None, counts: bool = True) -> None:
        """Record the end of an attempt; do nothing if it is not running.

        `how` is None for a successful attempt. If `counts` is false, a failure makes the task avoid
        the agent but does not count towards the retry limit.
        """
        agent_id = self.running.pop(number, None)
        if agent_id is None or how != "failed":
            return
        self.failures += counts
        self.failed_on |= {agent_id}
