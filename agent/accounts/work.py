"""Find out whose work a process belongs to."""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

import psutil

from agent.os_level.processes import marked_container
from mesos_py.base.procfs import read_file


def owner_of(pid: int, owners: Mapping[str, str], *, has_cgroups: bool) -> str | None:
    """Return the principal that owns a process's container, or None outside all containers. Blocks.

    `owners` maps the IDs of the agent's containers to their principals. The cgroups and the ID of
    an `exec` session contain the ID of its task's container.
    """
    marks = ""
    with contextlib.suppress(OSError, psutil.Error):
        # A process can set any variable, so the environment counts only without cgroups.
        marks = _cgroups_of(pid) if has_cgroups else _inherited_container_id(pid)
    return next((owner for container_id, owner in owners.items() if container_id in marks), None)


def _cgroups_of(pid: int) -> str:
    return read_file(f"/proc/{pid}/cgroup").decode(errors="replace")


def _inherited_container_id(pid: int) -> str:
    # A program that changes its title overwrites its environment in /proc, so ask its parents too.
    family = (pid, *(each.pid for each in psutil.Process(pid).parents()))
    return next(filter(None, map(marked_container, family)), "")
