"""The party that makes a request, and the checks of its permissions. No I/O."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from types import EllipsisType
from typing import Final, NamedTuple

from mesos_py.errors import Forbidden, MesosPyError, shown
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer


class PathEntry(NamedTuple):
    """One certificate in a client's certification path: the client's own or a CA's."""

    issuer: str
    serial: int
    # Digest of the subject and public key.
    key: bytes


class Login(NamedTuple):
    """An authenticated principal and the credentials that proved it."""

    principal: str | None = None
    # "certificate", "token", "basic", "cram-md5", JOB_LOGIN, JOB_TOKEN_LOGIN, or "" if anonymous.
    method: str = ""
    # Digest of the token or secret.
    digest: bytes = b""
    # The client certificate, even if a header named the principal.
    serial: int | None = None
    expires_s: float = float("inf")
    # The certification path, starting with the client certificate.
    path: tuple[PathEntry, ...] = ()
    # If the caller used a job token, the number of that job. The caller may access no other job.
    scope: int | None = None
    # The Unix account that the client certificate names, even on a route that needs no login.
    account: str | None = None
    # If the certificate is for the account's work on one agent, the ID of that agent.
    workplace: str = ""


ANONYMOUS: Final = Login()
# The authentication method of the job scheduler, which acts for a job's owner without credentials.
JOB_LOGIN: Final = "job"
# The authentication method of a task that presents its job's token.
JOB_TOKEN_LOGIN: Final = "job-token"


@dataclass(slots=True)
class Policy:
    """A daemon's current ACLs and audit sink. A reload replaces `authorizer`."""

    authorizer: Authorizer = field(default_factory=Authorizer)
    # Receives each audit record. It must not block or raise.
    audit: Callable[[dict[str, object]], None] | None = None


class Caller:
    """A peer's login, bound to the policy of the daemon that it called."""

    __slots__ = ("_held", "login", "peer", "policy", "principal")

    def __init__(self, policy: Policy, login: Login = ANONYMOUS, peer: str = "") -> None:
        self.policy = policy
        self.login = login
        self.principal = login.principal
        self.peer = peer
        # The permissions that the request in progress relies on. `...` stands for every object.
        self._held: set[tuple[Action, str | EllipsisType | None]] = set()

    def __str__(self) -> str:
        if self.principal is None:
            return "an anonymous caller"
        return f"principal {shown(self.principal)}"

    @property
    def is_job(self) -> bool:
        """Whether this is the master's job scheduler, acting for the principal."""
        return self.login.method == JOB_LOGIN

    def may(self, action: Action, target: str | None = None) -> bool:
        """Return whether the action is allowed. Use it to filter listings; it is not audited."""
        return self.policy.authorizer.decide(self.principal, action, target).allowed

    def may_all(self, *actions: Action) -> bool:
        """Return whether the actions are allowed on every object."""
        allows_all = self.policy.authorizer.allows_all
        return all(allows_all(self.principal, action) for action in actions)

    def require(
        self, action: Action, target: str | None = None, *, name_target: bool = True
    ) -> None:
        """Raise Forbidden, and audit the denial, unless the action is allowed."""
        allowed, rule = self.policy.authorizer.decide(self.principal, action, target)
        if not allowed:
            raise self.denied(action, target, rule, name_target=name_target)

    def hold(self, action: Action, target: str | EllipsisType | None = None) -> None:
        """Record a permission that the request relies on, so that `recheck` can verify it later.

        The target `...` stands for every object. Use this only on a `Caller` that belongs to a
        single request. Thread-safe.
        """
        if self is not UNRESTRICTED:
            self._held.add((action, target))

    def recheck(self) -> None:
        """Raise Forbidden if the ACLs no longer grant a permission that this request relies on."""
        for action, target in list(self._held):
            if target is not ...:
                self.require(action, target)
            elif not self.may_all(action):
                raise self.denied(action, None, "no longer allowed for every object")

    def denied(
        self, action: str, target: str | None, rule: str, *, name_target: bool = True
    ) -> Forbidden:
        """Write a denial to the audit log, and return the error to raise.

        `name_target=False` hides the target from the error, but not from the audit log.
        """
        self._audit("denied", action, {"object": target, "rule": rule})
        on = f" on {shown(target)}" if target is not None and name_target else ""
        return Forbidden(
            f"{self} is not authorized for {action}{on} (rule: {rule})",
            principal=self.principal,
            action=str(action),
            rule=rule,
        )

    def record(self, action: str, **details: object) -> None:
        """Audit a change that this caller made. `details` must not contain secrets."""
        self._audit("allowed", action, details)

    def _audit(self, outcome: str, action: str, details: dict[str, object]) -> None:
        if (audit := self.policy.audit) is not None:
            who = {"principal": self.principal, "login": self.login.method, "peer": self.peer}
            if self.login.scope is not None:
                details = {"scope": self.login.scope, **details}
            audit({"outcome": outcome, "action": action, **who, **details})


# The caller of a daemon without security, and of internal calls.
UNRESTRICTED: Final = Caller(Policy())


@contextlib.contextmanager
def concealed(is_visible: bool, unknown: MesosPyError) -> Iterator[None]:
    """Replace any error about an object that the caller may not view with `unknown`.

    `unknown` must be the error for an object that does not exist. Denials are still audited.
    """
    try:
        yield
    except MesosPyError:
        if is_visible:
            raise
        raise unknown from None
