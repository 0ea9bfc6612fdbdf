"""Opening the checkpoint, and restoring the core from it."""

from __future__ import annotations

import asyncio
import contextlib
import socket
from dataclasses import dataclass
from pathlib import Path

from agent.api.http.waiting import waiting_server
from agent.api.shell import WRITE_RETRY_S
from agent.api.v0.metrics import RecoveryStats
from agent.checkpoint import clones, heartbeat
from agent.checkpoint.migrate import migrate
from agent.checkpoint.store import Checkpoint, DiskFull, boot_id
from agent.core.agent import AgentCore
from agent.core.recovery import SavedContainer, agent_record, require_compatible
from agent.daemon import floor
from agent.daemon.shutdown import Shutdown
from agent.flags import AgentFlags
from agent.health.monitor import HealthMonitor
from agent.sandboxes.collector import remove_directory
from agent.volumes.store import VolumeStore
from mesos_py.base.clock import SystemClock
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.model.project_files import VENV
from mesos_py.security.guard import Guard
from mesos_py.telemetry import logs
from mesos_py.telemetry.metrics import Metrics
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent")


async def open_checkpoint(
    flags: AgentFlags, health: HealthMonitor, metrics: Metrics, guard: Guard, shutdown: Shutdown
) -> Checkpoint | None:
    """Migrate and open the checkpoint, waiting while the disk is full.

    Returns None if the agent is told to exit meanwhile.
    """
    work_dir = flags.work_dir.absolute()
    health.check_space()
    if health.disk.is_short:
        health.disk.release_reserve()
    async with contextlib.AsyncExitStack() as stack:
        waiting = False
        while not shutdown.keep_tasks:
            try:
                floor.require_no_frozen_tasks(work_dir)
                migrate(work_dir)
                return Checkpoint(work_dir)
            except DiskFull as error:
                if shutdown.stop_requests:
                    # The tasks cannot be stopped without their records.
                    raise
                if not waiting:
                    waiting = True
                    log.error("checkpoint cannot be written; the agent waits", error=error)
                    server = waiting_server(error.reason, metrics, guard)
                    await server.start(flags.ip, flags.http_port)
                    stack.push_async_callback(server.close)
            await asyncio.wait([shutdown.ended], timeout=WRITE_RETRY_S)
    return None


@dataclass(frozen=True)
class Recovered:
    """The state that the agent recovered from its checkpoint.

    Attributes:
        agent_id: The ID to re-register with, or empty for a new agent.
        containers: The containers that may still be running.
        stats: The figures for the recovery metrics.
    """

    agent_id: str
    containers: list[SavedContainer]
    stats: RecoveryStats


def restore(
    core: AgentCore, checkpoint: Checkpoint, store: VolumeStore, info: pb.AgentInfo, work_dir: Path
) -> Recovered:
    """Load the checkpoint into the core, and reconcile the volumes with it.

    Raises MesosPyError if the work directory is a clone, or `info` does not fit the checkpoint.
    """
    stats = RecoveryStats()
    now = SystemClock().now()
    records = checkpoint.read()
    clones.require_no_local_original(work_dir, agent_record(records))
    restored = core.restore(records, now)
    clones.require_unmarked(work_dir, core.state.agent_id)
    for text in restored.damaged:
        log.error("damaged record", record=text)
    stats.errors = len(restored.damaged)
    for place in store.recover(*core.saved_volumes()):
        log.warning("ignoring path that belongs to no known volume", path=place)
    if restored.info is None:
        return Recovered("", [], stats)
    agent_id = restored.info.id.value
    same_boot = restored.boot_id == boot_id()
    saved = core.saved_containers() if same_boot else []
    try:
        require_compatible(restored.info, info, saved, core.state.reserved)
    except InvalidValue as error:
        if error.field == "hostname" and info.hostname == socket.gethostname():
            # DHCP or cloud-init may not have named the host yet.
            raise HostNotReady(error.field, error.value, error.reason) from None
        raise
    if not same_boot:
        last = heartbeat.read(work_dir)
        of_that_boot = last is not None and last.machine.boot_id == restored.boot_id
        _discard_venvs(core, work_dir)
        core.on_rebooted(now, last.time if last and of_that_boot else None)
    stats.seconds = SystemClock().now().monotonic_s - now.monotonic_s
    log.info("recovered", agent=agent_id, containers=len(saved), rebooted=not same_boot)
    return Recovered(agent_id, saved, stats)


def _discard_venvs(core: AgentCore, work_dir: Path) -> None:
    """Delete the environments of the tasks that a reboot has ended, as at any other end."""
    for executor in core.state.containers.values():
        if executor.has_venv:
            with contextlib.suppress(OSError):
                remove_directory(str(work_dir), (*executor.sandbox, VENV))
