"""`hosts.json` in the security directory, which records how to reach each host of the cluster."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from mesos_py.base.atomic_files import write_durably
from mesos_py.cli.commands.setup.hosts.ssh import checked_destination
from mesos_py.config import fields, textfiles
from mesos_py.formats import FORMAT_KEY, pop_format

FORMAT: Final = 1


@dataclass
class Entry:
    """The record of one host."""

    ssh: str
    is_agent: bool
    # The release with which the host was last set up, or "" if no setup has succeeded.
    release: str = ""


class Inventory:
    """The hosts by their names in the cluster. The constructor raises InvalidValue."""

    def __init__(self, directory: Path) -> None:
        self._path = directory / "hosts.json"
        self.hosts: dict[str, Entry] = {}
        if not self._path.exists():
            return
        source = str(self._path)
        content = textfiles.parse_json("hosts", textfiles.read_text("hosts", source), source=source)
        pop_format(source, content, FORMAT)
        listed = fields.json_object(source, content).get("hosts")
        for name, value in fields.json_object(f"{source}: hosts", listed).items():
            entry = fields.json_object(where := f"{source}: {name}", value)
            self.hosts[name] = Entry(
                checked_destination(
                    f"{where}.ssh", fields.string(f"{where}.ssh", entry.get("ssh"))
                ),
                fields.boolean(f"{where}.is_agent", entry.get("is_agent")),
                fields.string(f"{where}.release", entry.get("release")),
            )

    def name_of(self, given: str) -> str:
        """Return the recorded host with this name or SSH destination, or ""."""
        host = without_user(given)
        return next((k for k, v in self.hosts.items() if host in (k, without_user(v.ssh))), "")

    def destination(self, given: str) -> str:
        """Return the recorded SSH destination of a host, unless `given` has its own user."""
        name = self.name_of(given)
        return self.hosts[name].ssh if name and "@" not in given else given

    def save(self) -> None:
        hosts = {name: asdict(entry) for name, entry in self.hosts.items()}
        text = json.dumps({FORMAT_KEY: FORMAT, "hosts": hosts}, indent=2)
        write_durably(self._path, f"{text}\n".encode(), private=True)


def without_user(destination: str) -> str:
    return destination.rpartition("@")[2]
