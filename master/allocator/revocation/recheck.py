"""Cancel revocations that have lost their purpose during the grace period."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping

from master.allocator.free_totals import SHARED
from master.allocator.headroom import Headroom
from master.allocator.revocation.fair_policy import FairPolicy
from master.allocator.revocation.holds import Holds
from master.allocator.revocation.needs import Bundle, offered
from master.allocator.revocation.progress import Progress
from master.allocator.revocation.quantities import subtract
from master.allocator.roles import Contender, Roster
from mesos_py.allocation import AgentRow, ClusterView


def still_owed(
    contender: Contender, unmet: Mapping[Bundle, int], holds: Holds, policy: FairPolicy
) -> Mapping[Bundle, int]:
    """Reduce unmet needs to those within the share, if that is what its holds were made for.

    The framework may have reached its share on other agents, or the share may have shrunk.
    """
    own = [hold for hold in holds if hold.is_for(contender) and hold.unit is None]
    pending = [hold for hold in own if hold.is_cancellable(policy.view)]
    if not all(hold.within_share for hold in pending):
        return unmet
    found = Counter(bundle for hold in own if hold not in pending for bundle in hold.bundles)
    for bundle in {bundle for hold in own for bundle in hold.bundles}:
        owed = policy.owed(contender, {bundle: unmet.get(bundle, 0)})
        count = min(owed.get(name, 0) // milli for name, milli in bundle.resources.scalars.items())
        found[bundle] = min(unmet.get(bundle, 0), max(found[bundle], count))
    return found


def trim_to_quota(
    progress: Progress,
    view: ClusterView,
    agents: Mapping[str, AgentRow],
    roster: Roster,
    headroom: Headroom,
) -> None:
    """Drop the bundles that limits or guarantees would not allow once their victims have ended."""
    rules = headroom.planning_copy(view)
    # Offers come and go, so they must not cancel anything.
    for one in roster.all_contenders():
        on_offer = offered(view, one.framework_id, one.role)
        rules.quota.charge(one.role, {name: -milli for name, milli in on_offer.items()}, SHARED)
    deficit = rules.quota.deficit()
    for each in progress:
        rules.assume(each.role, agents[each.agent_id], each.resources.scalars, -1)
    for hold in sorted(progress.holds, key=lambda hold: bool(hold.in_progress)):
        agent, granted = agents[hold.agent_id], hold.granted
        for count, bundle in enumerate(list(hold.bundles)):
            size = subtract(bundle.resources.scalars, granted)
            granted = subtract(granted, bundle.resources.scalars)
            with rules.quota.tolerating(deficit if hold.in_deficit else {}):
                caps = rules.caps(hold.role, agent)
            is_revoking = any(h.in_progress for h in (hold.unit.holds if hold.unit else [hold]))
            is_paid = (hold.freed or hold.unit is not None) and not hold.excused
            if (is_revoking or not is_paid) and any(
                cap.maximum < size.get(n, 0) for n, cap in caps.items()
            ):
                progress.trim(view, hold, count)
                break
            rules.assume(hold.role, agent, size)
