"""Run commands on a host through the caller's own `ssh`, and as root through `sudo`."""

from __future__ import annotations

import contextlib
import functools
import os
import pwd
import re
import shlex
import shutil
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, Any, Final

import click
import psutil

from mesos_py.errors import InvalidValue, MesosPyError, Refused, Unavailable
from mesos_py.security.directory.configs import is_loopback

THIS_HOST: Final = "localhost"
_PASSWORD_ATTEMPTS: Final = 3
# sudo exits with 1 for every failure, so only its message shows that a password could help.
_WANTS_PASSWORD: Final = re.compile("password|authenticat", re.IGNORECASE)
# The line before a stream of data. A login script may print other text first.
_DATA_MARK: Final = "mesos-py-data"


def checked_destination(field: str, text: str) -> str:
    """Return a destination that `ssh` cannot mistake for an option. Raises InvalidValue."""
    if not re.fullmatch(r"[\w:\[][\w.@:/\[\]\\+-]*", text):
        raise InvalidValue(field, text, "must be HOST, USER@HOST or an alias in ~/.ssh/config")
    return text


def own_addresses() -> set[str]:
    """Return the addresses of this machine."""
    return {each.address for device in psutil.net_if_addrs().values() for each in device}


def resolve_here(name: str) -> set[str]:
    """Return the addresses that a name has on this machine. A loopback name has all of them."""
    with contextlib.suppress(OSError, UnicodeError):
        found = {str(each[4][0]) for each in socket.getaddrinfo(name, None)}
        return own_addresses() if any(map(is_loopback, found)) else found
    return set()


def is_this_host(destination: str) -> bool:
    """Return whether a destination without a user is this machine."""
    if destination.lower() in (THIS_HOST, socket.gethostname().lower()):
        return True
    return "@" not in destination and not own_addresses().isdisjoint(resolve_here(destination))


class Connection:
    """A way to run commands on one host. `passwords` are the sudo passwords typed so far."""

    def __init__(self, destination: str, passwords: list[str]) -> None:
        self.destination = destination
        self._passwords = passwords
        self._sudo: tuple[str, ...] = ()
        self._password_line = b""
        self._has_tried_root = False
        self._failure: MesosPyError | None = None

    def close(self) -> None:
        """End the connection."""

    def host_names(self) -> list[str]:
        """Return the names and addresses by which the caller reaches the host."""
        raise NotImplementedError

    def _start(self, command: Sequence[str], **streams: Any) -> subprocess.Popen[bytes]:
        raise NotImplementedError

    def resolve(self, name: str) -> set[str]:
        """Return the addresses that a name has on this host."""
        output = self.run("sh", "-c", 'getent ahosts "$0" || true', name)
        return set(re.findall(r"^(\S+) +STREAM", output, re.M))

    def become_root(self) -> None:
        """Find out how to run commands as root, only once. Raises Refused or Unavailable."""
        if not self._has_tried_root:
            self._has_tried_root = True
            try:
                self._find_sudo()
            except (Refused, Unavailable) as error:
                self._failure = error
        if self._failure is not None:
            raise self._failure

    def run(self, *command: str, data: bytes = b"") -> str:
        """Run a command with `data` as its input, and return its output. Raises Unavailable."""
        # A pipe would stay open for as long as the shared connection or its ProxyCommand runs.
        with tempfile.TemporaryFile() as file:
            with self._start(command, stdin=subprocess.PIPE, stdout=file, stderr=file) as process:
                process.communicate(data)
            return _output_of(process, file)

    def run_as_root(self, *command: str, data: bytes = b"") -> str:
        """Run a command like `run`, but as root. Call `become_root` first."""
        return self.run(*self._as_root(command), data=self._password_line + data)

    def pipe_as_root(self, script: str, target: Connection, target_script: str) -> None:
        """Feed the output of a script on this host to a script on `target`. Raises Unavailable."""
        sending = self._as_root(("sh", "-ec", f"echo; echo {_DATA_MARK}; {script}"))
        receiving = target._as_root(("sh", "-ec", target_script))
        pipe = subprocess.PIPE
        with tempfile.TemporaryFile() as sender_log, tempfile.TemporaryFile() as receiver_log:
            with (
                self._start(sending, stdin=pipe, stdout=pipe, stderr=sender_log) as sender,
                contextlib.suppress(BrokenPipeError),
                target._start(
                    receiving, stdin=pipe, stdout=receiver_log, stderr=receiver_log
                ) as to,
            ):
                assert sender.stdin is not None
                assert sender.stdout is not None
                assert to.stdin is not None
                with sender.stdin:
                    sender.stdin.write(self._password_line)
                to.stdin.write(target._password_line)
                if f"{_DATA_MARK}\n".encode() in sender.stdout:
                    shutil.copyfileobj(sender.stdout, to.stdin)
            # Either failure causes the other, so report both.
            failures = []
            for host, process, log in ((target, to, receiver_log), (self, sender, sender_log)):
                try:
                    _output_of(process, log)
                except Unavailable as error:
                    failures.append(f"on {host.destination}: {error.message}")
        if failures:
            raise Unavailable("\n".join(failures))

    def has_file(self, path: str) -> bool:
        """Return whether a regular file exists on this host."""
        return "file=0" in self.run_as_root("sh", "-c", 'test -f "$0"; echo file=$?', path)

    def _as_root(self, command: Sequence[str]) -> tuple[str, ...]:
        # Root may be unable to read a home directory on NFS.
        return (*self._sudo, "env", "-C", "/", *command)

    def _find_sudo(self) -> None:
        if "uid=0(" in self.run("id"):
            return
        # With -k, sudo ignores cached credentials. It then either always or never reads a password
        # from standard input, so the password cannot end up as the input of a command.
        self._sudo = ("env", "LC_ALL=C", "sudo", "-k", "-n")
        if _WANTS_PASSWORD.search(problem := self._try_sudo()):
            self._sudo = (*self._sudo[:-1], "-S", "-p", "")
            for known in [*self._passwords[-1:], *[None] * _PASSWORD_ATTEMPTS]:
                if known is None:
                    self._passwords.append(self._ask_password(problem))
                self._password_line = f"{self._passwords[-1]}\n".encode()
                if not _WANTS_PASSWORD.search(problem := self._try_sudo()):
                    break
        if problem:
            raise Refused(f"cannot run commands as root: {problem}")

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


class Local(Connection):
    """This machine, which needs no SSH."""

    def host_names(self) -> list[str]:
        return [socket.gethostname()] if self.destination == THIS_HOST else [self.destination]

    def _start(self, command: Sequence[str], **streams: Any) -> subprocess.Popen[bytes]:
        # As over SSH, the caller's variables must not configure the daemons.
        env = {"PATH": os.environ.get("PATH", os.defpath), "LANG": "C.UTF-8"}
        return subprocess.Popen(command, env=env, **streams)


class Ssh(Connection):
    """One SSH connection that all commands share, so that the caller authenticates only once."""

    def __init__(self, destination: str, passwords: list[str]) -> None:
        super().__init__(destination, passwords)
        self._caller = _sudo_caller()
        # TMPDIR can be too long for the path of a socket.
        self._directory = Path(tempfile.mkdtemp(dir="/tmp"))
        if self._caller:
            os.chown(self._directory, self._caller["user"], self._caller["group"])
        options = (
            *("ControlMaster=auto", f'ControlPath="{self._directory}/ssh"', "ControlPersist=10m"),
            *("ConnectTimeout=30", "ServerAliveInterval=30"),
            *("RemoteCommand=none", "ClearAllForwardings=yes"),
        )
        self._ssh = ["ssh", "-T", *(f"-o{each}" for each in options)]

    def close(self) -> None:
        with contextlib.suppress(FileNotFoundError):
            self._control("-Oexit")
        shutil.rmtree(self._directory, ignore_errors=True)

    def host_names(self) -> list[str]:
        configured = re.findall(r"^hostname (.+)", self._control("-G"), re.M)
        output = self.run("sh", "-c", "echo connection $SSH_CONNECTION")
        return [*configured, *re.findall(r"connection \S+ \d+ (\S+)", output)]

    def _start(self, command: Sequence[str], **streams: Any) -> subprocess.Popen[bytes]:
        argv = [*self._ssh, self.destination, shlex.join(command)]
        try:
            return subprocess.Popen(argv, **streams, **self._caller)
        except FileNotFoundError:
            raise Unavailable("ssh is not on PATH; install OpenSSH's client") from None

    def _control(self, option: str) -> str:
        argv = [*self._ssh, option, self.destination]
        options = {"input": "", "capture_output": True, "text": True, **self._caller}
        return str(subprocess.run(argv, check=False, **options).stdout)


@contextlib.contextmanager
def connections() -> Iterator[Callable[[str], Connection]]:
    """Yield a function that returns the connection to a destination."""
    passwords: list[str] = []
    with contextlib.ExitStack() as stack:

        @functools.cache
        def connect(destination: str) -> Connection:
            kind = Local if is_this_host(destination) else Ssh
            return stack.enter_context(contextlib.closing(kind(destination, passwords)))

        yield connect


def _output_of(process: subprocess.Popen[bytes], log: IO[bytes]) -> str:
    log.seek(0)
    output = log.read().decode(errors="replace").strip()
    if status := process.wait():
        raise Unavailable(output or f"the command exited with status {status}")
    return output


def _sudo_caller() -> dict[str, Any]:
    """Return the arguments of Popen that run `ssh` as the person who typed `sudo`, if any.

    That person has the keys and the accounts on the other hosts, which root usually lacks.
    """
    if os.geteuid() != 0 or not int(os.environ.get("SUDO_UID", "0")):
        return {}
    entry = pwd.getpwuid(int(os.environ["SUDO_UID"]))
    env = {**os.environ, "HOME": entry.pw_dir, "USER": entry.pw_name, "LOGNAME": entry.pw_name}
    # sudo removes the address of the SSH agent from its command's variables, but not from its own.
    for parent in psutil.Process().parents():
        with contextlib.suppress(psutil.Error, KeyError):
            env.setdefault("SSH_AUTH_SOCK", parent.environ()["SSH_AUTH_SOCK"])
    groups = os.getgrouplist(entry.pw_name, entry.pw_gid)
    return {"user": entry.pw_uid, "group": entry.pw_gid, "extra_groups": groups, "env": env}
