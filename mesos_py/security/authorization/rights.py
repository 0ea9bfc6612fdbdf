"""The effective rights of a principal in an ACL document, and their removal. No I/O."""

from __future__ import annotations

import functools
import json
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.actions import OBJECT_KEY, Action
from mesos_py.security.authorization.authorizer import Authorizer, with_accounts
from mesos_py.security.authorization.grants import Grants
from mesos_py.security.logins.names import account_of


class Right(NamedTuple):
    """An action that a principal may perform, and the objects to which the right applies."""

    action: Action
    # None means all objects.
    objects: tuple[str, ...] | None
    # Objects that a rule denies although `objects` covers them.
    excluded: tuple[str, ...]
    # The ACL rules that grant this right.
    rules: tuple[str, ...]


# Cache parsed ACLs. One command reads the same document many times, which takes seconds for a large
# document.
parse_once: Final = functools.lru_cache(maxsize=4)(parse_acls)


def authorizer_of(acls: Mapping[str, Any]) -> Authorizer:
    """Parse an ACL document. Raises InvalidValue."""
    return parse_once(json.dumps(acls), "the policy")


def rights_of(
    acls: Mapping[str, Any], principal: str, accounts: Mapping[str, Sequence[str]] | None = None
) -> dict[Action, Right]:
    """Return a principal's effective rights, including those from ANY rules and `permissive`.

    `acls` must be a valid ACL document. `accounts` has the groups of the Unix accounts.
    """
    authorizer, found = with_accounts(authorizer_of(acls), accounts or {}), {}
    own = authorizer.admission.grants_of(account_of(principal))
    for action in Action:
        rules = (each for each in acls.get(action, ()) if _applies(each, principal))
        named = [value for each in rules for value in each[OBJECT_KEY[action]].get("values", ())]
        named += own.get(action) or ()
        # None stands for the objects that no rule names.
        decisions = {each: authorizer.decide(principal, action, each) for each in (*named, None)}
        allowing = dict.fromkeys(each.rule for each in decisions.values() if each.allowed)
        if not allowing:
            continue
        allowed = tuple(each for each in dict.fromkeys(named) if decisions[each].allowed)
        denied = [each for each in dict.fromkeys(named) if each not in allowed]
        objects = None if decisions[None].allowed else allowed
        if objects is not None:
            prefixes = tuple(each[:-1] for each in objects if each.endswith("/%"))
            denied = [each for each in denied if each.startswith(prefixes)]
        found[action] = Right(action, objects, tuple(denied), tuple(allowing))
    return found


def is_named(acls: Mapping[str, Any], principal: str) -> bool:
    """Return whether any rule names the principal."""
    rules = (rule for action in Action for rule in acls.get(action, ()))
    return any(principal in rule["principals"].get("values", ()) for rule in rules)


def remove_rights(acls: dict[str, Any], principal: str, unwanted: Grants | None = None) -> None:
    """Remove the rights in `unwanted` from a principal, or all its rights if `unwanted` is None.

    `unwanted` maps each action to the objects to remove, or to None to remove the grant for ANY
    object. Denying rules and the rights of other principals do not change.
    """
    for action in Action if unwanted is None else unwanted:
        key, kept = OBJECT_KEY[action], []
        for rule in acls.get(action, ()):
            names, entity = rule["principals"].get("values", ()), rule[key]
            values = entity.get("values", [])
            objects = values if unwanted is None else unwanted[action]
            left = [each for each in values if each not in (objects or ())]
            if entity.get("type") == "ANY":
                is_selected = unwanted is None or objects is None
            else:
                is_selected = left != values
            if principal not in names or not is_selected:
                kept.append(rule)
                continue
            if others := [each for each in names if each != principal]:
                kept.append({**rule, "principals": {"values": others}})
            if left:
                kept.append({"principals": {"values": [principal]}, key: {"values": left}})
        if action in acls:
            acls[action] = kept


def rules_allowing(acls: Mapping[str, Any], principal: str, grants: Grants | None) -> list[str]:
    """Return the ACL rules that give the principal any right in `grants`.

    If `grants` is None, return the rules that give the principal any right at all.
    """
    authorizer, rights = authorizer_of(acls), rights_of(acls, principal)
    if grants is None:
        return list(dict.fromkeys(rule for each in rights.values() for rule in each.rules))
    decisions = []
    for action, right in rights.items():
        if action not in grants:
            continue
        objects = grants[action]
        prefixes = tuple(each[:-1] for each in objects or () if each.endswith("/%"))
        below = [each for each in right.objects or () if each.startswith(prefixes)]
        for target in (None,) if objects is None else (*objects, *below):
            decisions.append(authorizer.decide(principal, action, target))
    return list(dict.fromkeys(each.rule for each in decisions if each.allowed))


def _applies(rule: Mapping[str, Any], principal: str) -> bool:
    entity = rule["principals"]
    return entity.get("type", "SOME") != "SOME" or principal in entity.get("values", ())
