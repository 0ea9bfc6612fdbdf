"""Edit the policy of a role."""

from __future__ import annotations

from functools import partial

from master.console import revisions
from master.console.changes.form import Form
from master.console.pages.roles import typed_policy
from master.core.roles.policy_preview import sees_policy
from mesos_py.base.ids import check_role
from mesos_py.errors import MesosPyError
from mesos_py.policy import DEFAULT_POLICY
from mesos_py.policy_fields import FIELDS, differences, naming_field
from mesos_py.v1 import operator_pb2 as op


async def set_policy(form: Form) -> list[str]:
    """Change the fields that differ from what the page showed. An empty field is reset."""
    query, caller = form.query, form.query.view.caller
    role = query.text("role") or form.parse("role", "Role", partial(check_role, "Role"))
    request = op.Call.UpdateRoles(force=bool(form.text("force")))
    change = request.changes.add(role=role)
    update = op.Call(type=op.Call.UPDATE_ROLES, update_roles=request)
    # The edits are found by comparing with the present policy, so it must be the one that the
    # page showed, in a dry run too.
    revisions.require_seen(query, update)
    old = query.cluster.latest_policies.get(role, DEFAULT_POLICY)
    shown = typed_policy(caller, role, old)
    # Send only the edits, because weights and the other fields have separate permissions.
    for field in FIELDS:
        if field.name in form.fields and form.text(field.name) != shown[field.name]:
            change.fields.append(field.name)
            if form.text(field.name):
                parse = partial(field.parse, field.label)
                change.policy.MergeFrom(form.parse(field.name, field.label, parse))
    if not change.fields:
        return ["nothing would change" if form.is_dry else "nothing changed"]
    try:
        if form.is_dry:
            check = op.Call(type=op.Call.CHECK_ROLES, check_roles=request)
            return list((await form.call(check)).check_roles.findings)
        await form.call(op.Call(type=op.Call.UPDATE_ROLES, update_roles=request))
    except MesosPyError as error:
        error.message = naming_field(error.message, role, lambda field: field.label)
        raise
    if not sees_policy(caller, role):
        return [f"the policy of {role!r} was saved"]
    return list(differences(role, old, query.cluster.policy(role), "changed")) or [
        "nothing changed"
    ]
