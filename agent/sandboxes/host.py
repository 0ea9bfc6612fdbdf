"""The garbage collector's view of the rest of the agent."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass

from agent.sandboxes.census import Measured, Running
from agent.sandboxes.inventory import Size
from agent.sharing.stored import Stored


@dataclass(frozen=True)
class Host:
    """The agent callbacks that the sandbox garbage collector uses, possibly from any thread."""

    # Returns the bytes and inodes that must be freed before the agent accepts new tasks.
    shortage: Callable[[], Size] = Size
    # Frees up to the given number of bytes of cached downloads. Called on the event loop.
    shrink_cache: Callable[[int], None] = lambda _: None
    running: Callable[[], Iterable[Running]] = tuple
    # Kills a container to free disk space. The second argument, BYTES or INODES, says what ran out.
    evict: Callable[[Measured, int], None] = lambda *_: None
    # Tells a container's owner that `evict` may follow.
    warn: Callable[[Measured, int], None] = lambda *_: None
    # Tells the owner of the sandbox with this path that its results were removed early.
    report_removal: Callable[[tuple[str, ...]], None] = lambda _: None
    # Kills a container because the volume with the given name is filling the disk.
    stop_writer: Callable[[Measured, str], None] = lambda *_: None
    volumes: Callable[[], Iterable[Stored]] = tuple
    stored: Callable[[], set[Stored]] = set
    uid_of: Callable[[str], int] = lambda _: -1
    # Removes unused images while space is short, and returns whether it removed any.
    shrink_images: Callable[[], Awaitable[bool]] | None = None
    # Removes the package caches that no task uses. Blocks.
    drop_venvs: Callable[[], None] = lambda: None
