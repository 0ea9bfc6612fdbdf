"""The heartbeat file, which records on which machine and until when the agent last ran.

After a reboot, the recorded machine distinguishes the agent from a clone, and the recorded time
serves as the end time of its tasks. The agent also works without the file, so a damaged or newer
file is ignored.
"""

from __future__ import annotations

import hashlib
import json
import math
import os
from pathlib import Path
from typing import Final, NamedTuple

from agent.checkpoint.clones import origin_of
from agent.checkpoint.store import boot_id
from mesos_py.base.clock import Now
from mesos_py.formats import FORMAT_KEY, UnsupportedFormat, pop_format
from mesos_py.telemetry import logs

log = logs.get("agent.checkpoint")

NAME: Final = "heartbeat.json"
FORMAT: Final = 1
INTERVAL_S: Final = 10.0
# The file is padded to one disk sector, because overwriting a sector in place is atomic and works
# on a full disk.
_SIZE: Final = 512


class Machine(NamedTuple):
    """The identifiers of a host during one boot. `ip` and `hardware` are empty if unknown."""

    boot_id: str
    origin: str
    ip: str
    hardware: str

    def is_same_as(self, earlier: Machine) -> bool:
        """Return whether `earlier` has the same host and work directory, even across a reboot."""
        if self.boot_id == earlier.boot_id:
            return self.origin == earlier.origin
        # Two running hosts cannot share an IP address or hardware ID, so a match means that the
        # same host has rebooted.
        same_ip = bool(self.ip) and self.ip == earlier.ip
        return same_ip or (bool(self.hardware) and self.hardware == earlier.hardware)


class Heartbeat(NamedTuple):
    """A record that the agent was running on `machine` at `time`."""

    machine: Machine
    time: Now


def this_machine(work_dir: Path, ip: str | None) -> Machine:
    """Identify this host, whose configured address is `ip`. Raises OSError."""
    return Machine(boot_id(), origin_of(work_dir), ip or "", hardware_id(work_dir))


def hardware_id(work_dir: Path, sysfs: Path = Path("/sys")) -> str:
    """Hash the SMBIOS UUID and the MAC addresses, or return "" if either is unavailable.

    Neither is enough alone: some vendors give all boards one UUID, and some hypervisors give all
    guests one MAC address. /etc/machine-id is of no use, because it is copied with the disk.
    """
    try:
        uuid = (sysfs / "class/dmi/id/product_uuid").read_text().strip()
        # Bridges and other virtual interfaces have no `device`.
        cards = [each.parent for each in sysfs.glob("class/net/*/device")]
        addresses = sorted({(each / "address").read_text().strip() for each in cards})
        # Include the inode, so that a copy of the work directory on the same host gets another ID.
        facts = [uuid, addresses, work_dir.stat().st_ino]
    except OSError:
        return ""
    return hashlib.sha256(json.dumps(facts).encode()).hexdigest() if all(facts) else ""


def read(work_dir: Path) -> Heartbeat | None:
    """Return the last heartbeat, or None if there is no usable one."""
    path = work_dir / NAME
    try:
        content = json.loads(path.read_bytes())
        pop_format(path, content, FORMAT)
        machine = Machine(*(str(content[name]) for name in Machine._fields))
        time = Now(*(float(content[name]) for name in Now._fields))
    except FileNotFoundError:
        return None
    except (OSError, ValueError, TypeError, KeyError, UnsupportedFormat) as error:
        log.warning("ignoring an unusable heartbeat file", path=path, error=error)
        return None
    return Heartbeat(machine, time) if all(map(math.isfinite, time)) else None


def write(work_dir: Path, heartbeat: Heartbeat) -> None:
    """Store a heartbeat so that it survives a power failure. Blocks; raises OSError."""
    content = {FORMAT_KEY: FORMAT, **heartbeat.machine._asdict(), **heartbeat.time._asdict()}
    data = json.dumps(content).encode().ljust(_SIZE)
    fd = os.open(work_dir / NAME, os.O_WRONLY | os.O_CREAT | os.O_NOFOLLOW, 0o600)
    try:
        os.write(fd, data)
        if os.fstat(fd).st_size > len(data):
            os.ftruncate(fd, len(data))
        os.fdatasync(fd)
    finally:
        os.close(fd)
