"""The file from which tasks learn the cluster's current masters and CA.

A submission records both when it is made, but the master can move and the keys can be replaced
while the submission waits or runs. `setup agent` writes the file, which has no secrets.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from mesos_py.base.address import parse_address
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
    found, sandbox = _read(), Path(environ.get("MESOS_SANDBOX", ""))
    # The host may also run another cluster, such as one from `mesos-py local`.
    return found if found and sandbox.is_relative_to(found.work_dir) else None


def advice_for_root() -> str:
    """Return where an administrator who is on an agent's host must go, or "" on other hosts."""
    if (found := _read()) is None:
        return ""
    host = parse_address(found.addresses[0], "master").host
    return f"Root is an administrator only on a master, so run this command on {host}"


def _read() -> CurrentMasters | None:
    try:
        content = json.loads(PATH.read_bytes())
    except OSError:
        return None
    pop_format(PATH, content, FORMAT)
    return CurrentMasters(**content)
