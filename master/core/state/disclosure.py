"""Hide the names of other tenants' frameworks and roles in explanations and reasons.

The allocator writes its messages without knowing their reader, so they are masked on the way out.
A `Message` carries its names as typed parts, and each part is shown or hidden.

A plain string, such as a plug-in allocator's, says nothing about what it names. Anything that it
quotes is therefore hidden, unless it is known to be a visible role or framework. This may hide a
harmless word, which is better than showing a name.

A name is kept only if it is known to be visible, so masking does not reveal which names exist.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.model.messages import HIDDEN, Kind, Name, untyped
from mesos_py.policy import is_under
from mesos_py.resources import Resources, reservation_keys
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import Caller, Policy

_QUOTED: Final = r"""(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")"""
# A quoted name. A framework's name is followed by its ID in parentheses.
_QUOTED_NAME: Final = re.compile(rf"(?<!\w)(?P<name>{_QUOTED})(?!\w)(?: \((?P<id>[^)]*)\))?")
_NOBODY: Final = Caller(Policy(Authorizer(permissive=False)))


def without_quoted(message: str) -> str:
    """Hide every quoted name in a message, such as the names of a framework's own needs."""
    return re.sub(rf"(?<!\w){_QUOTED}", HIDDEN, message)


class Disclosure:
    """A filter that hides the frameworks and roles that one caller may not view.

    Args:
        roles: The roles that the messages are about. These roles and their ancestors are never
            hidden.
        framework_id: A framework that is never hidden.
    """

    def __init__(
        self, c: Cluster, caller: Caller, roles: Iterable[str] = (), framework_id: str = ""
    ) -> None:
        self._c = c
        self._caller = caller
        self._roles = roles
        self._framework_id = framework_id
        self.everything = caller.may_all(Action.VIEW_FRAMEWORKS, Action.VIEW_ROLES)

    @classmethod
    def to(cls, c: Cluster, framework: Framework) -> Disclosure:
        """Return the `Disclosure` for messages that are sent to a framework's scheduler."""
        # After a failover, a framework's credentials are unknown until its scheduler subscribes
        # again. Assume no permissions until then.
        is_unknown = framework.recovered and c.options.authenticate_frameworks
        caller = _NOBODY if is_unknown else framework.caller
        return cls(c, caller, framework.allowed_roles, framework.framework_id)

    def role(self, name: str) -> bool:
        """Return whether the caller may see a role's name."""
        return (
            name == "*"
            or any(is_under(own, name) for own in self._roles)
            or self._caller.may(Action.VIEW_ROLES, name)
        )

    def framework(self, framework_id: str) -> bool:
        """Return whether the caller may see a framework's name and ID."""
        if framework_id == self._framework_id or self._caller.may_all(Action.VIEW_FRAMEWORKS):
            return True
        c = self._c
        found = c.frameworks.get(framework_id) or c.completed_frameworks.get(framework_id)
        user = None if found is None else effective_user(found.info.user)
        return user is not None and self._caller.may(Action.VIEW_FRAMEWORKS, user)

    def resources(self, resources: Resources) -> Resources:
        """Return the resources without the reservations and volumes of hidden roles."""
        if self.everything or not resources.has_reserved:
            return resources
        return resources.only(lambda key: self.role(reservation_keys.role_of(key)))

    def text(self, message: str) -> str:
        """Return a message with the hidden names replaced."""
        return str(message) if self.everything else untyped(message).render(self._shown)

    def _shown(self, name: Name) -> str:
        match name.kind:
            case Kind.FRAMEWORK:
                is_visible = self.framework(name.key)
            case Kind.ROLE:
                is_visible = self.role(name.key)
            case Kind.RESERVATION:
                found = self._c.calendar.by_name.get(name.key)
                is_visible = found is not None and self.role(found.role)
            case Kind.UNTYPED:
                if not self._speaks_for(name.key):
                    return _QUOTED_NAME.sub(self._shown_quote, name.text)
                is_visible = True
        return name.text if is_visible else HIDDEN

    def _speaks_for(self, framework_id: str) -> bool:
        """Return whether the caller is the principal of a framework, and so knows what it knows."""
        found, principal = self._c.frameworks.get(framework_id), self._caller.principal
        return found is not None and principal is not None and found.caller.principal == principal

    def _shown_quote(self, match: re.Match[str]) -> str:
        name = match["name"][1:-1]
        if match["id"] is not None:
            is_visible = self.framework(match["id"])
        else:
            reservation = self._c.calendar.by_name.get(name)
            is_visible = self.role(name) and (reservation is None or self.role(reservation.role))
        return match[0] if is_visible else HIDDEN
