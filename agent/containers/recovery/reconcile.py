"""Determination of each container's state after an agent restart.

The source is the running warden or, if it exited cleanly, its `warden.ends` file. If it crashed,
the processes are looked up in /proc.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from agent.containers.recovery import pidfd_watcher
from agent.containers.warden.client import Attached, read_results
from agent.containers.warden.protocol import AGENT_EXITED
from agent.core.recovery import SavedContainer
from agent.core.state.volume_mounts import without_volumes
from agent.core.tasks.images import as_mesos
from agent.core.tasks.returns import RESTARTED
from agent.isolation.base import Recovered
from agent.os_level.spawn import NO_NAMESPACE
from mesos_py.model.images import has_image
from mesos_py.telemetry import logs

log = logs.get("agent.containers")

LOST_AT_START: Final = "the warden exited during the launch; it is not known whether the task ran"
EXIT_UNOBSERVED: Final = "the warden exited before the container did"
# The prefixes of launch errors that are caused by the agent exiting. The namespace error is one of
# them, because an image's mount namespace disappears if the agent exits before the container
# starts.
_INTERRUPTED: Final = (AGENT_EXITED, f"{NO_NAMESPACE} /proc/")


@dataclass(frozen=True)
class WardenState:
    """The warden's view of containers. `alive` maps ids to pids, or is None without a warden."""

    alive: dict[str, int] | None
    # Its "ended" and "failed" messages, by container id.
    results: dict[str, list[Any]] = field(default_factory=dict)
    # Its "used" messages.
    usage: list[list[Any]] = field(default_factory=list)


def from_warden(attached: Attached) -> tuple[WardenState, list[list[Any]]]:
    """Split an attached warden's messages into its initial state and later events."""
    messages = attached.messages
    ready = next(n for n, message in enumerate(messages) if message[0] == "ready")
    before = messages[:ready]
    alive = {message[1]: message[2] for message in before if message[0] == "have"}
    return _state_of(alive, before), messages[ready + 1 :]


def _state_of(alive: dict[str, int] | None, messages: list[list[Any]]) -> WardenState:
    results = {each[1]: each for each in messages if each[0] in ("ended", "failed")}
    return WardenState(alive, results, [each for each in messages if each[0] == "used"])


def from_results_file(work_dir: str) -> WardenState:
    """Load the results that an exited warden saved. A corrupt file is logged and ignored."""
    try:
        return _state_of(None, read_results(work_dir))
    except (OSError, ValueError) as error:
        log.error("failed to read the previous warden's results", error=error)
        return WardenState(None)


@dataclass(frozen=True)
class Alive:
    pid: int
    # Set if the container has no warden.
    detached: pidfd_watcher.LiveProcess | None = None


@dataclass(frozen=True)
class Reported:
    """The warden reported that the container exited or failed to start."""

    message: list[Any]


@dataclass(frozen=True)
class Failed:
    text: str


@dataclass(frozen=True)
class ExitedUnobserved:
    pass


type Outcome = Alive | Reported | Failed | ExitedUnobserved


def determine_outcomes(
    saved: Iterable[SavedContainer],
    known: WardenState,
    start_attempted: Callable[[tuple[str, ...]], bool],
) -> dict[str, Outcome]:
    """Determine the outcome of each checkpointed container, scanning /proc if needed.

    `start_attempted` returns whether a start was attempted in a given sandbox.
    """
    return {each.container_id: _outcome(each, known, start_attempted) for each in saved}


def _outcome(
    each: SavedContainer, known: WardenState, start_attempted: Callable[[tuple[str, ...]], bool]
) -> Outcome:
    if known.alive is not None and each.container_id in known.alive:
        return Alive(known.alive[each.container_id])
    if each.container_id in known.results:
        event, _, detail = message = known.results[each.container_id]
        interrupted = event == "failed" and detail.startswith(_INTERRUPTED)
        return Failed(RESTARTED) if interrupted else Reported(message)
    if each.pid is None and not start_attempted(each.sandbox):
        return Failed(RESTARTED)
    found = pidfd_watcher.find(each.container_id, each.pid, each.start_ticks)
    if found is not None:
        return Alive(found.pid, found)
    return Failed(LOST_AT_START) if each.pid is None else ExitedUnobserved()


def recovered(saved: Iterable[SavedContainer], outcomes: Mapping[str, Outcome]) -> list[Recovered]:
    """Describe the live containers for `Isolator.recover`."""
    return [
        Recovered(
            container_id=each.container_id,
            framework_id=each.framework_id,
            executor_id=each.executor_id,
            pid=outcome.pid,
            resources=without_volumes(each.resources),
            info=as_mesos(each.info) if each.info and has_image(each.info) else each.info,
        )
        for each in saved
        if isinstance(outcome := outcomes[each.container_id], Alive)
    ]
