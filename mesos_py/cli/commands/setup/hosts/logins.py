"""The options --admit and --login-host of `setup hosts`."""

from __future__ import annotations

from collections.abc import Sequence

import click

from mesos_py.cli.commands.security.logins import describe, extended
from mesos_py.cli.commands.setup.hosts.admin import Admin
from mesos_py.cli.commands.setup.hosts.inventory import without_user
from mesos_py.cli.commands.setup.hosts.ssh import THIS_HOST
from mesos_py.cli.commands.setup.hosts.survey import Plan, Request, Target
from mesos_py.errors import InvalidValue
from mesos_py.security.authority import Authority
from mesos_py.security.directory.cluster import ClusterDirectory
from mesos_py.security.logins.admission import EVERYONE, Admission


class Logins:
    """The groups and hosts to admit. The constructor checks them, and raises InvalidValue."""

    def __init__(self, request: Request, plan: Plan) -> None:
        directory, groups, hosts = request.directory, request.groups, request.login_hosts
        exists = ClusterDirectory.exists(directory)
        old = Authority(directory).authorizer().admission if exists else Admission()
        is_alone = list(request.hosts) == [THIS_HOST] and "master" in plan.targets[0].kinds
        if is_alone and not (groups or old.groups or old.hosts or request.new_keys):
            groups = [EVERYONE]
        agents = [each for each in plan.targets if "agent" in each.kinds]
        chosen = [_find(agents, each) for each in hosts]
        if not hosts and (groups or old.hosts):
            # Root on a master's host already controls the cluster, so this default adds no trust.
            masters = (each for each in agents if "master" in each.kinds)
            # A move that was interrupted has set up the new master, but not revoked the old one.
            is_settled = old.hosts and not ClusterDirectory(directory).former_issuers()
            chosen = [t for t in masters if not (is_settled and t.facts.settings("master"))]
        names = [each.agent_name for each in chosen]
        self._new = extended(old, groups, names)
        options = [f"--login-host={each}" for each in names]
        self._arguments = [*options, "--", str(directory), *groups] if groups or names else []
        asked = [each for each in agents if each.agent_name in self._new.hosts]
        for group in self._new.groups.keys() - old.groups.keys() - {EVERYONE}:
            if asked and not any(_has_group(each, group) for each in asked):
                where = " or ".join(each.name for each in asked)
                raise InvalidValue("--admit", group, f"is not a Unix group on {where}")

    def describe(self) -> None:
        """Print what `apply` would do."""
        if self._arguments:
            click.echo(f"would apply these settings:\n{describe(self._new)}")

    def apply(self, admin: Admin) -> None:
        """Change the policy of the running cluster. Raises Unavailable."""
        if self._arguments:
            admin.require("security", "admit", "--apply", *self._arguments)


def _find(agents: Sequence[Target], given: str) -> Target:
    for each in agents:
        if without_user(given) in (each.agent_name, without_user(each.ssh.destination)):
            return each
    raise InvalidValue("--login-host", given, "must also be a HOST that has an agent")


def _has_group(target: Target, group: str) -> bool:
    script = 'if getent group -- "$0" | cut -d: -f1 | grep -qiFx -- "$0"; then echo group=yes; fi'
    return "group=yes" in target.ssh.run("sh", "-c", script, group)
