"""Fill a `ShareTree` with each framework's usage and demand.

Demand counts only on agents where the tasks can run. If tasks are constrained to a subset of the
agents, that subset is first divided fairly among such tasks. Their demand is then capped at the
result. This approximates constrained max-min fairness (Ghodsi et al., EuroSys 2013).
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from itertools import product
from typing import Final

from master.allocator.needs import unmet
from master.allocator.quantities import Quantities, add, covers, least, scaled, subtract, times_in
from master.allocator.roles import Contender
from master.allocator.scheduler.reach import Mask, Reach
from master.allocator.scheduler.shares import Node, ShareTree
from master.allocator.scheduler.waits import Wait

# The maximum number of agent subsets, defined by placement constraints, that get their own
# fair-share calculation. The smallest subsets are chosen.
_MAX_AREAS: Final = 32


@dataclass(slots=True)
class Want:
    """Resources that a framework holds or waits for, and the agents on which that work can run."""

    contender: Contender
    agents: Mask
    amounts: Quantities
    is_held: bool = False


def waiting_wants(
    waits: Iterable[Wait],
    reach: Reach,
    agents: Mask,
    allowed: Callable[[Contender], dict[str, int]],
) -> list[Want]:
    """Return the demand of the waiting tasks that can run on `agents`.

    The demand is capped at the agents' capacity. It is also capped by `allowed`, which returns how
    much more a framework may get under its limits.
    """
    found: dict[tuple[Contender, Mask], dict[str, int]] = {}
    for wait in waits:
        if not wait.is_guess and (mask := reach.of_need(wait.contender, wait.need) & agents):
            count = min(wait.count, times_in(reach.capacity(mask), wait.size) or 1)
            if most := allowed(wait.contender):
                count = min(count, times_in(scaled(wait.size, count) | most, wait.size))
            add(found.setdefault((wait.contender, mask), {}), wait.size, count)
    return [
        Want(contender, mask, _fitted(amounts, reach.capacity(mask)))
        for (contender, mask), amounts in found.items()
    ]


def _fitted(amounts: Quantities, capacity: Quantities) -> Quantities:
    """Scale a demand down proportionally until every resource fits the capacity."""
    times = max(
        (m / capacity[name] for name, m in amounts.items() if capacity.get(name)), default=0
    )
    return amounts if times <= 1 else {name: round(m / times) for name, m in amounts.items()}


def fill(
    tree: ShareTree,
    holdings: Mapping[Contender, Quantities],
    waiting: Sequence[Want],
    reach: Reach,
    agents: Mask,
) -> dict[Contender, int]:
    """Add the frameworks' usage and waiting tasks to the share tree for `agents`.

    Returns the frameworks whose demand was reduced because of placement constraints. Each framework
    maps to the number of agents that its constrained tasks can use.
    """
    areas = sorted({want.agents for want in waiting} - {agents}, key=lambda m: (m.bit_count(), m))
    wants, confined = list(waiting), dict[Contender, int]()
    if areas:
        wants[:0] = (w for one, held in holdings.items() for w in _held(one, held, reach, agents))
    for area in areas[:_MAX_AREAS]:
        for contender in _share_area(tree, wants, area, reach.capacity(area)):
            confined.setdefault(contender, area.bit_count())
    for contender, held in holdings.items():
        tree.add(contender.framework_id, contender.role, held, {} if areas else held)
    for want in wants:
        tree.add(want.contender.framework_id, want.contender.role, {}, want.amounts)
    return confined


def extend_limits(tree: ShareTree, sizes: Iterable[tuple[Contender, Quantities]]) -> None:
    """Limit each role's other resources to what work of these sizes can use within its limit.

    For example, a role that is limited to 2 GPUs, and whose tasks take 8 CPUs for each GPU, has no
    use for more than 16 CPUs, however many of its users wait.
    """
    by_node: dict[Node, list[Quantities]] = {}
    for contender, size in sizes:
        for node in (each for each in tree.path(*contender.pair) if each.limit):
            by_node.setdefault(node, []).append(size)
    for node, found in by_node.items():
        limits = dict(node.limit)
        for name, (limited, milli) in product(node.want, node.limit.items()):
            using = [size for size in found if size.get(name)]
            if using and all(size.get(limited) for size in using):
                most = max(milli * size[name] // size[limited] for size in using)
                most = max(most, node.held.get(name, 0), node.floor(name))
                limits[name] = min(most, limits.get(name, most))
        node.limit = limits


def _held(contender: Contender, held: Quantities, reach: Reach, agents: Mask) -> Iterator[Want]:
    """Split a framework's usage by the set of agents on which each task is allowed to run."""
    counts = unmet(contender.needs, held, contender.launched)
    for need, waiting in zip(contender.needs, counts, strict=True):
        if waiting < need.count and (mask := reach.of_need(contender, need) & agents):
            amounts = scaled(need.resources.scalars, need.count - waiting)
            held = subtract(held, amounts)
            yield Want(contender, mask, amounts, is_held=True)
    yield Want(contender, reach.of_contender(contender) & agents or agents, held, is_held=True)


def _share_area(
    tree: ShareTree, wants: Iterable[Want], area: Mask, capacity: Quantities
) -> set[Contender]:
    """Cap the demand that can run only on the agents in `area` at its fair share of those agents.

    Returns the frameworks whose demand was reduced.
    """
    inside = [want for want in wants if want.agents | area == area]
    held, wanted = dict[str, int](), dict[str, int]()
    for want in inside:
        add(wanted, want.amounts)
        add(held, want.amounts if want.is_held else {})
    # Holdings can exceed the capacity, which excludes reserved resources and draining agents.
    capacity = {name: max(capacity.get(name, 0), held.get(name, 0)) for name in wanted}
    if covers(capacity, wanted):
        return set()
    local = tree.empty_copy(capacity)
    for want in inside:
        local.add(want.contender.framework_id, want.contender.role, {}, want.amounts)
    local.divide(local.root, capacity, keep_idle=False, with_past=False)
    reduced = set()
    for want in inside:
        node = local.path(want.contender.framework_id, want.contender.role)[-1]
        amounts = least(want.amounts, node.share)
        node.share = subtract(node.share, amounts)
        if not covers(amounts, want.amounts):
            reduced.add(want.contender)
        want.amounts = amounts
    return reduced
