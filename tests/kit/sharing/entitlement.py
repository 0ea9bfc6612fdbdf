"""A search for a way to start a job's waiting tasks, to find how many the promise covers.

The search is greedy. It can miss a way, but every way that it finds is allowed.
"""

from tests.kit.sharing import sizes
from tests.kit.sharing.scenario import is_under
from tests.kit.sharing.shares import path_of
from tests.kit.sharing.sizes import EPSILON, KINDS, NOTHING

_DEFAULT_DEADBAND = 0.1


def promised(shares, work):
    """Return how many waiting tasks must start in this group, and the kind of share they are in."""
    books, held, path = shares.books, shares.held(), path_of(work)
    wanted = min(work.waiting, shares.below_limit(work, held))
    if wanted < work.step or not shares.usable(work):
        return 0, ""
    # A framework's share goes to its needs in the order declared.
    earlier = books.works[: books.works.index(work)]
    ahead = sizes.total(
        sizes.times(each.job.size, each.waiting)
        for each in earlier
        if each.framework is work.framework and books.is_placeable(each)
    )
    extra = sizes.plus(ahead, shares.set_aside(work))
    best = 0, ""

    def attempt(kind, node, share, victims, at_most=wanted):
        nonlocal best
        used = sizes.most(held[node], shares.slots_under(node))
        room = sizes.minus(share, sizes.plus(used, extra))
        count = min(wanted, at_most, sizes.fitting(room, shares.price(work)))
        if count >= work.step and count > best[0]:
            count = _make_room(shares, work, count, victims(shares, work, node), held)
            if count >= work.step and count > best[0]:
                best = count, kind

    for node in shares.guarantees.keys() & path:
        kind = "ownership" if books.plan else "guarantee"
        attempt(kind, node, shares.guarantees[node], _outside_guarantees)
    floors, paced = shares.floors(work), books.plan and books.plan.paced
    for kind, node in (("fair-share", path[-1]), ("role-share", path[-2])):
        share = floors[node]
        has_subroles = any(each.framework.role.startswith(path[-3] + "/") for each in books.works)
        if kind == "role-share" and has_subroles and not books.plan:
            continue  # Only a plan gives a role's own frameworks a share in common.
        if paced and held[path[-2]] != NOTHING:
            # The deadband tolerates a deficit of one slot, or a part of the target.
            share = sizes.minus(sizes.times(share, 1 - _DEFAULT_DEADBAND), (1, 2, 0))
        # `max_reclaim_per_round` may leave room for only one victim at a time.
        attempt(kind, node, share, _above_share, work.step if paced else wanted)
    return best


def _above_share(shares, work, node):
    """Return a test for tasks outside `node` whose framework and roles exceed their shares."""
    ceilings, own = shares.ceilings(work), path_of(work)

    def may_kill(task, lacking, held):
        theirs = path_of(task.work)
        return node not in theirs and all(
            held[each][kind] > ceilings[each][kind] + EPSILON
            for each in theirs
            if each not in own
            for kind in lacking
        )

    return may_kill


def _outside_guarantees(shares, work, node):
    """Return a test for tasks outside `node` that no guarantee or ownership covers."""

    def may_kill(task, lacking, held):
        role = task.work.framework.role
        return not is_under(role, node) and all(
            held[owner][kind] - task.size[kind] >= amount[kind]
            for owner, amount in shares.guarantees.items()
            if is_under(role, owner)
            for kind in lacking
        )

    return may_kill


def _make_room(shares, work, count, may_kill, held):
    """Return how many of `count` tasks can start if tasks that pass `may_kill` are revoked."""
    books, size = shares.books, work.job.size
    # No task is killed to restore headroom, so a deficit counts as nothing to spare.
    spare = sizes.most(shares.spare(work, held), NOTHING)
    held, placed = shares.held(unreserved_only=True), 0
    for host in sorted(shares.usable(work), key=books.free.get, reverse=True):
        free, seats = books.free[host], books.seats(work, host)
        tasks = sorted(
            (task for task in books.tasks_on[host] if task.revocable), key=lambda task: task.size
        )
        while placed < count and seats > 0:
            after = held.copy()
            victims = _victims(size, sizes.least(free, spare), tasks, may_kill, after)
            if victims is None:
                break
            change = sizes.minus(sizes.total(task.size for task in victims), size)
            free, spare, held = sizes.plus(free, change), sizes.plus(spare, change), after
            tasks = [task for task in tasks if task not in victims]
            placed, seats = placed + 1, seats - 1
    return placed


def _victims(size, room, tasks, may_kill, held):
    """Return tasks whose end makes `size` fit and deduct them from `held`, or return None."""
    victims = []
    for task in tasks:
        lacking = [kind for kind in KINDS if room[kind] < size[kind] and task.size[kind]]
        if lacking and may_kill(task, lacking, held):
            victims.append(task)
            room = sizes.plus(room, task.size)
            for node in path_of(task.work):
                held[node] = sizes.minus(held[node], task.size)
    return victims if sizes.covers(room, size) else None
