"""The `logins` section of the policy: who may log in with a Unix account, and to do what."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Final

from mesos_py.base.ids import check_role
from mesos_py.config import fields
from mesos_py.errors import Forbidden, InvalidValue
from mesos_py.security.authorization import grants
from mesos_py.security.joining import members
from mesos_py.security.logins.names import PREFIX, checked_account

KEY: Final = "logins"
# In a role, this text stands for the account's name.
USER: Final = "{user}"
# In place of a group, this text stands for every person's account on the login hosts.
EVERYONE: Final = "*"
LIFETIME_S: Final = 86400
# The longest lifetime of a certificate for work on an agent that is not a login host.
WORK_LIFETIME_S: Final = 300
MIN_LIFETIME_S: Final = 10
MAX_LIFETIME_S: Final = 7 * 86400
MAX_ACCOUNTS: Final = 1000
MAX_GROUPS: Final = 100
_MAX_HOSTS: Final = 1000
# A task of one of these accounts could read the keys of a daemon.
_DAEMON_ACCOUNTS: Final = ("root", "mesos-py", "mesos-py-zookeeper")
_KEYS: Final = ("hosts", "groups", "revoked", "lifetime_seconds")
_DENY_GPUS: Final = "deny_gpus"


@dataclass(frozen=True)
class Admission:
    """The operator's settings, and the accounts that have logged in. The default admits nobody."""

    hosts: Sequence[str] = ()
    # The role of each admitted group. An account's first group here gives its default role.
    groups: Mapping[str, str] = field(default_factory=dict)
    revoked: Sequence[str] = ()
    lifetime_s: int = LIFETIME_S
    # Whether the members of the groups can use the agents' GPUs only in tasks.
    denies_gpus: bool = False
    # The groups of each account, as a login host last reported them.
    accounts: Mapping[str, Sequence[str]] = field(default_factory=dict)
    # For each account, the IDs of the agents on which its work has logged in, and still runs.
    workplaces: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def host_of(self, principal: str | None) -> str | None:
        """Return the login host whose agent has this principal, or None."""
        names = {members.principal_for(members.AGENT_PREFIX, each): each for each in self.hosts}
        return names.get(principal or "")

    def admitted(self, groups: Iterable[str]) -> list[str]:
        """Return the admitted groups among `groups`, in the policy's order."""
        return list(filter(set(groups).__contains__, self.groups))

    def roles_for(self, name: str, groups: Iterable[str]) -> list[str]:
        """Return the roles of an account that is in `groups`. Raises Forbidden if it has none."""
        if name in _DAEMON_ACCOUNTS:
            raise Forbidden(f"the account {name} cannot log in; use an issued identity")
        if name in self.revoked:
            raise Forbidden(f"the operator has revoked the account {name}")
        # A resource plan cannot name a role that contains these characters.
        part = re.sub(r"[.@\\+]", "_", name)
        roles = [self.groups[each].replace(USER, part) for each in self.admitted(groups)]
        if not roles:
            listed = ", ".join(self.groups) or "there are none"
            raise Forbidden(f"the account {name} is in none of the admitted groups ({listed})")
        return list(dict.fromkeys(roles))

    def refusal(self, name: str) -> str | None:
        """Return why an account has no access, or None if it has."""
        if name not in self.accounts:
            return f"the cluster does not know the account {name}; run `mesos-py login`"
        if not self.accounts[name]:
            return f"the account {name} is disabled, deleted or in none of the admitted groups"
        try:
            self.roles_for(name, self.accounts[name])
        except Forbidden as error:
            return error.message
        return None

    def lifetime_at(self, workplace: str) -> int:
        """Return the lifetime of a certificate for an agent's tasks or, for "", a login host."""
        return min(self.lifetime_s, WORK_LIFETIME_S) if workplace else self.lifetime_s

    def is_present(self, name: str, workplace: str) -> bool:
        """Return whether an account still has work on the agent `workplace`, or that is ""."""
        return not workplace or workplace in self.workplaces.get(name, ())

    def grants_of(self, name: str | None) -> grants.Grants:
        """Return an account's rights, which are those of a tenant, or none if it has no access."""
        if name is None or self.refusal(name) is not None:
            return {}
        roles, principal = self.roles_for(name, self.accounts[name]), PREFIX + name
        return {
            **grants.user_grants(principal, roles, [name]),
            **grants.volume_grants(principal, [each for each in roles if each != "*"]),
        }

    def as_json(self) -> dict[str, object]:
        """Return the operator's settings, as the policy stores them."""
        values = list(self.hosts), dict(self.groups), list(self.revoked), self.lifetime_s
        switch = {_DENY_GPUS: True} if self.denies_gpus else {}
        return {**dict(zip(_KEYS, values, strict=True)), **switch}


def parse_admission(where: str, value: object) -> Admission:
    """Parse the `logins` section. Raises InvalidValue."""
    content = fields.json_object(where, value, (*_KEYS, _DENY_GPUS))
    groups = fields.texts(f"{where}.groups", content.get("groups", {}))
    for group in fields.items(f"{where}.groups", list(groups), MAX_GROUPS, fields.name):
        checked_role(f"{where}.groups.{group}", groups[group])
    hosts = fields.items(f"{where}.hosts", content.get("hosts", []), _MAX_HOSTS, fields.name)
    lifetime_s = content.get("lifetime_seconds", LIFETIME_S)
    return Admission(
        tuple(each.strip().lower() for each in hosts),
        groups,
        fields.items(f"{where}.revoked", content.get("revoked", []), MAX_ACCOUNTS, checked_account),
        fields.integer(f"{where}.lifetime_seconds", lifetime_s, MIN_LIFETIME_S, MAX_LIFETIME_S),
        fields.boolean(f"{where}.{_DENY_GPUS}", content.get(_DENY_GPUS, False)),
    )


def default_role(group: str) -> str:
    """Return the role of a group that is admitted without one: a subrole for each member."""
    parent = "lab" if group == EVERYONE else re.sub(r"[^\w-]|^-", "_", group)
    return f"{parent}/{USER}"


def checked_role(where: str, role: str) -> str:
    """Validate and return the role of a group. Raises InvalidValue."""
    if set("{}%") & set(example := role.replace(USER, "user")):
        raise InvalidValue(where, role, f"may contain {USER}, but no other braces and no %")
    check_role(where, example)
    return role
