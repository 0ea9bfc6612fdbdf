"""End the processes that a command has left in a container, while `init_holder` pauses its init."""

from __future__ import annotations

import contextlib
import os
import signal
import stat
import time

from agent.os_level.output_filters import spare_filters
from agent.os_level.processes import SPARED_RETRY_S
from agent.os_level.signalling.process_facts import is_alive
from agent.os_level.stopping import Process, children_of, send
from mesos_py.base.output_filters import TASK_STDIN
from mesos_py.base.procfs import start_ticks


def wait_for_filters(init_pid: int, work_dir: str, container_id: str) -> None:
    """Kill the init's children, and give those that filter the output time to finish."""
    init = Process(init_pid, parent=0, session=0, ticks=start_ticks(init_pid))
    _mark_stdin(init_pid)
    choose_victims = spare_filters(work_dir, container_id)
    known: list[Process] = []
    while True:
        children = children_of([init])
        leftovers = {each.pid: each for each in children if is_alive(each)}
        # A child that exits during this pass may leave orphans, which only the next pass finds. The
        # paused init reaps nothing, so an unchanged list of children means that there are none.
        if not leftovers and children == known:
            return
        known = [each for each in children if each.pid not in leftovers]
        for pid in choose_victims(leftovers):
            send(leftovers[pid], signal.SIGKILL)
        if leftovers:
            time.sleep(SPARED_RETRY_S)


def _mark_stdin(init_pid: int) -> None:
    path = f"/proc/{init_pid}/fd/0"
    with contextlib.suppress(OSError):
        if stat.S_ISFIFO(mode := os.stat(path).st_mode):  # noqa: PTH116
            os.chmod(path, mode | TASK_STDIN)  # noqa: PTH101
