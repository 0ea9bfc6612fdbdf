"""The checks that a new security policy must pass before it replaces the current policy. No I/O."""

from __future__ import annotations

from collections.abc import Collection

from mesos_py.errors import Conflict, InvalidValue
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.tls.revocation import Revocations


def require_administrator(authorizer: Authorizer, author: str | None) -> None:
    """Raise InvalidValue if no administrator remains, or if `author` would lose that status.

    The leader does not know who holds a certificate, so the author is the only principal that is
    known to be able to authenticate.
    """
    if not authorizer.has_administrator():
        reason = "would lock out every administrator: no principal is allowed every action"
        raise InvalidValue("acls", "the policy", reason)
    if author is not None and not authorizer.is_administrator(author):
        raise lockout(author, "is no longer an administrator")


def lockout(author: str | None, why: str) -> InvalidValue:
    """Build the error for a policy that would lock out the administrator who applies it."""
    reason = f"would be locked out; apply as an administrator who remains ({why})"
    return InvalidValue("principal", author or "", reason)


def is_of_replaced_directory(applied: Revocations, files: Revocations) -> bool:
    """Return whether the local files and the applied policy come from unrelated mesos-py CAs.

    That happens when `security init` is run again. A CA rotation does not count, because it keeps
    the old CA's revocation list.
    """
    lists = (*applied.lists, *files.lists)
    return (
        bool(applied.lists and files.lists)
        and all(each.is_own for each in lists)
        and applied.latest.keys().isdisjoint(files.latest)
    )


def require_current(new: Revocations, in_force: Revocations, trusted: Collection[str]) -> None:
    """Raise Conflict if the `new` revocation lists are outdated and would undo a revocation."""
    for issuer, old in in_force.latest.items():
        found = new.latest.get(issuer)
        if found is None:
            problem = "is missing" if issuer in trusted and old.entries else ""
        elif found.order < old.order:
            problem = "is older than the one in force"
        else:
            # Other CAs drop expired entries. The built-in CA never does, so a missing entry means
            # that two copies of the directory have diverged.
            diverged = old.is_own and not old.entries <= found.entries
            problem = "lacks entries of the one in force" if diverged else ""
        if problem:
            raise Conflict(
                f"crl: the revocation list of {issuer} {problem}, so this copy of the policy is "
                "out of date; `mesos-py security fetch` updates it",
                field="crl",
                value=issuer,
            )
