"""The victims that every reading of the rules would allow, and a brute-force search among them."""

import math

from tests.kit.sharing import sizes
from tests.kit.sharing.sizes import EPSILON, KINDS, NOTHING
from tests.kit.sharing.state import CHEAP_AGE_S

_MAX_STEPS = 400


def tasks_of(units):
    return {task for unit in units for task in unit}


def lost_work(unit, now_s):
    """Return a unit's resources times its age."""
    return sizes.times(unit[0].work.unit_size, now_s - unit[0].started_s)


def is_cheap(unit, now_s, waiting_since_s=math.inf):
    """Return whether a unit is preemptible, or is young and did not start ahead of the claimant."""
    task = unit[0]
    was_first = task.started_s <= waiting_since_s or not task.work.declares_needs
    return task.work.job.preemptible or (was_first and now_s - task.started_s < CHEAP_AGE_S)


def is_too_costly(unit, claimant, now_s):
    """Return whether a unit is past half of its limit, or would lose GPU work to CPU work."""
    task = unit[0]
    is_half_done = task.deadline_s - now_s < now_s - task.started_s
    is_gpu_work = task.work.size[2] and not claimant.size[2]
    return (is_half_done or is_gpu_work) and not is_cheap(unit, now_s)


def lead(state, claimant, victim, *, claimant_loses=(), victim_loses=(), victim_gains=NOTHING):
    """Return by how much the victim's side exceeds the claimant's side with one more unit.

    The sides are the nodes at which the two owners' paths diverge. A plan compares its leaves
    instead, and counts only what they hold beyond their ownership.
    """

    def usage(work, other, more, without):
        node = branch(work.owner, other.owner)[0]
        weight, owned = state.role(node).weight, NOTHING
        if state.scenario.plan and work.job.role != other.job.role:
            node = work.owner[:-2]
            weight, owned = _fraction(state, node), state.guarantees.get(node, NOTHING)
        held = sizes.plus(state.usage(node, without), more)
        return state.dominant_share(sizes.excess(held, owned)) / weight

    mine = usage(claimant, victim, claimant.unit_size, claimant_loses)
    return round(usage(victim, claimant, victim_gains, victim_loses) - mine, 9)


def _fraction(state, leaf):
    """Return a consumer's part of the cluster by share ratios."""
    paths = {*state.roles, *(work.owner[:-2] for work in state.works)}
    nodes = {node for path in paths for node in branch(path, ())}
    return math.prod(
        state.role(node).weight / sum(state.role(x).weight for x in nodes if x[:-1] == node[:-1])
        for node in branch(leaf, ())
    )


def branch(owner, other):
    """Return the nodes on the path to `owner` that `other` is not under."""
    nodes = (owner[:depth] for depth in range(1, len(owner) + 1))
    return [node for node in nodes if other[: len(node)] != node]


def units_within(state, work, node, amount, without=()):
    """Return how many more units of the work a node can hold within `amount`."""
    return sizes.fitting(sizes.minus(amount, state.usage(node, without)), work.unit_size)


def units_claimed(state, shares, claimant, victim, without=()):
    """Return how many units a fair share lets the claimant start at the victim's cost."""
    nodes = branch(claimant.owner, victim.owner)
    counts = [units_within(state, claimant, node, shares.high(node), without) for node in nodes]
    # A role may have more users than tasks, so a user's first unit may use the role's share.
    is_first = state.usage(claimant.owner, without) == NOTHING
    return max(counts[-1], is_first and any(counts)) if counts else 0


def guarantee_of(state, work):
    """Return the node and the amount of the guarantee that applies to the work."""
    role = work.owner[:-2]
    return role, state.guarantees.get(role, NOTHING)


def is_lowest_batch(work, state):
    """Return whether the work is batch work, and its owner runs nothing of a lower rank."""
    ranks = (each.rank for each in state.works if each.owner == work.owner and each.tasks)
    return not work.job.min_ready and work.rank <= min(ranks)


def keeps_shares(state, shares, claimant, tasks, kinds=KINDS):
    """Return whether the owners and roles of these tasks keep their whole shares without them."""
    for node in {x for task in tasks for x in branch(task.work.owner, claimant.owner)}:
        usage, share = state.usage(node, tasks), shares.high(node)
        if any(usage[k] < share[k] - EPSILON for k in kinds if claimant.size[k]):
            return False
    return True


def search(state, claimant, count, units, is_allowed, rivals=(), is_enough=None):
    """Return a set of the units that makes room for `count` units of the claimant, or None.

    `is_allowed` takes a list of units. Once it rejects a list, it must reject every longer one.
    `is_enough` replaces the test of whether such a list makes room.
    """

    def makes_room(chosen):
        return state.room(claimant, tasks_of(chosen), rivals=rivals) >= count

    def extend(chosen, rest):
        nonlocal steps
        if is_enough(chosen):
            return chosen
        steps += 1
        if steps > _MAX_STEPS or not is_enough(chosen + rest):
            return None
        tried = set()
        for index, unit in enumerate(rest):
            key = unit[0].work, unit[0].host, unit[0].started_s
            if key not in tried and is_allowed(longer := [*chosen, unit]):
                tried.add(key)
                if found := extend(longer, rest[index + 1 :]):
                    return found
        return None

    steps, is_enough = 0, is_enough or makes_room
    hosts = state.hosts(claimant)
    useful = [unit for unit in units if any(task.host in hosts for task in unit)]
    useful.sort(key=lambda unit: lost_work(unit, state.now_s))
    return extend([], useful) if useful else None
