"""Random histories: playback, replay, shrinking and tracing.

A history is a list of numbers, each the seed of one step. A step depends only on that number and
the state of the world, so a history can be replayed, and shrunk by omitting steps.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Final

from tests.property.master.model.run import Run

# Situations that about twenty histories (MEANT) or a hundred (RARE) must reach to prove anything.
MEANT: Final = (
    *("agents_registered", "agents_reregistered", "agents_removed", "agents_unreachable"),
    *("frameworks_subscribed", "frameworks_removed", "tasks_launched", "tasks_invalid"),
    *("offers_accepted", "offers_declined", "offers_expired", "offers_rescinded"),
    *(f"seen {state}" for state in ("STARTING", "RUNNING", "FINISHED", "FAILED", "KILLED")),
    *(f"seen {state}" for state in ("STAGING", "LOST", "DROPPED", "ERROR")),
    *(f"dropped/{what}" for what in ("call-accept", "call-decline", "subscription-refused")),
    *(f"dropped/{what}" for what in ("acknowledge-agent-away", "agent-silent")),
)
RARE: Final = (
    *(f"seen {state}" for state in ("UNREACHABLE", "GONE", "UNKNOWN")),
    *(f"dropped/update-{what}" for what in ("after-the-end", "framework-away", "without-uuid")),
    *(f"dropped/update-{what}" for what in ("unknown-framework", "impossible-state")),
    *(f"dropped/agent-{what}" for what in ("refused", "registered-twice", "call-unknown")),
    *(f"dropped/{what}" for what in ("late-wake-up", "call-before-subscribe")),
)


def history(seed: int, length: int) -> list[int]:
    rng = random.Random(seed)
    return [rng.getrandbits(32) for _ in range(length)]


def play(seed: int, numbers: Sequence[int], run: Run | None = None) -> Run:
    """Play the whole history and let it settle, raising on any violation."""
    run = run if run is not None else Run(seed)
    for number in numbers:
        run.step(number)
    run.settle()
    return run


def failure(seed: int, numbers: Sequence[int], kind: type[Run] = Run) -> str:
    """Return a short signature of the history's failure, or an empty string if it passes."""
    try:
        play(seed, numbers, kind(seed))
    except Exception as error:
        return f"{type(error).__name__}: {str(error)[:24]}"
    return ""


def shortened(seed: int, numbers: Sequence[int], tries: int, kind: type[Run] = Run) -> list[int]:
    """Shrink a failing history by omitting ever smaller chunks while it fails the same way."""
    steps = list(numbers)
    wanted = failure(seed, steps, kind)
    size = len(steps) // 2
    while size and tries > 0:
        start = 0
        while start < len(steps) and tries > 0:
            tries -= 1
            fewer = steps[:start] + steps[start + size :]
            if failure(seed, fewer, kind) == wanted:
                steps = fewer
            else:
                start += size
        size //= 2
    return steps


def describe_history(seed: int, numbers: Sequence[int], kind: type[Run] = Run) -> str:
    """Return the trace of the history up to its failure."""
    run = kind(seed)
    run.trace = []
    try:
        play(seed, numbers, run)
    except Exception as error:
        run.trace.append(f"{type(error).__name__}: {error}")
    return "\n".join(run.trace)
