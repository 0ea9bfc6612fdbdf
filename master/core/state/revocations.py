"""Records of ongoing revocations, used by `master.core.offers.revocation`.

Quantities are in thousandths. Revocations for the same agent, framework and role share an account,
so that freed resources are not counted twice.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from mesos_py.allocation import Revocation

MAX_RECENT: Final = 1000


class AccountKey(NamedTuple):
    agent_id: str
    framework_id: str
    role: str


@dataclass(slots=True)
class ActiveRevocation:
    """A revocation in progress.

    Attributes:
        name: Name of the deadline timer.
        offer_id: The unanswered inverse offer, which was sent over `link`.
        answer: "accepted", "declined", or "" before the framework responds.
        overdue: Whether the deadline has passed.
        for_commit: Whether a transaction requested it, rather than the allocator.
        killed: The number of tasks that the master has killed for it.
    """

    name: str
    plan: Revocation
    deadline_s: float
    deadline_wall_s: float
    offer_id: str = ""
    link: int | None = None
    answer: str = ""
    overdue: bool = False
    for_commit: bool = False
    started_wall_s: float = 0.0
    killed: int = 0

    @property
    def key(self) -> AccountKey:
        return AccountKey(self.plan.agent_id, self.plan.framework_id, self.plan.role)

    @property
    def wanted(self) -> Mapping[str, int]:
        return self.plan.resources.scalars


class EndedRevocation(NamedTuple):
    """A finished revocation. `freed` is false if it was withdrawn or freed nothing."""

    revocation: ActiveRevocation
    freed: bool
    ended_wall_s: float


@dataclass(slots=True)
class Account:
    """The revocations against one framework and role on one agent, served in order.

    `base` is the initial holding, plus later offers, minus completed revocations. The amount by
    which it exceeds the current holding has been freed.
    """

    base: dict[str, int]
    revocations: list[ActiveRevocation] = field(default_factory=list)

    def freed(self, held: Mapping[str, int]) -> dict[str, int]:
        for name, milli in held.items():
            # Holdings can grow when the agent re-registers with unknown tasks.
            self.base[name] = max(milli, self.base.get(name, 0))
        return {name: milli - held.get(name, 0) for name, milli in self.base.items()}

    def settle(self, amounts: Mapping[str, int]) -> None:
        """Deduct freed resources that were credited to a finished revocation."""
        for name, milli in amounts.items():
            self.base[name] = self.base.get(name, 0) - milli


@dataclass(slots=True)
class Revocations:
    """All revocations (preemptions) in progress.

    Attributes:
        touched: The agents that changed since the last check.
        lost_seconds: The work lost to preemption by resource name, such as CPU-seconds for "cpus".
    """

    accounts: dict[AccountKey, Account] = field(default_factory=dict)
    agents: dict[str, dict[AccountKey, None]] = field(default_factory=dict)
    by_name: dict[str, ActiveRevocation] = field(default_factory=dict)
    by_offer: dict[str, ActiveRevocation] = field(default_factory=dict)
    touched: set[str] = field(default_factory=set)
    recent: deque[EndedRevocation] = field(default_factory=lambda: deque(maxlen=MAX_RECENT))
    lost_seconds: dict[str, float] = field(default_factory=dict)

    def open(self, revocation: ActiveRevocation, held: Mapping[str, int]) -> None:
        key = revocation.key
        account = self.accounts.get(key)
        if account is None:
            account = self.accounts[key] = Account(dict(held))
            self.agents.setdefault(key.agent_id, {})[key] = None
        account.revocations.append(revocation)
        self.by_name[revocation.name] = revocation
        self.touched.add(key.agent_id)

    def close(self, revocation: ActiveRevocation) -> None:
        key = revocation.key
        account = self.accounts[key]
        account.revocations.remove(revocation)
        del self.by_name[revocation.name]
        self.by_offer.pop(revocation.offer_id, None)
        if not account.revocations:
            del self.accounts[key]
            keys = self.agents[key.agent_id]
            del keys[key]
            if not keys:
                del self.agents[key.agent_id]
                self.touched.discard(key.agent_id)

    def granted(self, key: AccountKey, amounts: Mapping[str, int]) -> None:
        """Add a new offer to the baseline so that it does not mask freed resources."""
        account = self.accounts.get(key)
        if account is not None:
            account.settle({name: -milli for name, milli in amounts.items()})

    def of_framework(self, framework_id: str) -> list[ActiveRevocation]:
        return [each for each in self.by_name.values() if each.plan.framework_id == framework_id]
