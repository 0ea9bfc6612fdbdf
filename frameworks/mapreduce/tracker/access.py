"""Decide who may use a standalone tracker.

Jobs run as the tracker's principal, so a login is not enough: the caller must be on an allow-list.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import replace
from pathlib import Path

from aiohttp import web

from mesos_py.errors import InvalidValue
from mesos_py.http import access as http_access
from mesos_py.pools.task_secrets import is_secure
from mesos_py.security.authorization import actions
from mesos_py.security.exposure import Exposure
from mesos_py.security.flags import POLICY_DIR, SecurityFlags
from mesos_py.security.guard import Guard, Realm
from mesos_py.security.identity import VARIABLE, Identity
from mesos_py.telemetry import prometheus


class TrackerAccess:
    """The security settings of a tracker's port. The default admits its owner and root.

    `flags` must have their defaults filled in. Raises InvalidValue.
    """

    def __init__(self, flags: SecurityFlags | None = None, allowed: Collection[str] = ()) -> None:
        flags = flags or SecurityFlags()
        self.allowed = set(allowed)
        self.requires_login = flags.tls_ca_file is not None or flags.tokens is not None
        for name, value in (("--allow-principals", ",".join(allowed)), ("--acls", flags.acls)):
            if value and not self.requires_login:
                reason = "requires logins; set --security-dir, --tls-ca-file or --tokens"
                raise InvalidValue(name, value, reason)
        realms = [Realm.WRITE] if self.requires_login else []
        risks = (
            () if self.requires_login else ("run commands as the tracker's user on every agent",)
        )
        self.exposure = Exposure(flags, risks)
        owner_only = self.exposure.is_owner_only
        self.guard = Guard(flags, realms, name="mapreduce-tracker", owner_only=owner_only)

    def check(self, identity: Identity) -> None:
        """Raise InvalidValue unless the port is as protected as the cluster of `identity`."""
        lacks_tls = identity.uses_tls and self.guard.tls is None
        if is_secure(identity) and (lacks_tls or not self.requires_login):
            reason = (
                "is required on a secure cluster, or anyone could run jobs as the tracker; create "
                "it with `mesos-py security issue DIR user NAME --host HOST --run-as USER`"
            )
            raise InvalidValue("--security-dir", "", reason)
        if self.requires_login and not self.allowed:
            reason = "is required, because the tracker has no certificate that names its principal"
            raise InvalidValue("--allow-principals", "", reason)

    def admit(self, request: web.Request) -> None:
        """Check a request. Raises HttpRefusal with status 401, or Forbidden."""
        caller = http_access.admit(self.guard, request, http_access.WRITE)
        if not self.requires_login or caller.principal in self.allowed:
            return
        if request.path != prometheus.PATH:
            raise caller.denied("use_tracker", request.path, "--allow-principals")
        caller.require(actions.Action.GET_ENDPOINTS, actions.METRICS)


def configure(
    flags: SecurityFlags, allow_principals: str, environ: Mapping[str, str]
) -> tuple[Identity, TrackerAccess]:
    """Return the tracker's identity for the master, and the settings of its port.

    The identity is that of --security-dir, or else that of the environment. Without other settings,
    a MESOS_PY_IDENTITY that was issued for a host serves as --security-dir. Raises InvalidValue.
    """
    if flags.security_dir is None and flags.tls_cert_file is None and environ.get(VARIABLE):
        directory = Path(environ[VARIABLE]).expanduser()
        if (directory / POLICY_DIR).is_dir():
            flags = replace(flags, security_dir=directory)
    allowed = [name for each in allow_principals.split(",") if (name := each.strip())]
    access = TrackerAccess(flags.with_security_defaults(), allowed)
    identity = access.guard.identity if flags.security_dir else Identity.from_environment(environ)
    if principal := _principal_of(identity):
        access.allowed.add(principal)
    return identity, access


def _principal_of(identity: Identity) -> str:
    """Return the principal in the identity's certificate, or "" if it logs in otherwise."""
    tls = identity.tls()
    if tls is None or tls.cert is None or identity.headers():
        return ""
    from mesos_py.security.tls import certificates

    certificate = certificates.parse_certificates("certificate", str(tls.files.cert), tls.cert)[0]
    return certificates.principal_of(certificate)
