"""`--recover cleanup` and `--recover forget`: kill leftover containers and reset the agent.

Containers are killed even if the checkpoint is unreadable, because the warden also tracks them.
Dynamic reservations outlive the agent id; only `forget` discards them.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from agent.checkpoint.clones import require_no_local_original
from agent.checkpoint.migrate import migrate
from agent.checkpoint.store import Checkpoint, CheckpointUnwritable, delete_checkpoint
from agent.checks.command import kill_orphaned_probes
from agent.containers import containerizers
from agent.containers.docker.settings import docker_settings
from agent.containers.images.bundle import Bundle, bundle_ids
from agent.containers.recovery import pidfd_watcher
from agent.containers.warden.client import WardenClient, attach, remove_results
from agent.core.agent import AgentCore
from agent.core.recovery import agent_record
from agent.core.state.agent_state import Settings
from agent.core.state.journal import Kind
from agent.isolation import base as isolation
from agent.isolation.cgroups.files import MOUNTINFO, Group
from agent.isolation.cgroups.teardown import CgroupKiller
from agent.loopback.manager import remove_table
from agent.os_level.sandbox import SUPERVISORS
from agent.sandboxes.deletions import Deletions
from agent.sandboxes.temporary import TempDirs
from agent.services.manager import remove_rules
from agent.volumes.secrets import SecretStore
from mesos_py.base.atomic_files import DirectoryLock
from mesos_py.base.clock import SystemClock
from mesos_py.base.prctl import become_subreaper
from mesos_py.errors import InvalidValue
from mesos_py.host.cgroup_mounts import choose_mounts, lineage, mounts_of, own_groups
from mesos_py.resources import Resources
from mesos_py.telemetry import logs
from mesos_py.v1 import types_pb2 as pb

log = logs.get("agent.cleanup")

SIGKILL = 9


async def clean_up(
    work_dir: Path, isolators: tuple[str, ...], flags: Mapping[str, Any], *, keep_reserved: bool
) -> None:
    """Kill all of the agent's containers and clear its checkpoint.

    Sandboxes are kept. With `keep_reserved`, so are dynamic reservations and volumes.

    Raises:
        Conflict: An agent is running in the work directory.
        InvalidValue: The directory is unusable, or reservations cannot be preserved (raised after
            the containers are killed).
        Unavailable: dockerd does not respond.
    """
    lock = DirectoryLock(work_dir)
    try:
        become_subreaper()
        ended = await _stop_warden(work_dir)
        agent_id, leftovers, of_docker = _read(work_dir)
        leftovers |= pidfd_watcher.find_all(str(work_dir))
        ended += await _kill_orphans(leftovers, of_docker)
        if agent_id:
            facts = isolation.AgentFacts(agent_id, str(work_dir), Resources(), flags)
            for factory in isolation.resolve(isolators):
                isolator = factory(facts)
                await asyncio.to_thread(isolator.recover, ())
                await asyncio.to_thread(isolator.close)
        if containerizers.DOCKER in flags.get(containerizers.FLAG, ()):
            from agent.containers.docker import cleanup

            ended += await cleanup.clean_up(docker_settings(flags), str(work_dir), agent_id)
        for container_id in bundle_ids(str(work_dir)):
            Bundle(str(work_dir), container_id, flags.get("image_runtime", "runc")).remove()
        shutil.rmtree(work_dir / SUPERVISORS, ignore_errors=True)
        await asyncio.to_thread(remove_rules, work_dir)
        await asyncio.to_thread(remove_table, work_dir)
        remove_results(str(work_dir))
        SecretStore(str(work_dir)).remove_all_but(())
        _remove_temp_dirs(str(work_dir))
        _forget(work_dir, keep_reserved)
        log.info("cleaned up", agent=agent_id, containers_ended=ended)
    finally:
        lock.release()


def _remove_temp_dirs(work_dir: str) -> None:
    temporary, deletions = TempDirs(work_dir), Deletions(work_dir)
    for parts in temporary.recover(()):
        deletions.remove_temporary(parts)
    deletions.wait(None)
    temporary.close(in_use=False)


def _forget(work_dir: Path, keep_reserved: bool) -> None:
    if not keep_reserved:
        delete_checkpoint(work_dir)
        return
    try:
        migrate(work_dir)
        Checkpoint(work_dir).end()
    except (InvalidValue, CheckpointUnwritable) as error:
        reason = error.reason if isinstance(error, InvalidValue) else str(error)
        text = f"cannot preserve reservations: {reason} (`--recover forget` discards them)"
        raise InvalidValue("checkpoint", str(work_dir), text) from None


class _IgnoreEvents:
    def on_warden_messages(self, messages: list[list[Any]]) -> None: ...

    def warden_lost(self) -> None: ...


async def _stop_warden(work_dir: Path) -> int:
    attached = await asyncio.to_thread(attach, str(work_dir))
    if attached is None:
        return 0
    warden = WardenClient(_IgnoreEvents())
    await warden.take_over(attached)
    await warden.close()
    return sum(1 for message in attached.messages if message[0] == "have")


def _read(work_dir: Path) -> tuple[str, dict[str, pidfd_watcher.LiveProcess], set[str]]:
    """Return (agent id, running containers, ids of the containers of type DOCKER).

    All three come from the checkpoint, and are empty if the checkpoint is unreadable.
    """
    try:
        migrate(work_dir)
        checkpoint = Checkpoint(work_dir)
        try:
            # Skip reservations: they do not affect containers and may be corrupt.
            records = [each for each in checkpoint.read() if each.kind is not Kind.RESERVED]
        finally:
            checkpoint.close()
        own = agent_record(records)
        settings = Settings(str(work_dir), executor_endpoint="")
        core = AgentCore(settings, pb.AgentInfo(), _NoIds())
        core.restore(records, SystemClock().now())
    except InvalidValue as error:
        log.warning("checkpoint cannot be read", error=error)
        return "", {}, set()
    require_no_local_original(work_dir, own)
    leftovers: dict[str, pidfd_watcher.LiveProcess] = {}
    saved = core.saved_containers()
    kill_orphaned_probes({each.container_id for each in saved})
    for each in saved:
        found = pidfd_watcher.find(each.container_id, each.pid, each.start_ticks)
        if found is not None:
            leftovers[each.container_id] = found
    of_docker = {x.container_id for x in saved if x.info and x.info.type == pb.ContainerInfo.DOCKER}
    return own.info.id.value if own is not None else "", leftovers, of_docker


class _NoIds:
    """Stub id generator for a core that never sends updates."""

    def container_id(self) -> str:
        return ""

    def uuid(self) -> bytes:
        return b""


def _thaw(container_id: str, pid: int) -> bool:
    """Thaw the cgroup of a container's process. Return False if the agent created none. Blocks."""
    # Read the cgroup from /proc, because the agent's flags may have changed since the launch.
    paths: list[tuple[int, str]] = []
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        groups = own_groups(Path(f"/proc/{pid}/cgroup").read_text())
        mounts = choose_mounts(mounts_of(MOUNTINFO.read_text()), groups)
        for version, key in (1, "freezer"), (2, ""):
            found = lineage(mounts, groups, key) if key in mounts else ()
            paths += [(version, each) for each in found if container_id in Path(each).name]
    for version, path in paths:
        CgroupKiller(version).thaw(Group(path))
    return bool(paths)


async def _kill_orphans(
    leftovers: dict[str, pidfd_watcher.LiveProcess], of_docker: set[str]
) -> int:
    """Kill containers and wait for them to exit.

    Frozen containers must be thawed, because the cgroup v1 freezer delays SIGKILL. For example, an
    agent leaves a container frozen if it dies while it tears the container's cgroup down.
    """
    thawed = {name for name, found in leftovers.items() if _thaw(name, found.pid)}
    empty = asyncio.Event()
    # Do not wait for dockerd's containers. A paused one exits only when dockerd removes it later.
    remaining = {name for name in leftovers if name in thawed or name not in of_docker}

    def ended(container_id: str, _status: int | None) -> None:
        remaining.discard(container_id)
        if not remaining:
            empty.set()

    watched = pidfd_watcher.PidfdWatcher(ended)
    for container_id, found in leftovers.items():
        watched.add(container_id, found)
        watched.signal(container_id, SIGKILL)
    if remaining:
        await empty.wait()
    watched.close()
    return len(leftovers)
