"""Decide at start-up whom a daemon serves, and on which addresses it may listen."""

from __future__ import annotations

import os
from dataclasses import dataclass

from mesos_py.base.address import is_loopback
from mesos_py.errors import HostNotReady, InvalidValue
from mesos_py.host import socket_owners
from mesos_py.security.flags import SecurityFlags
from mesos_py.security.own_account import INSECURE_VARIABLE


@dataclass(frozen=True)
class Exposure:
    """What a daemon's settings leave unprotected.

    Attributes:
        flags: The settings, after `with_security_defaults`.
        without_login: What a peer can do without a login, such as "kill tasks".
    """

    flags: SecurityFlags
    without_login: tuple[str, ...]

    @property
    def is_secure(self) -> bool:
        """Whether all traffic is encrypted and every caller logs in."""
        return self.flags.tls_cert_file is not None and not self.without_login

    @property
    def is_owner_only(self) -> bool:
        """Whether the daemon serves only the account that started it, and root.

        A security directory counts even with some logins turned off, which is how a running cluster
        is secured step by step.
        """
        flags = self.flags
        return not (self.is_secure or flags.security_dir is not None or flags.insecure)

    def check(self, ip: str) -> None:
        """Raise InvalidValue if the daemon must not listen on `ip`."""
        if not self.is_owner_only:
            return
        if not is_loopback(ip):
            reason = (
                f"is not a loopback address, so {self._problems()}. Turn on security with "
                "--security-dir (see `mesos-py security init`), or accept that with --insecure"
            )
            raise InvalidValue("--ip", ip, reason)
        try:
            socket_owners.require_support()
        except OSError as error:
            reason = (
                f"cannot be limited to one account: {error.strerror}. Turn on security with "
                "--security-dir, or serve all accounts with --insecure"
            )
            raise HostNotReady("--ip", ip, reason) from None

    def warning(self, ip: str) -> str | None:
        """Describe what is unprotected on `ip`, if anything."""
        if self.is_secure or self.is_owner_only or (is_loopback(ip) and not self.flags.insecure):
            return None
        return (
            f"INSECURE: this daemon listens on {ip}; {self._problems()}. "
            "Run `mesos-py security init` and set --security-dir"
        )

    def _problems(self) -> str:
        problems = []
        if self.without_login:
            problems.append(f"anyone who can reach it can {', '.join(self.without_login)}")
        if self.flags.tls_cert_file is None:
            problems.append("traffic is not encrypted")
        return "; ".join(problems)


def export_insecure(flags: SecurityFlags) -> None:
    """With --insecure, let this process and its helpers connect to any account's daemon."""
    if flags.insecure:
        os.environ[INSECURE_VARIABLE] = "1"
