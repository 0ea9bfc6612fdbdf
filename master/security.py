"""The master's security flags, and the guard that they configure."""

from __future__ import annotations

from dataclasses import dataclass
from pathlib import Path

from mesos_py.config import flags as config
from mesos_py.config.flags import flag
from mesos_py.config.types import json_or_path
from mesos_py.errors import InvalidValue
from mesos_py.security.exposure import Exposure
from mesos_py.security.flags import GROUP, DaemonSecurityFlags, authentication_flag
from mesos_py.security.guard import REALM_FLAGS, Guard, Realm, operator_realms
from mesos_py.security.tls.contexts import KEY_FIELD, TlsFiles
from mesos_py.security.tls.server import ServerTls


@dataclass(frozen=True, kw_only=True)
class MasterSecurityFlags(DaemonSecurityFlags):
    """The authentication and rate limit settings of a master."""

    credentials: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="JSON file of principals and their secrets, for Basic and CRAM-MD5 logins",
    )
    authenticate_http_frameworks: bool | None = flag(
        None,
        kind=config.boolean,
        group=GROUP,
        help=(
            "Require a login from HTTP and v0 schedulers (default: true if credentials or "
            "security-dir is given)"
        ),
    )
    authenticate_frameworks: bool | None = authentication_flag(
        "Require a login from gRPC and v0 schedulers"
    )
    authenticate_agents: bool | None = authentication_flag("Require a login from agents")
    reset_policy: bool = flag(
        False,
        kind=config.boolean,
        group=GROUP,
        help="On first becoming the leader, replace the cluster's security policy by this master's "
        "files, without any checks. For recovery only",
    )
    issuer_file: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="Key and certificate from `mesos-py setup master`, with which this master writes its "
        "own tls-cert-file and signs for agents that join or renew",
    )
    issuer_masters: tuple[str, ...] = flag(
        (),
        kind=config.text_list,
        group=GROUP,
        help="Hosts of all masters. The issuer reports them to agents and clients, and gives no "
        "agent their names",
    )
    issuer_aliases: tuple[str, ...] = flag(
        (),
        kind=config.text_list,
        group=GROUP,
        help="Further names for this master's certificate, which no agent gets",
    )
    issuer_lifetime_s: float = flag(
        90 * 86400.0,
        kind=config.duration_s,
        check=config.between(10, 3650 * 86400),
        group=GROUP,
        help="Validity of the certificates that the issuer signs",
    )
    console_cert_file: Path | None = flag(
        None,
        kind=config.path,
        group=GROUP,
        help="PEM certificate chain from a CA that browsers trust, to serve on console-port",
    )
    console_key_file: Path | None = flag(
        None, kind=config.path, group=GROUP, help="PEM key of console-cert-file"
    )
    console_port: int = flag(
        5443,
        kind=config.integer,
        check=config.between(1, 65535),
        group=GROUP,
        help="HTTPS port for browsers, the same on all masters. Requires console-cert-file",
    )
    rate_limits: str | None = flag(
        None,
        kind=json_or_path,
        group=GROUP,
        help="Limits on scheduler calls per principal, in the Mesos format (default: no limits)",
    )


def realms_of(flags: MasterSecurityFlags) -> set[Realm]:
    """Return the realms that require a login."""
    http = flags.authenticate_http_frameworks
    switches = {
        Realm.HTTP_FRAMEWORKS: flags.credentials is not None if http is None else http,
        Realm.FRAMEWORKS: flags.authenticate_frameworks,
        Realm.AGENTS: flags.authenticate_agents,
    }
    return operator_realms(flags) | {realm for realm, is_on in switches.items() if is_on}


def exposure_of(flags: MasterSecurityFlags) -> Exposure:
    """Return what the settings leave unprotected."""
    realms = realms_of(flags)
    risks = {
        "run commands as any user on every agent": {Realm.FRAMEWORKS, Realm.HTTP_FRAMEWORKS},
        "join as an agent": {Realm.AGENTS},
        "kill tasks": {Realm.WRITE},
        "read the cluster's state": {Realm.READ},
    }
    return Exposure(flags, tuple(text for text, needs in risks.items() if needs - realms))


def make_guard(flags: MasterSecurityFlags) -> Guard:
    """Load the security settings. Raises InvalidValue."""
    owner_only = exposure_of(flags).is_owner_only
    return Guard(flags, realms_of(flags), flags.credentials, "mesos-master", owner_only=owner_only)


def console_tls(flags: MasterSecurityFlags, guard: Guard) -> ServerTls | None:
    """Load the site's certificate for browsers, if one is set. Raises InvalidValue."""
    cert, key = flags.console_cert_file, flags.console_key_file
    if cert is None and key is None and flags.console_port == MasterSecurityFlags.console_port:
        return None
    if cert is None or key is None:
        missing = "--console-key-file" if cert else "--console-cert-file"
        raise InvalidValue(missing, "", "is required by the other --console-* settings")
    if guard.tls is None or flags.tls_require_client_cert == "always":
        reason = "requires --security-dir, without --tls-require-client-cert always"
        raise InvalidValue("--console-cert-file", str(cert), reason)
    try:
        # An expired certificate for browsers must not keep the whole cluster from starting.
        tls = ServerTls(TlsFiles(None, cert, key, may_be_expired=True))
    except InvalidValue as error:
        field = "--console-key-file" if error.field == KEY_FIELD else "--console-cert-file"
        raise type(error)(field, error.value, error.reason) from None
    guard.watch(tls.source)
    return tls


def warnings_of(flags: MasterSecurityFlags, ip: str) -> list[str]:
    """Describe the settings that protect less than they appear to."""
    realms, found = realms_of(flags), []
    unprotected = [name for realm, name in REALM_FLAGS.items() if realm not in realms]
    if flags.credentials is not None and not realms:
        found.append("--credentials is unused because --authenticate-http-frameworks is false")
    elif flags.tokens is not None and not realms:
        found.append("--tokens is unused because no --authenticate-* flag is set")
    elif unprotected and (realms or flags.acls is not None):
        found.append(
            f"without {', '.join(unprotected)}, those callers need no login, and ACLs treat them "
            "as anonymous"
        )
    has_lifetime = flags.issuer_lifetime_s != MasterSecurityFlags.issuer_lifetime_s
    if flags.issuer_file is None and (flags.issuer_masters or has_lifetime):
        found.append("--issuer-masters and --issuer-lifetime are unused without --issuer-file")
    if flags.issuer_file is None and flags.issuer_aliases:
        found.append("--issuer-aliases is unused without --issuer-file")
    if flags.reset_policy:
        found.append("--reset-policy can undo revocations at every start; remove it afterwards")
    warning = exposure_of(flags).warning(ip)
    return found if warning is None else [*found, warning]
