"""Write the OpenSSH configuration that makes NAME.mesos a host."""

from __future__ import annotations

import errno
import os
import shlex
import stat
import subprocess
from collections.abc import Sequence
from pathlib import Path

from mesos_py.base.atomic_files import write_atomically
from mesos_py.errors import HostNotReady, InvalidValue


class SshFiles:
    """The files below ~/.ssh for one domain. The methods raise MesosPyError or OSError."""

    def __init__(self, domain: str) -> None:
        self._domain = domain
        self.main = Path.home() / ".ssh" / "config"
        self.own = self.main.with_name("mesos-py") / f"{domain}.conf"
        self.key = self.own.with_suffix(".key")
        self.public_key = self.own.with_suffix(".key.pub")
        self.include = f"Include {_quoted(str(self.own))}"

    def install(self, proxy: Sequence[str], user: str) -> None:
        """Create the key and the domain's file, and include the file in the user's own."""
        text = self._text(proxy, user)
        for each in (self.main.parent, self.own.parent):
            each.mkdir(0o700, exist_ok=True)
        if not (self.key.exists() and self.public_key.exists()):
            self._create_key()
        write_atomically(self.own, text, mode=0o600)
        if not any(map(self._is_include, lines := self._main_lines())):
            # Below a Host line, an Include would apply to that host only.
            self._write_main([os.fsencode(f"{self.include}\n"), *lines], "add")

    def remove(self) -> None:
        """Undo `install`."""
        if any(map(self._is_include, lines := self._main_lines())):
            self._write_main([each for each in lines if not self._is_include(each)], "remove")
        for each in (self.own, self.key, self.public_key):
            each.unlink(missing_ok=True)

    def _text(self, proxy: Sequence[str], user: str) -> str:
        if not (command := shlex.join(proxy)).isprintable():
            raise InvalidValue("ProxyCommand", command, "must be one line of text")
        key, command = (each.replace("%", "%%") for each in (str(self.key), command))
        return f"""\
# Written by `mesos-py ssh setup`, which replaces this file.
Host *.{self._domain}
    User {_quoted(user)}
    IdentityFile {_quoted(key)}
    IdentitiesOnly yes
    PubkeyAuthentication yes
    PreferredAuthentications publickey
    # The proxy verifies the task's agent, and each connection has a new host key.
    StrictHostKeyChecking no
    UserKnownHostsFile /dev/null
    UpdateHostKeys no
    LogLevel ERROR
    # A shared connection would go on leading to an earlier task of the same name.
    ControlPath none
# A quote in a name, as from a hostile Git URL, must not reach the shell.
Match originalhost "*.{self._domain},!*'*" user "*,!*'*"
    ProxyCommand {command} -- '%r' '%n'
"""

    def _create_key(self) -> None:
        self.key.unlink(missing_ok=True)
        command = [
            "ssh-keygen",
            "-q",
            "-t",
            "ed25519",
            "-N",
            "",
            "-C",
            "mesos-py",
            "-f",
            str(self.key),
        ]
        try:
            subprocess.run(command, stdin=subprocess.DEVNULL, check=True)
        except OSError, subprocess.CalledProcessError:
            raise HostNotReady("program", "ssh-keygen", "failed; is OpenSSH installed?") from None

    def _is_include(self, line: bytes) -> bool:
        return line.strip() == os.fsencode(self.include)

    def _main_lines(self) -> list[bytes]:
        return self.main.read_bytes().splitlines(keepends=True) if self.main.exists() else []

    def _write_main(self, lines: list[bytes], verb: str) -> None:
        try:
            mode = stat.S_IMODE(self.main.stat().st_mode) if self.main.exists() else 0o600
            if not mode & stat.S_IWUSR:
                raise PermissionError(errno.EACCES, "is read-only")
            # The file may be a link into a repository of dotfiles.
            write_atomically(self.main.resolve(), b"".join(lines), mode=mode)
        except OSError as error:
            reason = f"{error.strerror}; {verb} its first line yourself: {self.include}"
            raise HostNotReady("file", str(self.main), reason) from None


def _quoted(text: str) -> str:
    if '"' in text or not text.isprintable():
        raise InvalidValue("ssh_config", text, "must be one line without double quotes")
    return f'"{text}"'
