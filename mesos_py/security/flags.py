"""The security flags that masters, agents and framework services share."""

from __future__ import annotations

import re
import socket
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Final, Self

from mesos_py.config import flags as config
from mesos_py.config.flags import flag
from mesos_py.config.types import config_path, json_or_path
from mesos_py.errors import HostNotReady
from mesos_py.security.identity import CA_FILE, CERT_FILE, KEY_FILE

GROUP: Final = "Security"
# The files below --security-dir that all daemons of a cluster have in common.
POLICY_DIR: Final = "policy"
ACLS_FILE: Final = "acls.json"
TOKENS_FILE: Final = "tokens.json"
CRL_FILE: Final = "crl.pem"
_IMPLIED: Final = "(default: true if security-dir is given)"


def authentication_flag(help: str) -> bool | None:
    """Declare an --authenticate-* flag, which --security-dir turns on by default."""
    return flag(None, kind=config.boolean, group=GROUP, help=f"{help} {_IMPLIED}")


def _check_host_names(names: tuple[str, ...]) -> None:
    for name in names:
        if not re.fullmatch(r"\*|[\w.-]+", name, re.ASCII):
            raise ValueError(f"{name!r} must be * or a DNS name, without a scheme or port")


@dataclass(frozen=True, kw_only=True)
class SecurityFlags:
    """The TLS, login, ACL and audit settings of a server."""

    security_dir: Path | None = flag(
        None,
        kind=config_path,
        group=GROUP,
        help=(
            "Directory from `mesos-py security init` or `issue`. Turns on TLS, authentication "
            "and ACLs; the other security flags override its parts"
        ),
    )
    insecure: bool = flag(
        False,
        kind=config.boolean,
        group=GROUP,
        help=(
            "Without security, serve everyone who can reach the ports, and allow any ip. Otherwise "
            "only the account that started the daemon and root are served, on loopback"
        ),
    )
    tls_cert_file: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="PEM certificate chain. Turns on TLS on every port",
    )
    tls_key_file: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="PEM private key, which must not be world-readable",
    )
    tls_ca_file: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="PEM authorities that verify servers and client certificates (default: the system's "
        "authorities for servers, and no client certificates)",
    )
    tls_crl_file: Path | None = flag(
        None, kind=config.path, group=GROUP, help="PEM lists of revoked client certificates"
    )
    tls_require_client_cert: str = flag(
        "grpc",
        kind=config.choice("never", "grpc", "always"),
        group=GROUP,
        help=(
            "Which ports require a client certificate if tls-ca-file is given. Otherwise HTTP "
            "accepts one and gRPC does not ask for one"
        ),
    )
    tls_allow_plaintext: str = flag(
        "never",
        kind=config.choice("never", "loopback", "always"),
        group=GROUP,
        help=(
            "Which clients may also use the HTTP ports without TLS; loopback means those on "
            "this host. They must still authenticate"
        ),
    )
    tokens: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="JSON file of the hashes of accepted bearer tokens",
    )
    acls: str | None = flag(
        None,
        kind=json_or_path,
        group=GROUP,
        help="Access control lists in the Mesos format (default: everything is allowed)",
    )
    audit_log: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="File to append changes and denials to, as JSON lines. A relative path is inside "
        "the work directory, if there is one",
    )
    http_allowed_hosts: tuple[str, ...] = flag(
        (),
        kind=config.text_list,
        check=_check_host_names,
        group=GROUP,
        help="More DNS names by which browsers may reach routes that have neither TLS nor a "
        "login, or * for any. Addresses, names without a dot and this host's name always work",
    )

    def browser_hosts(self) -> frozenset[str]:
        """Return the DNS names by which browsers may reach this server without authentication."""
        own = socket.gethostname(), getattr(self, "hostname", None) or ""
        names = (*own, *self.http_allowed_hosts)
        return frozenset(name.lower().removesuffix(".") for name in names)

    def with_security_defaults(self, work_dir: Path | None = None) -> Self:
        """Fill in the settings that --security-dir implies. Raises InvalidValue."""
        if self.audit_log is not None and work_dir is not None:
            return replace(
                self, audit_log=work_dir.absolute() / self.audit_log
            ).with_security_defaults()
        directory = self.security_dir
        if directory is None:
            return self
        if not directory.is_dir():
            raise HostNotReady("security-dir", str(directory), "is not a readable directory")
        policy = directory / POLICY_DIR
        defaults: dict[str, Any] = {
            "tls_ca_file": directory / CA_FILE,
            "tls_cert_file": directory / CERT_FILE,
            "tls_key_file": directory / KEY_FILE,
            "tls_crl_file": policy / CRL_FILE,
            "tokens": policy / TOKENS_FILE,
            "acls": str(policy / ACLS_FILE),
            **{name: True for name in vars(self) if name.startswith("authenticate_")},
        }
        return replace(self, **{k: v for k, v in defaults.items() if getattr(self, k) is None})


@dataclass(frozen=True, kw_only=True)
class DaemonSecurityFlags(SecurityFlags):
    """The security settings of masters and agents."""

    authenticate_http_readonly: bool | None = flag(
        None,
        kind=config.boolean,
        group=GROUP,
        help="Require a login for read-only routes such as /state, /files and /metrics, and "
        f"for the operator API {_IMPLIED}",
    )
    authenticate_http_readwrite: bool | None = flag(
        None,
        kind=config.boolean,
        group=GROUP,
        help="Require a login for the operator API over HTTP and gRPC, and for routes that change "
        f"state {_IMPLIED}",
    )
