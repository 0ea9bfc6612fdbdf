"""A systemd service that `setup` installs, starts, verifies and removes."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Mapping
from importlib import resources
from pathlib import Path
from typing import Final

import click

from mesos_py.cli.commands.setup.host import Host
from mesos_py.errors import Conflict, InvalidValue, Unavailable

# The first line of the systemd units and configuration files that `setup` may replace and remove.
MARK: Final = "# Written by `mesos-py setup`."
MANUAL: Final = (
    "is from a manual installation, which `mesos-py setup` does not change; follow "
    '"Move to setup" in docs/operations/manual-install.md'
)
_POLL_S: Final = 0.5
_MAX_RESTARTS: Final = 3
# systemd logs these lines for each task that outlives the agent.
_TASK_NOTICE: Final = re.compile("remains running|left-over process|indicates unclean termination")


def shipped(name: str) -> str:
    """Return a file that ships in the package."""
    return (resources.files(__package__) / "files" / name).read_text()


def unit_path(field: str, path: Path) -> str:
    """Return a path as text for a systemd unit.

    Raises InvalidValue if it has special characters.
    """
    if not re.fullmatch(r"/[\w/.+@-]+", str(path), re.ASCII):
        reason = "must be an absolute path of letters, digits and /._+@-"
        raise InvalidValue(field, str(path), reason)
    return str(path)


def require_ours(host: Host, path: Path) -> None:
    """Raise Conflict if a file exists that `setup` did not write."""
    if path.exists() and MARK.encode() not in host.read(path):
        raise Conflict(f"{path} {MANUAL}")


class Service:
    """The systemd service mesos-py-KIND, and its private directory /etc/mesos-py/KIND."""

    def __init__(self, host: Host, kind: str, account: str) -> None:
        self.host = host
        self.kind = kind
        self.account = account
        self.name = f"mesos-py-{kind}"
        self.directory = host.etc / kind
        self.unit_file = host.root / f"etc/systemd/system/{self.name}.service"
        # Record a pending restart in a file, so that the next `setup` run restarts the service if
        # this run is interrupted.
        self._restart_marker = host.runtime / f"{kind}.restart"
        self._needs_restart = self._restart_marker.exists()
        require_ours(host, self.unit_file)

    def write_unit(self, replacements: Mapping[str, str]) -> None:
        """Create the account and the private directory, and install the systemd unit."""
        self.host.add_account(self.account)
        self.host.make_directory(self.host.etc)
        self.host.make_directory(self.host.data)
        self.host.make_directory(self.directory, self.account)
        text = shipped(self.unit_file.name)
        # Drop the header comment of the packaged unit file, which describes a manual installation.
        text = text[text.index("[Unit]") :]
        for old, new in replacements.items():
            text = text.replace(old, new)
        header = f"{MARK} Make changes with `systemctl edit {self.name}`.\n"
        self.write(self.unit_file, (header + text).encode(), private=False)

    def write(self, path: Path, data: bytes, *, private: bool = True) -> None:
        """Write a file that the service reads at start-up, and request a restart if it changed."""
        group = self.account if private else None
        if not self.host.has(path, data, group):
            self.request_restart()
            self.host.write(path, data, group)

    def request_restart(self) -> None:
        self._needs_restart = True
        if not self.host.dry_run:
            self._restart_marker.touch()

    @property
    def is_active(self) -> bool:
        return self._properties().get("ActiveState") == "active"

    @property
    def will_start(self) -> bool:
        """Whether `start` would start a new process."""
        return self._needs_restart or not self.is_active

    def start(self) -> None:
        """Enable and start the service. Restart a running service only if its files changed."""
        if self._properties().get("UnitFileState") != "enabled":
            self.host.run("systemctl", "enable", self.name)
        if self.will_start:
            self.host.run("systemctl", "daemon-reload")
            self.host.run("systemctl", "restart", self.name)
        if not self.host.dry_run:
            self._restart_marker.unlink(missing_ok=True)

    def wait_until(
        self, done: Callable[[], object], goal: str, wait_s: float, hint: str = ""
    ) -> None:
        """Wait until `done` returns true.

        On failure, show the service's log and raise Unavailable. A timeout's message has `hint`.
        """
        deadline_s = time.monotonic() + wait_s
        max_restarts = int(self._properties().get("NRestarts", 0)) + _MAX_RESTARTS
        while not done():
            state = self._properties()
            if (
                state.get("ActiveState") == "failed"
                or int(state.get("NRestarts", 0)) >= max_restarts
            ):
                problem, hint = f"exited before it could {goal}", ""
            elif time.monotonic() > deadline_s:
                problem = f"did not {goal} within {wait_s:g} s"
            else:
                time.sleep(_POLL_S)
                continue
            log = self.host.execute("journalctl", "--unit", self.name, "-n", "1000", "-o", "cat")
            lines = [each for each in log.stdout.splitlines() if not _TASK_NOTICE.search(each)]
            click.echo("\n".join(lines[-15:]), err=True)
            raise Unavailable(f"{self.name} {problem}; its log is above{hint and f'. {hint}'}")

    def stop(self) -> None:
        """Stop and disable the service, if it is installed."""
        if self.unit_file.exists():
            self.host.run("systemctl", "disable", "--now", self.name)

    def remove(self) -> None:
        """Remove the systemd unit and the private directory of a stopped service."""
        self.host.remove(self.directory)
        if self.unit_file.exists():
            self.host.remove(self.unit_file)
            self.host.run("systemctl", "daemon-reload")

    def _properties(self) -> dict[str, str]:
        names = "--property=ActiveState,UnitFileState,NRestarts"
        lines = self.host.execute("systemctl", "show", names, self.name).stdout.splitlines()
        return dict(line.split("=", 1) for line in lines if "=" in line)
