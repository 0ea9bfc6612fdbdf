"""Discard the output of the programs that a session has left behind.

Such a program would die of a broken pipe at its next write. A `cat` in the task's cgroups reads the
pipe instead of the agent, so the program also survives a restart of the agent.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable

from agent.containers.nested.nested_processes import NestedProcesses
from agent.core.tasks.environment import CONTAINER_ID, DEFAULT_PATH
from agent.os_level.spawn import StartRequest


def discard_output(
    processes: NestedProcesses,
    flush: Callable[[], None],
    root_id: str,
    session: StartRequest,
    fd: int,
) -> None:
    """Start a reader of the pipe `fd` as the session's user, and then close `fd`."""

    def close(started: asyncio.Future[int]) -> None:
        os.close(fd)
        started.exception()  # The task may have ended.

    request = session.copy()
    request["id"] = f"{root_id}..{os.urandom(8).hex()}"
    request["exe"], request["argv"] = "/bin/sh", ["sh", "-c", "exec 3<&0; cat <&3 &"]
    # The reader runs on the host even if the task has an image, so it gets no task variables.
    request["env"] = {"PATH": DEFAULT_PATH, CONTAINER_ID: request["id"]}
    request["namespaces"], request["keeps_orphans"] = [], True
    stdio = f"/proc/{os.getpid()}/fd/{fd}", os.devnull, os.devnull
    processes.start(request, root_id, stdio, lambda _: None).add_done_callback(close)
    flush()
