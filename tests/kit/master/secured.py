"""The master's core with authenticated peers."""

from __future__ import annotations

import json

from master.core.state.cluster import Options
from mesos_py.security.authorization import grants
from mesos_py.security.authorization.acl_file import parse_acls
from mesos_py.security.authorization.actions import Action
from mesos_py.security.caller import Caller, Login, Policy
from mesos_py.v1 import types_pb2 as pb
from tests.kit.master.core import FakeFramework, World

OPTIONS = Options(durable=True, authenticate_frameworks=True, authenticate_agents=True)


class SecuredWorld(World):
    """A `World` whose new links belong to `principal`.

    The policy denies by default. `admin` may do everything, `ann` may use the roles "*" and "ads"
    and the user `nobody`, `bob` the role "*" and the user `daemon`, and `node` may register agents.
    """

    def __init__(self, options: Options = OPTIONS, epoch: int = 0) -> None:
        super().__init__(options, epoch=epoch)
        self.audit: list[dict] = []
        self.policy = Policy(audit=self.audit.append)
        self.principal: str | None = "admin"
        self.acls: dict = {"permissive": False}
        self.grant("admin", grants.ADMIN)
        self.grant("node", grants.AGENT)
        self.grant("ann", grants.user_grants("ann", ["*", "ads"], ["nobody"]))
        self.grant("bob", grants.user_grants("bob", ["*"], ["daemon"]))

    def grant(self, principal: str, wanted: grants.Grants) -> None:
        grants.add_grants(self.acls, principal, wanted)
        self.policy.authorizer = parse_acls(json.dumps(self.acls), "acls")

    def deny_all(self, action: Action) -> None:
        del self.acls[action]
        self.grant("admin", {})

    def caller(self, principal: str | None) -> Caller:
        return Caller(self.policy, Login(principal, "token"))

    def login(self, principal: str | None) -> SecuredWorld:
        self.principal = principal
        return self

    def link(self) -> int:
        link = super().link()
        self.core.link_opened(link, self.caller(self.principal))
        return link

    def advance(self, seconds: float) -> None:
        # A framework gets nothing until its owner is durable.
        self.stored()
        super().advance(seconds)

    def framework(self, name: str = "f", **info) -> FakeFramework:
        """Subscribe a framework, by default as a user that the principal may use."""
        info.setdefault("user", "daemon" if self.principal == "bob" else "nobody")
        framework = FakeFramework(self, pb.FrameworkInfo(name=name, **info))
        framework.subscribe()
        self.stored()
        return framework

    def next_leader(self, options: Options = OPTIONS) -> SecuredWorld:
        """Return a master that has recovered from this one's registry."""
        self.stored()
        world = SecuredWorld(options, self.cluster.epoch + 1)
        world.records = dict(self.records)
        world.core.recover(world.records, world.clock.now())
        return world
