"""Hide the names of other tenants' frameworks and roles in explanations and reasons.

The allocator writes its messages without knowing their reader, so they are masked on the way out.
A message must therefore name a framework as `framework 'NAME' (ID)`, a role as `role 'NAME'` and
an advance reservation as `advance reservation 'NAME'`.

A name is kept only if it is known to be visible, so masking does not reveal which names exist.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Final

from master.core.state.cluster import Cluster
from master.core.state.records import Framework
from mesos_py.policy import is_under
from mesos_py.resources import Resources, reservation_keys
from mesos_py.security.authorization.actions import Action
from mesos_py.security.authorization.authorizer import Authorizer
from mesos_py.security.authorization.launches import effective_user
from mesos_py.security.caller import Caller, Policy

HIDDEN: Final = "(hidden)"

_QUOTED: Final = r"""(?:'(?:[^'\\]|\\.)*'|"(?:[^"\\]|\\.)*")"""
_NAMES: Final = re.compile(
    rf"(?<=framework ){_QUOTED} \((?P<framework>[^)]*)\)"
    rf"|(?<=role )(?P<role>{_QUOTED})"
    rf"|(?<=advance reservation )(?P<reservation>{_QUOTED})"
    # These patterns match consumer names in the plan allocator's messages. A consumer is a role.
    r"|(?P<consumer>(?<=, and )\S+(?= lends at most | has not\b)"
    r"|(?<=the plan puts consumer )\S+)"
)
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
        return message if self.everything else _NAMES.sub(self._replacement, message)

    def _replacement(self, match: re.Match[str]) -> str:
        if match["role"] is not None:
            is_visible = self.role(match["role"][1:-1])
        elif match["reservation"] is not None:
            found = self._c.calendar.by_name.get(match["reservation"][1:-1])
            is_visible = found is not None and self.role(found.role)
        elif match["consumer"] is not None:
            is_visible = self.role(match["consumer"].removesuffix("/."))
        else:
            is_visible = self.framework(match["framework"])
        return match[0] if is_visible else HIDDEN
