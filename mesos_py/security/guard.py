"""A server's security state: certificates, credentials, ACLs and the audit log.

Every transport asks the guard who is calling. The guard reloads changed files and disconnects peers
whose login no longer holds.
"""

from __future__ import annotations

import asyncio
import ssl
import time
import weakref
from collections.abc import Callable, Collection, Mapping
from enum import Enum
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

from mesos_py.base.address import Address, parse_address, readable_peer
from mesos_py.errors import Forbidden, InvalidValue, Unauthenticated
from mesos_py.model.job_credentials import job_token_in
from mesos_py.security import own_account
from mesos_py.security.audit import AuditLog
from mesos_py.security.authenticator import Authenticator, PeerCertificate
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.security.flags import DaemonSecurityFlags, SecurityFlags
from mesos_py.security.identity import Identity
from mesos_py.security.policy.contents import Rules
from mesos_py.security.policy.files import PolicyFiles
from mesos_py.security.reloading import Reloadable, is_world_readable, json_setting
from mesos_py.security.sessions import Authorize, Disconnect, Sessions
from mesos_py.security.tls.server import ServerTls
from mesos_py.security.tokens import digest_of
from mesos_py.telemetry import logs

if TYPE_CHECKING:
    import grpc.aio

log = logs.get("security")

RELOAD_S: Final = 1.0
# How often open sessions are checked for expired credentials.
_EXPIRY_CHECK_S: Final = 30.0
_LOG_INTERVAL_S: Final = 1.0
_WARN_BEFORE_EXPIRY_S: Final = 30 * 86400.0
_CHAINS: Final[weakref.WeakKeyDictionary[ssl.SSLObject, bytes]] = weakref.WeakKeyDictionary()
_UIDS: Final[weakref.WeakKeyDictionary[object, int | None]] = weakref.WeakKeyDictionary()


class Realm(Enum):
    """A group of endpoints that one --authenticate-* flag protects."""

    READ = "readonly"
    WRITE = "readwrite"
    # The operator API both reads and writes, so either flag protects it.
    OPERATOR = "operator"
    HTTP_FRAMEWORKS = "scheduler"
    FRAMEWORKS = "frameworks"
    AGENTS = "agents"


REALM_FLAGS: Final = {
    Realm.FRAMEWORKS: "--authenticate-frameworks",
    Realm.HTTP_FRAMEWORKS: "--authenticate-http-frameworks",
    Realm.AGENTS: "--authenticate-agents",
    Realm.READ: "--authenticate-http-readonly",
    Realm.WRITE: "--authenticate-http-readwrite",
}


def operator_realms(flags: DaemonSecurityFlags) -> set[Realm]:
    """Return the realms that the two --authenticate-http-read* flags protect."""
    realms: set[Realm] = set()
    if flags.authenticate_http_readonly:
        realms |= {Realm.READ, Realm.OPERATOR}
    if flags.authenticate_http_readwrite:
        realms |= {Realm.WRITE, Realm.OPERATOR}
    return realms


class Guard:
    """The security state of one server. `Guard()` lets everyone do everything.

    Args:
        flags: Settings, after `with_security_defaults`.
        realms: The realms that require a login.
        credentials: Path of a Mesos credentials file, or its JSON.
        name: Prefix of the realm names in WWW-Authenticate.
        credentials_flag: The flag to name in errors about `credentials`.
        owner_only: Whether to serve only the account that started the server, and root.

    Raises:
        InvalidValue: A file is unreadable or invalid, or the settings are inconsistent.
    """

    def __init__(
        self,
        flags: SecurityFlags | None = None,
        realms: Collection[Realm] = (),
        credentials: Path | str | None = None,
        name: str = "mesos-py",
        credentials_flag: str = "--credentials",
        *,
        owner_only: bool = False,
    ) -> None:
        flags = flags or SecurityFlags()
        self.is_owner_only = owner_only
        # The address of a grpcio server, which reveals only the client's end of a connection.
        # The built-in server checks each connection when it accepts it.
        self.grpc_address: Address | None = None
        self.realms = frozenset(realms)
        self.name = name
        self.browser_hosts = flags.browser_hosts()
        self.tls = ServerTls.from_flags(flags)
        self.files = PolicyFiles(flags, self.tls)
        self._secrets = _load_credentials(credentials_flag, credentials)
        # Reload the CA certificates first, because they are needed to verify the revocation lists.
        sources = (self.tls and self.tls.source, self._secrets, *self.files.sources)
        self._sources: list[Reloadable[Any]] = [each for each in sources if each]
        self._require_login_method(flags, credentials_flag)
        self._audit = AuditLog(flags.audit_log) if flags.audit_log is not None else None
        self.policy = Policy(audit=self._audit.write if self._audit is not None else None)
        # The cluster-wide security policy and its version. If set, it overrides the local ACL and
        # token files.
        self._applied: Rules | None = None
        self.policy_version = 0
        # Why a policy or an edit of the policy files is not in effect.
        self._policy_problem = ""
        self._authenticator = Authenticator()
        self._apply()
        self._sessions = Sessions()
        self._listeners: list[Callable[[], object]] = []
        self._reload_listeners: list[Callable[[], object]] = []
        self._timer: asyncio.TimerHandle | None = None
        self._expiry_check_s = self._expiry_warning_s = self._quiet_until_s = 0.0
        self._overdue: list[str] = []
        self.failed_logins = 0
        # Why the last attempt to renew this server's certificate failed.
        self.renewal_error = ""
        # Set on masters: a function that authenticates a job token, or raises MesosPyError.
        self.job_login: Callable[[str], Login] | None = None

    # --- Life cycle ------------------------------------------------------------------------------

    def watch(self, source: Reloadable[Any]) -> None:
        """Reload another file along with the guard's own."""
        self._sources.append(source)

    def start(self) -> None:
        """Start polling the files. Call it on the event loop."""
        if self._sources:
            self._poll()

    def close(self) -> None:
        """Stop polling and close the audit log. Idempotent."""
        if self._timer is not None:
            self._timer.cancel()
        if self._audit is not None:
            self._audit.close()

    def reload(self) -> None:
        """Load the files that have changed, and end the sessions that they invalidate."""
        error = self.reload_error
        changed = [each.name for each in self._sources if each.refresh()]
        self._take_effect(changed)
        if changed or error != self.reload_error:
            for listener in self._reload_listeners:
                listener()

    def enforce(self, rules: Rules | None, version: int) -> None:
        """Enforce a version of the cluster's policy, or the local files if `rules` is None."""
        self._applied, self.policy_version = rules, version
        self._take_effect([f"policy version {version}"])

    def _take_effect(self, changed: list[str]) -> None:
        now_s, authorizer = time.time(), self.policy.authorizer
        if changed:
            self._apply()
            Caller(self.policy).record("reload", settings=changed)
        if changed or now_s >= self._expiry_check_s:
            self._expiry_check_s = now_s + _EXPIRY_CHECK_S
            self._end_invalid_sessions(now_s)
            self._warn_of_expiry(now_s)
            self._warn_of_overdue_lists(now_s)
        if self.policy.authorizer is not authorizer:
            self._sessions.end_forbidden()
            for listener in self._listeners:
                listener()

    def _poll(self) -> None:
        self._timer = asyncio.get_running_loop().call_later(RELOAD_S, self._poll)
        self.reload()

    def _apply(self) -> None:
        rules = self.files.rules(self._applied)
        self.policy.authorizer, self.revocations = rules.authorizer, rules.revocations
        self._authenticator = self._make_authenticator(rules)

    def _make_authenticator(self, rules: Rules) -> Authenticator:
        secrets = self._secrets.value if self._secrets else {}
        return Authenticator(
            {name: digest_of(secret) for name, secret in secrets.items()},
            rules.tokens,
            revoked=rules.revocations.own_serials,
            keys=secrets,
            revocations=rules.revocations.entries,
            authorities=self.tls.current.trust.keys if self.tls else frozenset(),
            admission=rules.authorizer.admission,
        )

    def why_invalid_under(self, rules: Rules, caller: Caller) -> str | None:
        """Return why the caller's credentials would be invalid under `rules`, or None if valid."""
        authenticator = self._make_authenticator(self.files.rules(rules))
        return authenticator.why_invalid(caller.login, time.time())

    def on_reload(self, listener: Callable[[], object]) -> None:
        """Call `listener` after each attempt to load a changed file."""
        self._reload_listeners.append(listener)

    @property
    def reload_error(self) -> str:
        """The reason why a changed file could not be loaded, or ""."""
        return next((each.error for each in self._sources if each.error), "")

    def report_policy_problem(self, problem: str) -> None:
        """Record and log why a policy is not in effect. An empty string clears the problem."""
        if problem and problem != self._policy_problem:
            log.error("the security policy needs attention", why=problem)
        self._policy_problem = problem

    def _require_login_method(self, flags: SecurityFlags, credentials_flag: str) -> None:
        has_certificates = self.tls is not None and self.tls.current.ca is not None
        if self.realms and not (self._secrets or flags.tokens or has_certificates):
            reason = (
                f"requires {credentials_flag}, --tokens or --tls-ca-file, or no one could log in"
            )
            names = [flag for realm, flag in REALM_FLAGS.items() if realm in self.realms]
            raise InvalidValue(", ".join(names), "true", reason)

    def _warn_of_expiry(self, now_s: float) -> None:
        if self.tls is None or now_s < self._expiry_warning_s:
            return
        left_s = self.tls.current.expires_s - now_s
        if left_s < _WARN_BEFORE_EXPIRY_S:
            self._expiry_warning_s = now_s + 86400
            log.warning("the TLS certificate expires soon", days_left=round(left_s / 86400, 1))

    def _warn_of_overdue_lists(self, now_s: float) -> None:
        overdue = self.revocations.overdue(now_s)
        if overdue and overdue != self._overdue:
            log.warning("a revocation list is past its next update", issuers=overdue)
        self._overdue = overdue

    @property
    def stale_settings(self) -> int:
        """The number of settings that could not be reloaded, plus overdue revocation lists."""
        failed = sum(each.error is not None for each in self._sources)
        return failed + bool(self._policy_problem) + len(self.revocations.overdue(time.time()))

    @property
    def lost_records(self) -> int:
        """The number of audit records that could not be written."""
        return self._audit.lost if self._audit is not None else 0

    # --- Callers ---------------------------------------------------------------------------------

    @property
    def identity(self) -> Identity:
        """The identity with which this server calls others."""
        return self.tls.identity if self.tls is not None else Identity()

    def is_stranger(self, uid: int | None) -> bool:
        """Return whether this server refuses an account, whatever its credentials."""
        return self.is_owner_only and uid not in own_account.trusted_uids()

    def refuse_stranger(self, peer: str, uid: int | None) -> Forbidden:
        """Record that a stranger has connected, and return the error to send."""
        who = "an unknown account" if uid is None else f"user ID {uid}"
        self.reject_handshake(peer, f"it comes from {who}; see --security-dir and --insecure")
        return own_account.refusal()

    def admit_grpc(self, context: grpc.aio.ServicerContext[Any, Any]) -> None:
        """Raise Forbidden if a call to the server at `grpc_address` comes from a stranger."""
        if self.is_owner_only and self.grpc_address is not None:
            peer = readable_peer(context.peer())
            uid = own_account.client_uid(parse_address(peer), self.grpc_address)
            if self.is_stranger(uid):
                raise self.refuse_stranger(peer, uid)

    def caller(
        self,
        realm: Realm | None,
        header: str | None,
        certificate: bytes | None,
        peer: str,
        *,
        for_jobs: bool = False,
    ) -> Caller:
        """Identify a peer from its Authorization header and verified certificate.

        `certificate` is a PEM chain, or a single certificate in DER form. Raises Unauthenticated if
        `realm` requires authentication and the peer has no valid credentials. With `for_jobs`, job
        tokens are accepted too, and the errors of `job_login` pass through.
        """
        try:
            parsed = self._read_certificate(certificate) if certificate else None
            required = realm in self.realms
            job = self._job_login_of(header) if for_jobs and required else None
            # Authenticate even if there is a job token, so that a revoked certificate is still
            # rejected.
            login = self._authenticator.login(
                header, parsed, required=required and job is None, now_s=time.time()
            )
        except Unauthenticated as error:
            self.reject(peer, error.message, error.fields.get("principal"))
            raise
        if job is not None:
            login = login._replace(principal=job.principal, method=job.method, scope=job.scope)
        return Caller(self.policy, login, peer)

    def _job_login_of(self, header: str | None) -> Login | None:
        if self.job_login is None or (token := job_token_in(header)) is None:
            return None
        # Check the ordinary tokens first, because one of them may happen to start with the job
        # token prefix.
        return None if digest_of(token) in self._authenticator.tokens else self.job_login(token)

    def read_ahead(self, certificate: bytes) -> bytes:
        """Parse and verify a certificate in advance, and return a copy that caches the result.

        A standby uses this to speed up `caller` after a failover. Revocation and expiry are not
        cached.
        """
        return certificate if self.tls is None else self.tls.current.trust.read_ahead(certificate)

    def _read_certificate(self, encoded: bytes) -> PeerCertificate:
        if self.tls is not None:
            return self.tls.current.trust.peer(encoded)
        from mesos_py.security.tls.certificates import parse_peer

        return parse_peer(encoded)

    def grpc_caller(
        self,
        realm: Realm | None,
        context: grpc.aio.ServicerContext[Any, Any],
        *,
        for_jobs: bool = False,
    ) -> Caller:
        """Identify the peer of a gRPC call. Raises like `caller`, or Forbidden for a stranger."""
        self.admit_grpc(context)
        certificate = None
        if self.tls is not None:
            properties: Mapping[str, Any] = context.auth_context()
            if own := properties.get("x509_pem_cert"):
                certificate = b"".join((*own, *properties.get("x509_pem_cert_chain", ())))
        header, peer = grpc_authorization(context), readable_peer(context.peer())
        return self.caller(realm, header, certificate, peer, for_jobs=for_jobs)

    @property
    def has_secrets(self) -> bool:
        """Whether there is a credentials file."""
        return self._secrets is not None

    def cram_md5_caller(self, challenge: bytes, response: bytes, peer: str) -> Caller:
        """Identify a peer from its response to a CRAM-MD5 challenge. Raises Unauthenticated."""
        try:
            return Caller(self.policy, self._authenticator.cram_md5(challenge, response), peer)
        except Unauthenticated as error:
            self.reject(peer, error.message)
            raise

    def is_valid(self, caller: Caller) -> bool:
        """Return whether an earlier login still holds."""
        return self._authenticator.why_invalid(caller.login, time.time()) is None

    def reject(self, peer: str, reason: str, principal: object = None) -> None:
        """Count and audit a failed login."""
        self.failed_logins += 1
        if self._audit is not None:
            record = {"outcome": "denied", "action": "login", "principal": principal}
            self._audit.write({**record, "peer": peer, "reason": reason})

    def reject_handshake(self, peer: str, reason: str) -> None:
        """Like `reject`, and also log it, because the client may not learn the reason."""
        self.reject(peer, reason)
        if (now_s := time.monotonic()) >= self._quiet_until_s:
            self._quiet_until_s = now_s + _LOG_INTERVAL_S
            log.warning("connection rejected", peer=peer, why=reason)

    def track(
        self, caller: Caller, disconnect: Disconnect, authorize: Authorize | None = None
    ) -> Callable[[], None]:
        """Watch an open stream, and return a function that stops watching it.

        `disconnect` is called if the caller's credentials are revoked or expire, or if `authorize`
        raises Forbidden after a change of the ACLs.
        """
        return self._sessions.track(caller, disconnect, authorize)

    def on_acls_changed(self, listener: Callable[[], object]) -> None:
        """Call `listener` after each change of the ACLs."""
        self._listeners.append(listener)

    def _end_invalid_sessions(self, now_s: float) -> None:
        why_ended = self._authenticator.why_ended
        for login, reason in self._sessions.end_invalid(lambda each: why_ended(each, now_s)):
            log.warning("closing sessions", principal=login.principal, why=reason)
            self.reject("", reason, login.principal)


def grpc_authorization(context: grpc.aio.ServicerContext[Any, Any]) -> str | None:
    """Return the Authorization value of a gRPC call, if any."""
    pairs: Any = context.invocation_metadata() or ()
    return next((str(value) for key, value in pairs if key == "authorization"), None)


def transport_uid(transport: asyncio.BaseTransport | None) -> int | None:
    """Return the account behind a connection from this host, or None. It is looked up once."""
    if transport is None:
        return None
    if transport not in _UIDS:
        info = transport.get_extra_info
        _UIDS[transport] = own_account.client_uid(info("peername"), info("sockname"))
    return _UIDS[transport]


def peer_chain(transport: asyncio.BaseTransport | None) -> bytes | None:
    """Return the verified client certificate and the chain sent with it as PEM, or None."""
    connection = transport.get_extra_info("ssl_object") if transport is not None else None
    if connection is None:
        return None
    if (chain := _CHAINS.get(connection)) is None:
        chain = _CHAINS[connection] = _read_chain(connection).encode()
    return chain or None


def _read_chain(connection: ssl.SSLObject) -> str:
    if (own := connection.getpeercert(binary_form=True)) is None:
        return ""
    # Read the unverified chain, because a resumed session has no verified chain.
    blocks = map(ssl.DER_cert_to_PEM_cert, connection.get_unverified_chain())
    return "".join(blocks) or ssl.DER_cert_to_PEM_cert(own)


def _load_credentials(flag: str, given: Path | str | None) -> Reloadable[dict[str, str]] | None:
    if given is None:
        return None
    from mesos_py.http.auth import parse_secrets

    if not str(given).lstrip().startswith("{") and is_world_readable(Path(given)):
        log.warning("the credentials file is readable by all users", path=str(given))

    return json_setting(flag, str(given), lambda text, _: parse_secrets(text, flag))
