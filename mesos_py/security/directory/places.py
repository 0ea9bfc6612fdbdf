"""Where the security directory of a cluster from `setup` is."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from mesos_py.security.logins import lookup

# The directory on each master, with the cluster's keys.
ON_MASTER: Final = Path("/etc/mesos-py/cluster")
# The directory of a person who runs `setup hosts`. It borrows the keys while a command runs.
PERSONAL: Final = Path("~/mesos-py-cluster")
HOSTS_FILE: Final = "hosts.json"


def default_directory(*, is_new_master: bool = False) -> Path:
    """Return the security directory of a command that names none. It may not exist."""
    if ON_MASTER.exists() and os.geteuid() == 0:
        return ON_MASTER
    personal = PERSONAL.expanduser()
    is_master = lookup.is_root_on_master() or (is_new_master and os.geteuid() == 0)
    return ON_MASTER if is_master and not personal.exists() else personal
