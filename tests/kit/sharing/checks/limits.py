"""A check that no launch exceeds a limit, which the other checks assume."""

from tests.kit.sharing import sizes
from tests.kit.sharing.checks.base import Check


class LimitsHold(Check):
    """A check of a role's CPUs against its limit after each launch."""

    def on_launch(self, task):
        role = task.work.framework.role
        limit = self.books.policy(role).limit
        if limit == sizes.UNLIMITED:
            return
        shares = next(each for each in self.shares if task.host in each.hosts)
        held = shares.held(unreserved_only=True)[role]
        if held[0] > limit[0]:
            message = f"role {role} holds {sizes.text(held)}, with a limit of {sizes.text(limit)}"
            self.fail("over-limit", task.work.framework.name, message)
