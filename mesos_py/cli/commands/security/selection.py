"""The options that select rights, and their effect on an identity's defaults."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

from mesos_py.base.ids import check_role
from mesos_py.cli.commands.security.directory import split
from mesos_py.errors import InvalidValue
from mesos_py.model.default_roles import VOLUME_ROLE
from mesos_py.security.authorization import grants, rights
from mesos_py.security.authorization.actions import METRICS, OBJECT_KEY, Action
from mesos_py.security.defaults import Defaults, check_user

if TYPE_CHECKING:
    from mesos_py.security.authority import Authority


class Selection(NamedTuple):
    """The values of --run-as, --role, --reserve, --metrics and --admin."""

    users: Sequence[str] = ()
    roles: Sequence[str] = ()
    reserve: bool = False
    metrics: bool = False
    admin: bool = False

    @classmethod
    def parse(cls, users: tuple[str, ...], roles: tuple[str, ...], **switches: bool) -> Selection:
        """Split and validate the values. Raises InvalidValue."""
        for role in split(roles):
            check_role("--role", role.removesuffix("/%"))
        return cls(
            [check_user("--run-as", each) for each in split(users)], split(roles), **switches
        )

    def to_grant(self, name: str, *, is_tenant: bool = False) -> grants.Grants:
        """Return the rights that `issue` adds. Raises InvalidValue.

        If `is_tenant` is true, the principal already has a role and does not get the role `*` by
        default.
        """
        if self.roles and not (self.users or self.reserve or is_tenant):
            raise InvalidValue("--role", self.roles[0], "requires --run-as or --reserve")
        reservable = [each for each in self.roles if each != "*"]
        if self.reserve and not reservable:
            raise InvalidValue("--reserve", "true", "requires a --role other than *")
        if self.admin:
            return grants.ADMIN
        wanted = dict(grants.user_grants(name, self.roles or ["*"], self.users))
        if is_tenant and not self.roles:
            wanted = {action: on for action, on in wanted.items() if OBJECT_KEY[action] != "roles"}
        elif is_tenant and not (self.users or self.reserve):
            wanted = dict(grants.role_grants(self.roles))
        if reservable:
            wanted |= grants.volume_grants(name, reservable)
        if self.reserve:
            wanted |= {Action.VIEW_ROLES: self.roles, **grants.reservation_grants(name, reservable)}
        if self.metrics:
            wanted |= grants.METRICS
        return wanted

    def to_remove(self, name: str, held: Mapping[Action, rights.Right]) -> dict[str, grants.Grants]:
        """Return the rights that `remove-rights` removes for each option value."""
        found: dict[str, grants.Grants] = {}
        if self.admin:
            found["--admin"] = grants.ADMIN
        if self.metrics:
            found["--metrics"] = grants.METRICS
        if self.reserve:
            reservable = held.get(Action.CREATE_VOLUMES) or held.get(Action.RESERVE_RESOURCES)
            roles = self.roles or (reservable and reservable.objects) or ["*"]
            unwanted = dict(grants.reservation_grants(name, roles))
            if self.roles:
                # Keep these two rights, because they are not granted per role. The principal may
                # still need them for reservations in other roles.
                del unwanted[Action.UNRESERVE_RESOURCES], unwanted[Action.DESTROY_VOLUMES]
            found["--reserve"] = unwanted
        for option, key, values in (
            ("--role", "roles", () if self.reserve else self.roles),
            ("--run-as", "users", self.users),
        ):
            for value in values:
                found[f"{option} {value}"] = {
                    action: [value] for action in Action if OBJECT_KEY[action] == key
                }
        return found


def update_defaults(authority: Authority, name: str, asked: Selection) -> Defaults:
    """Choose, store and return an identity's default role and user.

    Each default must be allowed by the ACLs. A requested value is preferred, and then the previous
    default. Failing that, if the ACLs allow exactly one value, that value is used.
    """
    acls, before = authority.acls(), authority.defaults_of(name)
    held, authorizer = rights.rights_of(acls, name), rights.authorizer_of(acls)

    def choose(action: Action, requested: Sequence[str], previous: str) -> str:
        allowed: Sequence[str] = (held[action].objects or ()) if action in held else ()
        candidates: list[str] = [*requested, previous, *(allowed if len(allowed) == 1 else ())]
        for each in candidates:
            if each and not each.endswith("/%") and authorizer.decide(name, action, each).allowed:
                return each
        return ""

    roles = asked.roles
    if list(roles) == [VOLUME_ROLE]:
        # Jobs with volumes select this role themselves, so the tenant's other work need not move.
        roles = [before.role or "*", VOLUME_ROLE]
    after = before._replace(
        role=choose(Action.REGISTER_FRAMEWORKS, roles, before.role),
        user=choose(Action.RUN_TASKS, asked.users, before.user),
    )
    if after != before:
        authority.set_defaults(name, after)
    return after


def summary(authority: Authority, name: str) -> str:
    """Describe a principal's effective rights in one line."""
    acls = authority.acls()
    if rights.authorizer_of(acls).is_administrator(name):
        return "administrator"
    held, parts = rights.rights_of(acls, name), []
    for action, text in (
        (Action.RUN_TASKS, "run as"),
        (Action.REGISTER_FRAMEWORKS, "roles"),
        (Action.RESERVE_RESOURCES, "reserve for"),
    ):
        if action in held:
            parts.append(f"{text} {', '.join(held[action].objects or ['any'])}")
    if Action.GET_ENDPOINTS in held and METRICS in (
        held[Action.GET_ENDPOINTS].objects or [METRICS]
    ):
        parts.append("metrics")
    usual = Selection(["user"], ["role"], reserve=True, metrics=True).to_grant(name)
    parts += [str(action) for action in held if action not in usual]
    return "; ".join(parts or map(str, held)) or "none"
