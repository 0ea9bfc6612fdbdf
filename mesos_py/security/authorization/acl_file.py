"""Parse the JSON that Mesos accepts for `--acls`."""

from __future__ import annotations

import json
from typing import Final

from mesos_py.config import fields, textfiles
from mesos_py.errors import InvalidValue
from mesos_py.security.authorization.actions import (
    ENDPOINTS,
    HIERARCHICAL,
    IMPLICIT,
    OBJECT_KEY,
    UNUSED,
    Action,
)
from mesos_py.security.authorization.authorizer import Authorizer, Entity, Rule
from mesos_py.security.joining.members import AGENT_PREFIX, ALL_AGENTS
from mesos_py.security.logins.admission import KEY as LOGINS
from mesos_py.security.logins.admission import Admission, parse_admission

FIELD: Final = "acls"
PUBLIC_QUEUE: Final = "public_queue"
_BOOLEANS: Final = {"true": True, "false": False}


def parse_acl_file(text: str, source: str) -> Authorizer:
    """Parse ACLs that an operator wrote, which must say what happens if no rule matches."""
    authorizer = parse_acls(text, source)
    if "permissive" not in json.loads(text):
        reason = (
            'lacks the key "permissive"; set it to false to deny what no rule allows, or to true '
            "to allow what no rule denies, which includes running tasks as root"
        )
        raise InvalidValue(FIELD, source, reason)
    return authorizer


def parse_acls(text: str, source: str) -> Authorizer:
    """Parse an ACL document. Raises InvalidValue with the path of the offending value.

    A stored policy may lack `permissive`. It then means true, as it did when it was stored.
    """
    document = textfiles.parse_strict_json(FIELD, text, source=source)
    content = fields.json_object(
        FIELD, document, ["permissive", PUBLIC_QUEUE, LOGINS, *map(str, Action), *UNUSED]
    )
    permissive = content.pop("permissive", True)
    if isinstance(permissive, str):
        # The Mesos JSON parser accepts quoted booleans.
        permissive = _BOOLEANS.get(permissive, permissive)
    if not isinstance(permissive, bool):
        raise InvalidValue(f"{FIELD}.permissive", permissive, "must be true or false")
    is_public = fields.boolean(f"{FIELD}.{PUBLIC_QUEUE}", content.pop(PUBLIC_QUEUE, False))
    admission = parse_admission(f"{FIELD}.{LOGINS}", content.pop(LOGINS, {}))
    rules: dict[Action, list[Rule]] = {}
    for name, entries in content.items():
        action = None if name in UNUSED else Action(name)
        key = UNUSED[name] if action is None else OBJECT_KEY[action]
        parsed = [
            _rule(f"{FIELD}.{name}[{index}]", entry, key, action)
            for index, entry in enumerate(fields.array(f"{FIELD}.{name}", entries))
        ]
        if action is not None:
            rules[action] = parsed
    return Authorizer(rules, permissive=permissive, public_queue=is_public, admission=admission)


def dump_acls(authorizer: Authorizer) -> str:
    """Return a document from which `parse_acls` builds an equal authorizer, without accounts."""
    content: dict[str, object] = {"permissive": authorizer.permissive}
    if authorizer.public_queue:
        content[PUBLIC_QUEUE] = True
    if authorizer.admission != Admission():
        content[LOGINS] = authorizer.admission.as_json()
    for action, rules in authorizer.rules.items():
        content[str(action)] = [
            {"principals": _dumped(rule.principals), OBJECT_KEY[action]: _dumped(rule.objects)}
            for rule in rules
        ]
    return json.dumps(content)


def _dumped(entity: Entity) -> dict[str, object]:
    if entity.values is None:
        return {"type": "NONE" if entity.denies else "ANY"}
    return {"values": sorted(entity.values)}


def _rule(field: str, entry: object, key: str, action: Action | None) -> Rule:
    content = fields.json_object(field, entry, ("principals", key), ("principals", key))
    principals = _entity(f"{field}.principals", content["principals"])
    if action is Action.REGISTER_AGENTS and ALL_AGENTS in (principals.values or ()):
        principals = Entity(principals.values, (AGENT_PREFIX,))
    field = f"{field}.{key}"
    objects = _entity(field, content[key])
    if objects.values is None:
        return Rule(principals, objects)
    # Stored policies may list objects for prune_images. Such a rule matches no call.
    if action in IMPLICIT and action is not Action.PRUNE_IMAGES:
        raise InvalidValue(field, content[key], 'must be {"type": "ANY"} or {"type": "NONE"}')
    for value in sorted(objects.values):
        if action is Action.GET_ENDPOINTS and value not in ENDPOINTS:
            raise InvalidValue(field, value, f"must be one of {', '.join(sorted(ENDPOINTS))}")
        if action is Action.MOUNT_HOST_PATHS and not _is_normal_path(value):
            raise InvalidValue(field, value, "must be an absolute path without ., .. or a final /")
    if action in HIERARCHICAL:
        prefixes = tuple(value[:-1] for value in objects.values if value.endswith("/%"))
        objects = Entity(objects.values, prefixes)
    return Rule(principals, objects)


def _entity(field: str, entry: object) -> Entity:
    content = fields.json_object(field, entry, ("type", "values"))
    kind = content.get("type", "SOME")
    values = fields.array(f"{field}.values", content.get("values", []))
    if kind == "SOME":
        return Entity(frozenset(fields.string(f"{field}.values", value) for value in values))
    if kind not in ("ANY", "NONE"):
        raise InvalidValue(f"{field}.type", kind, "must be ANY, NONE or SOME")
    if values:
        # Mesos ignores the values, so the rule would apply to everyone.
        raise InvalidValue(f"{field}.values", values, f"cannot be combined with the type {kind}")
    return Entity(denies=kind == "NONE")


def _is_normal_path(path: str) -> bool:
    first, *parts = path.split("/")
    return path == "/" or (not first and bool(parts) and {"", ".", ".."}.isdisjoint(parts))
