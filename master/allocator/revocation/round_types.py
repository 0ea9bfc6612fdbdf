"""The inputs and the result of a revocation round."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from master.allocator.headroom import Headroom
from master.allocator.revocation.guarantees import Guarantees
from master.allocator.revocation.holds import Holds
from master.allocator.revocation.needs import Bundle, Demand
from master.allocator.revocation.rights import Scope
from master.allocator.roles import Contender
from mesos_py.allocation import AgentRow, ClusterView, Tenant


@dataclass(slots=True)
class Claim:
    """A framework's needs in one role, as input to a round.

    If `patient`, the round waits for recent offers to other frameworks to be declined.
    """

    contender: Contender
    demand: Demand
    patient: bool = False
    scope: Scope = Scope.ALL


@dataclass(slots=True)
class AgentPlan:
    """The victims chosen on one agent for one claim, and the bundles that will then fit."""

    contender: Contender
    agent: AgentRow
    bundles: list[Bundle] = field(default_factory=list)
    victims: list[tuple[float, Tenant]] = field(default_factory=list)
    # The unreserved resources of the bundles.
    charged: dict[str, int] = field(default_factory=dict)
    # See Hold.
    withheld: Mapping[str, int] = field(default_factory=dict)
    in_deficit: bool = False
    within_share: bool = True


@dataclass(frozen=True, slots=True)
class Rules:
    """The policy inputs of a revocation round.

    Attributes:
        headroom: Quota and reservation restrictions.
        outranks: Whether a contender may preempt a tenant regardless of the tenant's needs.
        has_lost: Whether resources were recently revoked from a contender for a tenant's framework.
        is_in_truce: Whether those two frameworks may not take each other below their shares.
        old_enough: Whether an offer has been outstanding long enough to rescind.
        cap: Maximum fraction of the cluster to revoke in the round.
    """

    headroom: Headroom
    outranks: Callable[[Contender, Tenant], bool]
    has_lost: Callable[[Contender, Tenant], bool]
    is_in_truce: Callable[[Contender, Tenant], bool]
    old_enough: Callable[[Tenant], bool]
    cap: float


@dataclass(frozen=True, slots=True)
class RoundInput:
    """The cluster state for a round; `agents` is the subset to examine."""

    view: ClusterView
    agents: Sequence[AgentRow]
    guarantees: Guarantees
    holds: Holds
