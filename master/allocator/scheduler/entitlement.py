"""Compute how many of a framework's waiting tasks are within its fair share or guarantee."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from master.allocator.scheduler.policy import Policy, Pool
from master.allocator.scheduler.shares import Node
from master.allocator.scheduler.waits import Wait


def units_within_share(policy: Policy, wait: Wait) -> int:
    """Return how many more tasks of `wait` fit in the user's fair share, over all agent pools."""
    by_group: dict[str, int] = {}
    for pool in _pools(policy, wait):
        path = pool.shares.path(*wait.contender.pair)[:-1]
        # Skip the top levels of the share tree that have only one node, because nothing competes
        # there.
        parents = (pool.shares.root, *path)
        top = next((n for n, each in enumerate(parents[:-1]) if len(each.children) > 1), -1)
        count = path[-1].units_within_share(wait.size) or _is_rounded_up(path[top:], wait)
        by_group[pool.group] = max(count, by_group.get(pool.group, 0))
    return sum(by_group.values())


def is_entitled(policy: Policy, wait: Wait, count: int) -> bool:
    """Return whether a fair share or a guarantee covers `count` more tasks of `wait`."""
    return max(units_within_share(policy, wait), units_within_guarantee(policy, wait)) >= count


def _is_rounded_up(nodes: Sequence[Node], wait: Wait) -> bool:
    """Return whether one more task is within the fair share of the last node in `nodes`.

    A node that holds nothing may use its parent's share instead, so an idle user can run one task
    on the role's share. Otherwise, a role with many users could run nothing, because each user's
    share would be smaller than one task.
    """
    for node in reversed(nodes):
        if node.units_within_share(wait.size):
            return True
        if node.holds_any(wait.size):
            break
    return False


def has_room(nodes: Sequence[Node], wait: Wait) -> bool:
    """Return whether one more task is within the fair share at each level of a share-tree path."""
    return all(_is_rounded_up(nodes[: level + 1], wait) for level in range(len(nodes)))


def rivals_of(mine: Sequence[Node], theirs: Sequence[Node]) -> slice:
    """Return the slice of two share-tree paths below their last common node.

    The frameworks compete at these levels. The framework level itself is included only if both
    frameworks belong to the same user.
    """
    pairs = enumerate(zip(mine, theirs, strict=False))
    split = next((level for level, (one, other) in pairs if one is not other), len(mine))
    return slice(split, None if mine[-2] is theirs[-2] else -1)


def is_below_share(policy: Policy, wait: Wait) -> bool:
    """Return whether the user's unused fair share covers at least part of the waiting work."""
    users = (pool.shares.path(*wait.contender.pair)[-2] for pool in _pools(policy, wait))
    return any(user.is_short_of_share(wait.size) for user in users)


def units_within_guarantee(policy: Policy, wait: Wait, pools: Iterable[Pool] = ()) -> int:
    """Return how many more tasks of `wait` a role guarantee or a plan's ownership covers."""
    count = 0
    for pool in pools or _pools(policy, wait):
        nodes = (node for node in pool.shares.path(*wait.contender.pair) if node.guarantee)
        count += max((node.units_within_guarantee(wait.size) for node in nodes), default=0)
    return count


def _pools(policy: Policy, wait: Wait) -> Sequence[Pool]:
    if len(policy.pools) == 1:
        return policy.pools
    return [pool for pool in policy.pools if pool.agents & policy.agents_for(wait)]
