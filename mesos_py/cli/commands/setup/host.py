"""The machine that `setup` changes. Each change is printed, and a dry run only prints it."""

from __future__ import annotations

import contextlib
import grp
import os
import pwd
import shlex
import shutil
import stat
import subprocess
import sys
import sysconfig
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import click

from mesos_py.base.atomic_files import DirectoryLock, write_atomically
from mesos_py.errors import InvalidValue, Refused, Unavailable

# The directories that systemd's ProtectHome and PrivateTmp settings hide from the services.
_HIDDEN: Final = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")


def require_visible(field: str, path: Path) -> None:
    """Raise InvalidValue for a path that systemd hides from the unprivileged services."""
    for hidden in _HIDDEN:
        if path.is_relative_to(hidden) or path.resolve().is_relative_to(hidden):
            reason = f"is under {hidden}, which services cannot see; put it under /opt or /srv"
            raise InvalidValue(field, str(path.resolve()), reason)


class Host:
    """The files, accounts and commands of this machine."""

    def __init__(self, root: Path = Path("/")) -> None:
        self.root = root
        self.etc = root / "etc/mesos-py"
        self.data = root / "var/lib/mesos-py"
        self.runtime = root / "run/mesos-py-setup"
        self.dry_run = False
        self._has_changed = False

    @contextlib.contextmanager
    def changing(self, *, dry_run: bool) -> Iterator[None]:
        """Check the prerequisites of `setup`, and lock out concurrent runs. Raises MesosPyError."""
        self.dry_run, self._has_changed = dry_run, False
        with contextlib.ExitStack() as stack:
            if not dry_run:
                self.require_systemd_and_root()
                stack.callback(os.umask, os.umask(0o022))
                stack.callback(DirectoryLock(self.runtime).release)
            yield
        if not self._has_changed:
            click.echo("Nothing needed to change.")

    def require_systemd_and_root(self) -> None:
        if os.geteuid() != 0:
            raise Refused("this command changes the system, so run it as root, or add --dry-run")
        if not (self.root / "run/systemd/system").is_dir():
            raise Refused("this host does not run systemd; see the manual installation guide")

    def announce(self, change: str) -> bool:
        """Print a planned change.

        Return True if the caller should make it, or False in a dry run.
        """
        self._has_changed = True
        click.echo(f"would {change}" if self.dry_run else change)
        return not self.dry_run

    # --- Commands and accounts -------------------------------------------------------------------

    def execute(self, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command without printing it. The command runs even in a dry run."""
        # `su` without a dash leaves the sbin directories out of the PATH.
        env = {**os.environ, "PATH": f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin"}
        try:
            return subprocess.run(
                command,
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                errors="replace",
                env=env,
                check=False,
            )
        except OSError as error:
            return subprocess.CompletedProcess(command, 127, "", str(error))

    def run(self, *command: str) -> None:
        """Run a command that changes the host. Raises Unavailable if it fails."""
        if (
            self.announce(f"run {shlex.join(command)}")
            and (done := self.execute(*command)).returncode
        ):
            raise Unavailable(f"`{shlex.join(command)}` failed: {done.stderr or done.stdout}")

    def group_id(self, group: str) -> int | None:
        """Return the ID of a group, or None if the group does not exist."""
        try:
            return grp.getgrnam(group).gr_gid
        except KeyError:
            return None

    def add_account(self, name: str) -> None:
        """Create a system user and a group of the same name, unless they exist."""
        if self.group_id(name) is None:
            self.run("groupadd", "--system", name)
        try:
            pwd.getpwnam(name)
        except KeyError:
            options = ("--gid", name, "--home-dir", str(self.data), "--shell", "/usr/sbin/nologin")
            self.run("useradd", "--system", *options, name)

    def program(self) -> Path:
        """Return the path of `mesos-py`, which services and tasks must be able to run."""
        program = Path(sysconfig.get_path("scripts"), "mesos-py")
        for path in (program, Path(sys.executable), Path(__file__)):
            self.require_public("installation", path)
        return program

    def require_public(self, field: str, path: Path) -> None:
        """Raise InvalidValue unless an unprivileged service can read the file."""
        real = path.resolve()
        require_visible(field, path)
        for each in (real, *real.parents):
            if not each.stat().st_mode & (stat.S_IXOTH if each.is_dir() else stat.S_IROTH):
                reason = "is closed to other users; run chmod -R o+rX on the installation"
                raise InvalidValue(field, str(each), reason)

    # --- Files -----------------------------------------------------------------------------------

    def read(self, path: Path) -> bytes:
        """Return the content of a file, which is empty if the file does not exist."""
        try:
            return path.read_bytes()
        except FileNotFoundError:
            return b""

    def has(self, path: Path, data: bytes, group: str | None) -> bool:
        """Return whether a file already has the content and permissions that `write` would set."""
        return self._has_access(path, _file_mode(group), group) and self.read(path) == data

    def write(self, path: Path, data: bytes, group: str | None = None) -> None:
        """Write a world-readable file. With `group`, only root and that group can read the file."""
        if not self.has(path, data, group) and self.announce(f"write {path}"):
            write_atomically(path, data, mode=0o600, durable=True)
            self._set_access(path, _file_mode(group), group)

    def link(self, path: Path, target: Path) -> None:
        """Create a symbolic link, unless the path is taken by a file that exists."""
        is_taken = path.exists() or (path.is_symlink() and path.readlink() == target)
        if not is_taken and self.announce(f"link {path} to {target}"):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.unlink(missing_ok=True)
            path.symlink_to(target)

    def make_directory(self, path: Path, group: str | None = None) -> None:
        """Create a world-readable directory. With `group`, only root and that group have access."""
        mode = {None: 0o755, "root": 0o700}.get(group, 0o750)
        if not self._has_access(path, mode, group) and self.announce(f"create {path}"):
            path.mkdir(mode, parents=True, exist_ok=True)
            self._set_access(path, mode, group)

    def remove(self, path: Path) -> None:
        """Remove a file or a whole directory, if it exists."""
        if os.path.lexists(path) and self.announce(f"remove {path}"):
            if path.is_dir() and not path.is_symlink():
                shutil.rmtree(path)
            else:
                path.unlink()

    def _has_access(self, path: Path, mode: int, group: str | None) -> bool:
        if not path.exists() or stat.S_IMODE(path.stat().st_mode) != mode:
            return False
        return group is None or path.stat().st_gid == self.group_id(group)

    def _set_access(self, path: Path, mode: int, group: str | None) -> None:
        if group is not None and (group_id := self.group_id(group)) is not None:
            os.chown(path, os.geteuid(), group_id)
        path.chmod(mode)


def _file_mode(group: str | None) -> int:
    return {None: 0o644, "root": 0o600}.get(group, 0o640)


pass_host: Final = click.make_pass_decorator(Host, ensure=True)
