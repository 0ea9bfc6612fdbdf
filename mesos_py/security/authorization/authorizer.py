"""Evaluate ACLs with the semantics of the Mesos local authorizer. No I/O.

The first rule of an action that matches both the principal and the object decides. ANY and NONE
match everything, and a list matches its values. A matching rule denies if either side is NONE. If
no rule matches, `permissive` decides.

A Unix account gets nothing from `permissive`. It has a tenant's rights, which a rule can deny, and
a rule can add only the actions in OPEN_TO_ACCOUNTS.

No rule applies to root on a master's host, who could change the policy's files anyway. A mistake in
the policy therefore cannot lock everybody out.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Final, NamedTuple

from mesos_py.security.authorization.actions import ADMINISTRATIVE, OPEN_TO_ACCOUNTS, Action
from mesos_py.security.logins.admission import KEY as LOGINS
from mesos_py.security.logins.admission import Admission
from mesos_py.security.logins.names import ROOT, account_of

# Clients choose the objects, so the cache must be bounded.
_MAX_CACHED: Final = 50_000
_MAX_CACHED_CHARS: Final = 256


@dataclass(frozen=True, slots=True)
class Entity:
    """One side of a rule. Without `values`, it is ANY, or NONE if `denies` is set."""

    values: frozenset[str] | None = None
    # Prefixes from values of the form "parent/%".
    prefixes: tuple[str, ...] = ()
    denies: bool = False

    def matches(self, value: str | None) -> bool:
        """Return whether the entity applies. None is an anonymous caller or an unnamed object."""
        if self.values is None:
            return True
        return value is not None and (value in self.values or value.startswith(self.prefixes))


class Rule(NamedTuple):
    principals: Entity
    objects: Entity

    @property
    def allows(self) -> bool:
        return not (self.principals.denies or self.objects.denies)


class Decision(NamedTuple):
    """An outcome and the rule that produced it, such as "run_tasks[2]"."""

    allowed: bool
    rule: str


class Authorizer:
    """An immutable set of ACLs. The default allows everything."""

    def __init__(
        self,
        rules: Mapping[Action, Sequence[Rule]] | None = None,
        *,
        permissive: bool = True,
        public_queue: bool = False,
        admission: Admission | None = None,
    ) -> None:
        self.admission = admission or Admission()
        self.rules = dict(rules or {})
        self.permissive = permissive
        # Whether every principal sees a summary of all work. This is not an action, because a
        # permissive policy would grant a new action without the operator's consent.
        self.public_queue = public_queue
        self._decisions: dict[tuple[str | None, Action, str | None], Decision] = {}
        self._unrestricted: dict[tuple[str | None, Action], bool] = {}

    def decide(self, principal: str | None, action: Action, target: str | None = None) -> Decision:
        """Decide whether `principal` may perform `action` on the object `target`."""
        key = (principal, action, target)
        decision = self._decisions.get(key)
        if decision is None:
            decision = self._evaluate(principal, action, target)
            if len(self._decisions) >= _MAX_CACHED:
                self._decisions.clear()
            if target is None or len(target) <= _MAX_CACHED_CHARS:
                self._decisions[key] = decision
        return decision

    def allows_all(self, principal: str | None, action: Action) -> bool:
        """Return whether no rule can deny `action` to `principal`, whatever the object."""
        key = (principal, action)
        found = self._unrestricted.get(key)
        if found is None:
            found = self._unrestricted[key] = self._evaluate_all(principal, action)
        return found

    def grants_object(self, action: Action, target: str) -> bool:
        """Return whether any rule or account explicitly has `action` on `target`."""
        if target in (self.admission.grants_of(target).get(action) or ()):
            return True
        rules = self.rules.get(action, ())
        return any(rule.allows and target in (rule.objects.values or ()) for rule in rules)

    def is_administrator(self, principal: str) -> bool:
        """Return whether `principal` is allowed, or is explicitly granted, every admin action.

        Explicit grants count even if an earlier rule denies something to everyone, such as running
        as root.
        """
        if account_of(principal) is not None:
            return False
        return all(self.allows_all(principal, action) for action in ADMINISTRATIVE) or all(
            self._grants_by_name(principal, action) for action in ADMINISTRATIVE
        )

    def has_administrator(self) -> bool:
        """Return whether any principal is an administrator."""
        # The empty name stands for the principals that no rule names.
        denied = next(
            (action for action in ADMINISTRATIVE if not self.allows_all("", action)), None
        )
        if denied is None:
            return True
        rules = (rule for rule in self.rules.get(denied, ()) if rule.objects.values is None)
        named = {name for rule in rules for name in rule.principals.values or ()}
        return any(map(self.is_administrator, named))

    def _grants_by_name(self, principal: str, action: Action) -> bool:
        for rule in self.rules.get(action, ()):
            names = rule.principals.values or ()
            if principal in names and (not rule.allows or rule.objects.values is None):
                return rule.allows
        return False

    def _evaluate(self, principal: str | None, action: Action, target: str | None) -> Decision:
        if principal == ROOT:
            return Decision(True, "root on a master")
        default = Decision(self.permissive, f"permissive={str(self.permissive).lower()}")
        if (account := account_of(principal)) is not None:
            own = self.admission.grants_of(account)
            why = LOGINS if own else f"{LOGINS}: {self.admission.refusal(account)}"
            default = Decision(target in (own.get(action) or ()), why)
            if not (default.allowed or (own and action in OPEN_TO_ACCOUNTS)):
                return default
        for index, rule in enumerate(self.rules.get(action, ())):
            if rule.principals.matches(principal) and rule.objects.matches(target):
                return Decision(rule.allows, f"{action}[{index}]")
        return default

    def _evaluate_all(self, principal: str | None, action: Action) -> bool:
        if principal == ROOT:
            return True
        if account_of(principal) is not None and not self.decide(principal, action).allowed:
            return False
        for rule in self.rules.get(action, ()):
            if rule.principals.matches(principal):
                if not rule.allows:
                    return False
                if rule.objects.values is None:
                    return True
        return self.permissive


def with_accounts(
    authorizer: Authorizer,
    accounts: Mapping[str, Sequence[str]],
    workplaces: Mapping[str, Sequence[str]] | None = None,
) -> Authorizer:
    """Return a copy of an authorizer that knows the groups of the accounts that have logged in."""
    return Authorizer(
        authorizer.rules,
        permissive=authorizer.permissive,
        public_queue=authorizer.public_queue,
        admission=replace(authorizer.admission, accounts=accounts, workplaces=workplaces or {}),
    )
