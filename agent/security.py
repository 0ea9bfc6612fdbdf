"""The agent's security flags, and the objects that they configure."""

from __future__ import annotations

from dataclasses import dataclass, replace
from pathlib import Path
from typing import TYPE_CHECKING, Self

from mesos_py.base.address import Address, parse_address
from mesos_py.config import flags as config
from mesos_py.config.flags import flag
from mesos_py.config.types import json_or_path
from mesos_py.errors import InvalidValue
from mesos_py.security.authenticator import basic_header
from mesos_py.security.exposure import Exposure
from mesos_py.security.flags import GROUP, DaemonSecurityFlags, authentication_flag
from mesos_py.security.guard import Guard, Realm, operator_realms
from mesos_py.security.identity import Identity, parse_credential
from mesos_py.security.known_masters import KnownMasters
from mesos_py.security.logins import lookup
from mesos_py.security.reloading import is_world_readable, json_setting
from mesos_py.security.tls.contexts import CA_FIELD, CERT_FIELD, KEY_FIELD, read_pem

if TYPE_CHECKING:
    from mesos_py.security.joining.renewal import Renewal


def _check_inline_credential(given: str) -> None:
    # A file may be a pipe, so it is read only once, at start-up.
    if given.lstrip().startswith("{"):
        try:
            parse_credential(given, "the inline JSON")
        except InvalidValue as error:
            raise ValueError(error.reason) from None


@dataclass(frozen=True, kw_only=True)
class AgentSecurityFlags(DaemonSecurityFlags):
    """The authentication settings of an agent."""

    credential: str | None = flag(
        None,
        kind=json_or_path,
        check=_check_inline_credential,
        secret=True,
        group=GROUP,
        help='Login at the master, as {"principal": ..., "secret": ...} (default: the certificate)',
    )
    renew_from: tuple[str, ...] = flag(
        (),
        kind=config.text_list,
        group=GROUP,
        help="HTTP addresses (host:port) of the masters that renew a certificate from "
        "`mesos-py setup agent`",
    )
    login_socket: Path = flag(
        lookup.SOCKET,
        kind=config.path,
        group=GROUP,
        help="Where Unix accounts log in, once the policy has login hosts",
    )
    http_credentials: str | None = flag(
        None,
        kind=json_or_path,
        secret=True,
        group=GROUP,
        help="Principals and their secrets, for Basic authentication at this agent",
    )
    authenticate_http_executors: bool | None = authentication_flag(
        "Require each executor's token, over HTTP and gRPC"
    )
    jwt_secret_key: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="File with the key for executor tokens (default: generated in the work directory)",
    )
    allow_tokenless_executors: bool = flag(
        False,
        kind=config.boolean,
        group=GROUP,
        help="Accept an HTTP executor without a token if it connects from this host as its own "
        "Unix user, for libraries such as pymesos",
    )
    isolate_users: bool | None = authentication_flag(
        "Run image containers as their tasks' users, close named volumes to other users, and "
        "keep tasks from listing the work directory"
    )

    def with_security_defaults(self, work_dir: Path | None = None) -> Self:
        flags = super().with_security_defaults(work_dir)
        if flags.security_dir is not None and flags.isolate_users is None:
            return replace(flags, isolate_users=True)
        return flags


def exposure_of(flags: AgentSecurityFlags) -> Exposure:
    """Return what the settings leave unprotected."""
    realms = operator_realms(flags)
    risks = {
        "run commands in any task": Realm.OPERATOR in realms,
        "read all sandboxes": Realm.READ in realms,
        "impersonate executors": flags.authenticate_http_executors,
    }
    return Exposure(flags, tuple(text for text, is_safe in risks.items() if not is_safe))


def make_guard(flags: AgentSecurityFlags) -> Guard:
    """Load the security settings. Raises InvalidValue."""
    return Guard(
        flags,
        operator_realms(flags),
        flags.http_credentials,
        "mesos-agent",
        "--http-credentials",
        owner_only=exposure_of(flags).is_owner_only,
    )


def master_http_addresses(flags: AgentSecurityFlags, known: KnownMasters) -> list[Address]:
    """Return the masters' current HTTP addresses: --renew-from, as updated by the cluster.

    Raises InvalidValue.
    """
    return known.http_addresses([parse_address(each, "renew-from") for each in flags.renew_from])


def renewal_of(flags: AgentSecurityFlags, known: KnownMasters) -> Renewal | None:
    """Return a `Renewal` for the agent's certificate, or None if disabled. Raises InvalidValue."""
    if not flags.renew_from:
        return None
    from mesos_py.security.joining import client
    from mesos_py.security.joining.renewal import Renewal

    # Report an invalid address at start-up, and not at the first renewal.
    master_http_addresses(flags, known)
    ca, cert, key = flags.tls_ca_file, flags.tls_cert_file, flags.tls_key_file
    if ca is None or cert is None or key is None:
        raise InvalidValue("renew-from", ",".join(flags.renew_from), "requires --security-dir")

    def obtain() -> bytes:
        body = client.renewal_request(
            read_pem(KEY_FIELD, key), read_pem(CERT_FIELD, cert), str(cert.parent)
        )
        masters = master_http_addresses(flags, known)
        return client.request_certificate(masters, read_pem(CA_FIELD, ca), body).chain.encode()

    return Renewal(cert, obtain, lambda: known.learned.hosts if known.learned else ())


def identity_of(flags: AgentSecurityFlags, guard: Guard) -> Identity:
    """Return the identity with which the agent logs in at the master. Raises InvalidValue."""
    if flags.credential is None:
        return guard.identity
    credential = json_setting("credential", flags.credential, parse_credential).value
    return guard.identity.with_authorization(basic_header(*credential))


def warnings_of(flags: AgentSecurityFlags, ip: str, *, switch_user: bool) -> list[str]:
    """Describe the settings that protect less than they appear to."""
    realms, found = operator_realms(flags), []
    switches = {
        "--authenticate-http-readonly": flags.authenticate_http_readonly,
        "--authenticate-http-executors": flags.authenticate_http_executors,
    }
    unprotected = [name for name, is_on in switches.items() if not is_on]
    for name, value in (("http-credentials", flags.http_credentials), ("tokens", flags.tokens)):
        if value is not None and not realms:
            found.append(f"--{name} is unused because no --authenticate-http-read* flag is set")
    if unprotected and (realms or flags.acls is not None):
        found.append(f"without {', '.join(unprotected)}, those callers need no login")
    if flags.allow_tokenless_executors and not flags.authenticate_http_executors:
        found.append("--allow-tokenless-executors needs --authenticate-http-executors")
    if flags.login_socket != lookup.SOCKET and not flags.renew_from:
        found.append("--login-socket is unused without --renew-from")
    credential = (flags.credential or "{").removeprefix("file://")
    if not credential.lstrip().startswith("{") and is_world_readable(Path(credential)):
        found.append(f"--credential: {credential} is readable by all users")
    is_secured = realms or flags.tls_cert_file or flags.acls or flags.credential
    if not switch_user and (is_secured or flags.authenticate_http_executors):
        found.append(
            "with --no-switch-user, every task can read the agent's keys and all other tasks' "
            "sandboxes and secrets"
        )
    warning = exposure_of(flags).warning(ip)
    return found if warning is None else [*found, warning]
