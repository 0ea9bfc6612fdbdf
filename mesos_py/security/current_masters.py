"""The file from which tasks learn the cluster's current masters and CA.

A submission records both when it is made, but the master can move and the keys can be replaced
while the submission waits or runs. `setup agent` writes the file, which has no secrets.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.formats import FORMAT_KEY, pop_format

FORMAT: Final = 1
PATH: Final = Path("/etc/mesos-py/current-masters.json")


class CurrentMasters(NamedTuple):
    """The masters' HTTP addresses and the PEM CAs, for the tasks below an agent's `work_dir`."""

    addresses: Sequence[str]
    ca: str
    work_dir: str

    def encode(self) -> bytes:
        return (json.dumps({FORMAT_KEY: FORMAT, **self._asdict()}, indent=2) + "\n").encode()


def of_task(environ: Mapping[str, str]) -> CurrentMasters | None:
    """Return the file's content if `environ` belongs to a task of this host's installed agent."""
    try:
        content = json.loads(PATH.read_bytes())
    except OSError:
        return None
    pop_format(PATH, content, FORMAT)
    found = CurrentMasters(**content)
    # The host may also run another cluster, such as one from `mesos-py local`.
    return found if Path(environ.get("MESOS_SANDBOX", "")).is_relative_to(found.work_dir) else None
