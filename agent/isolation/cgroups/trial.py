"""Find out whether this host lets the agent use cgroups, by trying them."""

from __future__ import annotations

import contextlib
import os
import secrets

from agent.isolation.cgroups import layout as places
from agent.isolation.cgroups.files import MOUNTINFO, SELF_CGROUP, CgroupError
from agent.isolation.cgroups.isolator import create_controllers
from agent.isolation.cgroups.options import Options


def usable_controllers(options: Options) -> set[str]:
    """Set up and remove the cgroups of an agent, and return the names of their controllers.

    A new agent creates its own cgroups only after it has registered, which is too late to choose
    another isolator. Raises MesosPyError if that step would fail.
    """
    # The random name keeps agents that start together from removing each other's cgroups.
    name, host = f"trial-{secrets.token_hex(8)}", (MOUNTINFO.read_text(), SELF_CGROUP.read_text())
    layout = places.find(options, name, *host, privileged=os.geteuid() == 0)
    try:
        return {each.name for each in create_controllers(layout, options)}
    finally:
        # On a read-only file system this fails too, which must not hide the first error.
        with contextlib.suppress(CgroupError):
            layout.remove()
