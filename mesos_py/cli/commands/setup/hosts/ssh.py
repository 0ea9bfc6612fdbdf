"""Run commands on a host through the caller's own `ssh`, and as root through `sudo`."""

from __future__ import annotations

import re
import shlex
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final

import click

from mesos_py.errors import InvalidValue, Refused, Unavailable

_PASSWORD_ATTEMPTS: Final = 3
# sudo exits with 1 for every failure, so only its message shows that a password could help.
_WANTS_PASSWORD: Final = re.compile("password|authenticat", re.IGNORECASE)


def checked_destination(field: str, text: str) -> str:
    """Return a destination that `ssh` cannot mistake for an option. Raises InvalidValue."""
    if not re.fullmatch(r"[\w:\[][\w.@:/\[\]\\+-]*", text):
        raise InvalidValue(field, text, "must be HOST, USER@HOST or an alias in ~/.ssh/config")
    return text


class Connection:
    """One SSH connection that all commands share, so that the caller authenticates only once."""

    def __init__(self, destination: str, control_socket: Path) -> None:
        self.destination = destination
        options = (
            *("ControlMaster=auto", f'ControlPath="{control_socket}"', "ControlPersist=10m"),
            *("ConnectTimeout=30", "ServerAliveInterval=30"),
            *("RemoteCommand=none", "ClearAllForwardings=yes"),
        )
        self._ssh = ["ssh", "-T", *(f"-o{each}" for each in options)]
        self._sudo: tuple[str, ...] = ()
        self._password_line = b""

    def close(self) -> None:
        self._control("-Oexit")

    def host_names(self) -> list[str]:
        """Return the host name that `ssh` connects to, and the address at which it arrives."""
        configured = re.findall(r"^hostname (.+)", self._control("-G"), re.M)
        output = self.run("sh", "-c", "echo connection $SSH_CONNECTION")
        return [*configured, *re.findall(r"connection \S+ \d+ (\S+)", output)]

    def resolve(self, name: str) -> set[str]:
        """Return the addresses that a name has on this host."""
        output = self.run("sh", "-c", 'getent ahosts "$0" || true', name)
        return set(re.findall(r"^(\S+) +STREAM", output, re.M))

    def become_root(self, passwords: list[str]) -> None:
        """Find out how to run commands as root. Raises Refused or Unavailable.

        If `sudo` needs a password, try the last of `passwords`, and then ask and append the answer.
        """
        if "uid=0(" in self.run("id"):
            return
        # With -k, sudo ignores cached credentials. It then either always or never reads a password
        # from standard input, so the password cannot end up as the input of a command.
        self._sudo = ("env", "LC_ALL=C", "sudo", "-k", "-n")
        if _WANTS_PASSWORD.search(problem := self._try_sudo()):
            self._sudo = (*self._sudo[:-1], "-S", "-p", "")
            for known in [*passwords[-1:], *[None] * _PASSWORD_ATTEMPTS]:
                if known is None:
                    passwords.append(self._ask_password(problem))
                self._password_line = f"{passwords[-1]}\n".encode()
                if not _WANTS_PASSWORD.search(problem := self._try_sudo()):
                    break
        if problem:
            raise Refused(f"cannot run commands as root: {problem}")

    def run(self, *command: str, data: bytes = b"") -> str:
        """Run a command with `data` as its input, and return its output. Raises Unavailable."""
        # A pipe would stay open for as long as the shared connection or its ProxyCommand runs.
        with tempfile.TemporaryFile() as file:
            argv = [*self._ssh, self.destination, shlex.join(command)]
            done = subprocess.run(argv, input=data, stdout=file, stderr=file, check=False)
            file.seek(0)
            output = file.read().decode(errors="replace").strip()
        if done.returncode:
            raise Unavailable(output or f"ssh exited with status {done.returncode}")
        return output

    def run_as_root(self, *command: str, data: bytes = b"") -> str:
        """Run a command like `run`, but as root. Call `become_root` first."""
        # Root may be unable to read a home directory on NFS.
        in_root = ("env", "-C", "/", *command)
        return self.run(*self._sudo, *in_root, data=self._password_line + data)

    def has_file(self, path: str) -> bool:
        """Return whether a regular file exists on this host."""
        return "file=0" in self.run_as_root("sh", "-c", 'test -f "$0"; echo file=$?', path)

    def _try_sudo(self) -> str:
        try:
            # A PAM module may admit the user without reading the password, although -n failed.
            if "input=unread" in self.run_as_root("sh", "-c", "read -r x; echo input=${x:+unread}"):
                self._password_line = b""
        except Unavailable as error:
            return error.message
        return ""

    def _ask_password(self, problem: str) -> str:
        if sys.stdin.isatty():
            prompt = f"sudo password on {self.destination}"
            return str(click.prompt(prompt, hide_input=True, err=True))
        if not (line := sys.stdin.readline()):
            raise Refused(f"{problem}; use a terminal, or send the password to standard input")
        return line.removesuffix("\n")

    def _control(self, option: str) -> str:
        argv = [*self._ssh, option, self.destination]
        return subprocess.run(argv, input="", capture_output=True, text=True, check=False).stdout
