"""Recovery of posix containers after the agent has restarted or the warden has died.

If the warden dies, its tasks are reparented to the agent, which is also a subreaper, and a new
warden handles further launches. If the agent restarts, it reconnects to the warden to learn the
state of each container. If both died, containers are watched through pidfds.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

from agent.checks.command import kill_orphaned_probes
from agent.containers.posix.containers import STOPPED, Containers, Phase, TrackedContainer
from agent.containers.recovery import pidfd_watcher, reconcile
from agent.containers.recovery.orphans import find_started_pid
from agent.containers.recovery.reconcile import EXIT_UNOBSERVED, LOST_AT_START
from agent.containers.warden.client import attach
from agent.core.recovery import SavedContainer
from agent.core.state.records import Exit
from agent.os_level import sandbox
from mesos_py.telemetry import logs

log = logs.get("agent.containers")


async def recover(c: Containers, saved: Sequence[SavedContainer]) -> None:
    """Find out what became of the checkpointed containers, and connect to a warden."""
    for each in saved:
        # Signals requested during recovery are recorded now and sent afterwards.
        c.tracked[each.container_id] = TrackedContainer(each.container_id, each.sandbox)
    c.stdin.recover(c.tracked)
    c.output.recover(c.tracked)
    c.supervisors.recover(c.tracked)
    for request in c.supervisors.probed_requests():
        c.probes.restore(request)
    if c.images is not None:
        await c.images.start(saved)
    attached = await asyncio.to_thread(attach, c.work_dir)
    since: list[list[Any]] = []
    if attached is None:
        known = await asyncio.to_thread(reconcile.from_results_file, c.work_dir)
        c.saved_results = set(known.results)
        await asyncio.to_thread(kill_orphaned_probes, {each.container_id for each in saved})
    else:
        known, since = reconcile.from_warden(attached)
    outcomes = await asyncio.to_thread(
        reconcile.determine_outcomes, saved, known, partial(_start_attempted, c)
    )
    recovered = reconcile.recovered(saved, outcomes)
    await asyncio.to_thread(c.isolator_runner.recover, recovered)
    for message in known.usage:
        c.handle_message(message)
    for each in saved:
        if known.alive is None or not (
            each.container_id in known.alive or each.container_id in known.results
        ):
            c.output.adopt(each.container_id, each.sandbox)
        _recover_container(c, each, outcomes[each.container_id])
    _drop_unknown(c, {each.container_id for each in saved}, known)
    # New warden messages can arrive from here on.
    if attached is None:
        await c.warden.start()
    else:
        await c.warden.take_over(attached)
    c.on_warden_messages(since)


def _recover_container(c: Containers, saved: SavedContainer, outcome: reconcile.Outcome) -> None:
    container_id = saved.container_id
    container = c.tracked[container_id]
    container.phase = Phase.RUNNING
    if isinstance(outcome, reconcile.Reported):
        c.handle_message(outcome.message)
    elif isinstance(outcome, reconcile.Failed):
        c.fail(container_id, outcome.text)
    elif isinstance(outcome, reconcile.ExitedUnobserved):
        c.ended(container_id, Exit(None, EXIT_UNOBSERVED))
    else:
        log.info("container recovered", container=container_id, pid=outcome.pid)
        container.pid, container.start_ticks = outcome.pid, saved.start_ticks
        c.probes.on_running(container_id, outcome.pid)
        if outcome.detached is not None:
            c.orphans.add_detached(container_id, outcome.detached)
        if saved.pid is None:
            c.started(container_id, outcome.pid)
        else:
            c.report_addresses(container_id)
            c.isolator_runner.resume(container_id, c.limitation_callback(container_id))
            c.report_progress(container_id)
        if container.signal is not None:
            c.kill(container_id, container.signal)


def _drop_unknown(c: Containers, checkpointed: set[str], known: reconcile.WardenState) -> None:
    """Kill or forget the warden's containers whose checkpoint records were lost."""
    for container_id in (known.alive or {}).keys() - checkpointed:
        log.warning("killing unknown container", container=container_id)
        c.warden.send(["signal", container_id, int(signal.SIGKILL)])
    for container_id in known.results.keys() - checkpointed:
        c.forget(container_id)


def _start_attempted(c: Containers, where: tuple[str, ...]) -> bool:
    """Return whether a start was attempted, judging by the sandbox's stdout file."""
    return Path(c.work_dir, *where, sandbox.STDOUT).exists()


def adopt_all(c: Containers) -> None:
    """Take over the containers of a warden that has died, and start a new warden."""
    c.warden.client = None
    for container in list(c.tracked.values()):
        if container.container_id in c.orphans:
            continue
        c.output.adopt(container.container_id, container.sandbox)
        if container.phase is Phase.ENDING:
            c.output.finish(container.container_id)
        if container.phase is Phase.STARTING:
            _resolve_start(c, container)
        if container.phase is Phase.RUNNING:
            _adopt(c, container)
    adopt = c.orphans.kill_detached if c.warden.is_inherited else c.orphans.kill_child
    c.probes.on_warden_lost(adopt)
    c.nested_processes.on_warden_lost(adopt)
    c.signals.on_warden_lost()
    count = len(c.orphans)
    log.warning("agent adopted the lost warden's tasks", count=count)
    c.orphans.reap()
    c.warden.begin_restart()


def _resolve_start(c: Containers, container: TrackedContainer) -> None:
    """Adopt, fail or resend a start that was in flight when the warden died."""
    container_id = container.container_id
    if (pid := find_started_pid(container_id)) is not None:
        c.started(container_id, pid)
    elif container.signal is not None:
        c.fail(container_id, STOPPED)
    elif _start_attempted(c, container.sandbox):
        # The process may have run and exited, and must not run twice.
        c.fail(container_id, LOST_AT_START)
    else:
        c.warden.send(["start", container.request])


def _adopt(c: Containers, container: TrackedContainer) -> None:
    """Watch a container that has lost its warden."""
    container_id = container.container_id
    if not c.warden.is_inherited:
        c.orphans.add_child(container_id, container.pid)
    elif found := pidfd_watcher.find(container_id, container.pid, container.start_ticks):
        c.orphans.add_detached(container_id, found)
    else:
        c.ended(container_id, Exit(None, EXIT_UNOBSERVED))
    if container.signal is not None:
        c.deliver(container, container.signal)
