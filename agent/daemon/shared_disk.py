"""Connect the sandbox garbage collector to the other components that use the same disk."""

from __future__ import annotations

import asyncio
import math
from dataclasses import replace
from functools import partial

from agent.api.shell import Shell
from agent.containers.images.store.manager import ImageStore
from agent.daemon.foundation import Foundation
from agent.fetcher.fetcher import Fetcher
from agent.isolation.base import Limitation
from agent.os_level.users import Users
from agent.sandboxes import evictions
from agent.sandboxes.census import Measured, Running
from agent.sandboxes.host import Host
from agent.sandboxes.inventory import Size
from agent.sandboxes.manager import SandboxManager
from agent.sandboxes.notices import Notices, to_leader
from agent.sandboxes.volumes import stored_volumes, writable_volumes
from agent.sharing.stored import Stored
from mesos_py.errors import Refused


def start_sandboxes(
    base: Foundation,
    sandboxes: SandboxManager,
    shell: Shell,
    fetcher: Fetcher,
    images: ImageStore | None,
) -> None:
    """Start sandbox garbage collection, which frees disk space for the agent and image pulls."""
    loop, state = asyncio.get_running_loop(), shell.core.state
    users = Users(switch=base.flags.switch_user)
    notices = Notices(partial(to_leader, base.detector, base.identity, state.info.hostname))

    def shortage() -> Size:
        return Size(*base.health.disk.shortage())

    def running() -> list[Running]:
        return [
            evictions.describe(each)._replace(
                writable_volumes=writable_volumes(base.work_dir, each)
            )
            for each in list(state.containers.values())
        ]

    def limit(container_id: str, why: Limitation) -> None:
        shell.container_limited(container_id, why)
        shell.flush_container_events()

    def evict(victim: Measured, kind: int) -> None:
        why = evictions.limitation(victim, kind)
        loop.call_soon_threadsafe(limit, victim.container.parts[-1], why)

    def warn(victim: Measured, kind: int) -> None:
        loop.call_soon_threadsafe(
            limit, victim.container.parts[-1], evictions.warning(victim, kind)
        )

    def report_removal(parts: tuple[str, ...]) -> None:
        # The executor of a command task has the task's ID.
        loop.call_soon_threadsafe(notices.add, parts[5])

    def stop_writer(victim: Measured, volume: str) -> None:
        why = evictions.volume_limitation(volume)
        loop.call_soon_threadsafe(limit, victim.container.parts[-1], why)

    def volumes() -> list[Stored]:
        return stored_volumes(base.work_dir, state.total)

    def stored() -> set[Stored]:
        # Give the fetcher cache an infinite allocation, so that it never counts as excess usage.
        # The cache has its own size limit, and is shrunk first on a full disk.
        cache = Stored(fetcher.cache.directory, allocated_bytes=math.inf)
        return {cache, *volumes(), *(images.stored() if images else ())}

    host = Host(
        shortage=shortage,
        shrink_cache=fetcher.cache.free,
        running=running,
        evict=evict,
        warn=warn,
        report_removal=report_removal,
        stop_writer=stop_writer,
        volumes=volumes,
        stored=stored,
        uid_of=partial(_uid_of, users),
    )
    if images is not None and images.is_on_disk_of(base.work_dir):
        host = replace(host, shrink_images=partial(images.shrink, lambda: any(shortage())))
        images.get_room_from(sandboxes.make_room)
    sandboxes.watch_space(host)
    sandboxes.start(state.containers, notices.run())


def _uid_of(users: Users, name: str) -> int:
    try:
        return users.find(name).uid
    except Refused:  # the account was deleted
        return -1
