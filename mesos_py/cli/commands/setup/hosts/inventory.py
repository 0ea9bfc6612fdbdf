"""`hosts.json` in the security directory, which records how to reach each host of the cluster."""

from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import asdict, dataclass, replace
from pathlib import Path
from typing import Final

from mesos_py.base.atomic_files import write_durably
from mesos_py.cli.commands.setup.hosts.ssh import checked_destination
from mesos_py.config import fields, textfiles
from mesos_py.formats import FORMAT_KEY, pop_format
from mesos_py.security.directory.places import HOSTS_FILE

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
        self._path = directory / HOSTS_FILE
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

    def adopt(self, masters: Sequence[Inventory]) -> bool:
        """Take the hosts from the masters' lists, and return whether that changed anything.

        The caller's own ways to reach the hosts stay.
        """
        found = {name: entry for each in reversed(masters) for name, entry in each.hosts.items()}
        for name in found.keys() & self.hosts.keys():
            found[name] = replace(found[name], ssh=self.hosts[name].ssh)
        is_changed = bool(found) and found != self.hosts
        self.hosts = found or self.hosts
        return is_changed

    def save_for_master(self, directory: Path) -> None:
        """Write the list to a master's directory, without the caller's own users and aliases."""
        if self.hosts:
            theirs = Inventory(directory)
            theirs.hosts = {name: replace(entry, ssh=name) for name, entry in self.hosts.items()}
            theirs.save()

    def save(self) -> None:
        hosts = {name: asdict(entry) for name, entry in self.hosts.items()}
        text = json.dumps({FORMAT_KEY: FORMAT, "hosts": hosts}, indent=2)
        write_durably(self._path, f"{text}\n".encode(), private=True)


def without_user(destination: str) -> str:
    return destination.rpartition("@")[2]
