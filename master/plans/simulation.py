"""Compute the targets of a plan for a given capacity and demand, without a cluster."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Final

from master.allocator.plan.groups import Vector
from master.allocator.plan.model import UNPLANNED, Group, Plan
from master.allocator.plan.targets import Calculator, Target
from master.allocator.plan.tree import Column, Tree
from master.plans import values
from master.plans.checks import Capacity
from mesos_py.errors import InvalidValue

# As a demand: as much as there is.
EVERYTHING: Final = ("max", "all", "inf")
# The `Target` fields that are summed over the parts of a group: all fields except `want`.
_SUMMED: Final = ("own", "share", "borrow", "lent", "kept", "total")
_COUNT: Final = re.compile(r"[0-9]{1,15}")


def find_group(plan: Plan, name: str | None) -> Group:
    """Return the named or the default group. Raises InvalidValue."""
    for group in plan.groups:
        if group.name == (name or plan.default_group):
            return group
    known = ", ".join(group.name for group in plan.groups)
    raise InvalidValue("--group", name, f"is not a group of the plan; groups: {known}")


def parse_units(plan: Plan, field: str, text: str) -> Vector:
    """Parse a number of slots or, in a plan that counts resources, "cpus:4;mem:8192"."""
    if plan.rules.units == "slots":
        if not _COUNT.fullmatch(text.strip()):
            raise InvalidValue(field, text, "must be a whole number of slots")
        return (int(text),)
    try:
        scalars = values.resources(text) if text.strip() != "0" else {}
    except ValueError as error:
        raise InvalidValue(field, text, str(error)) from None
    for name in sorted(scalars.keys() - set(plan.dimensions)):
        raise InvalidValue(field, name, f"is not counted by the plan: {', '.join(plan.dimensions)}")
    return tuple(scalars.get(name, 0) for name in plan.dimensions)


def _assignments(field: str, options: Iterable[str]) -> Iterator[tuple[str, str]]:
    for item in filter(None, (each.strip() for option in options for each in option.split(","))):
        path, equals, amount = (each.strip() for each in item.partition("="))
        if not equals:
            raise InvalidValue(field, item, "must have the form PATH=AMOUNT")
        yield path.removeprefix("/"), amount


def with_owned_hosts(plan: Plan, capacity: Capacity, options: Iterable[str]) -> Capacity:
    """Add the sizes of owned hosts from PATH=AMOUNT,... options. Raises InvalidValue."""
    field, sizes = "--owned-hosts", dict[str, Vector]()
    for path, amount in _assignments(field, options):
        if path not in plan.host_owners:
            raise InvalidValue(field, path, "is not a consumer with owned_hosts")
        if path in sizes:
            raise InvalidValue(field, path, "is given twice")
        sizes[path] = parse_units(plan, f"{field} {path}", amount)
    by_interval = {
        name: {path: sizes[path] for path in plan.owned_hosts(name) if any(sizes.get(path, ()))}
        for name in ("", *(each.name for each in plan.intervals))
    }
    found = capacity._replace(owned_hosts=by_interval)
    if any(min(found.part(name, "")) < 0 for name in by_interval):
        raise InvalidValue(field, ",".join(options), "adds up to more than --capacity")
    return found


def require_owned_hosts(plan: Plan, interval: str, options: Iterable[str]) -> None:
    """Raise InvalidValue unless the options give the size of each owner's hosts."""
    given = dict(_assignments("--owned-hosts", options))
    for path in plan.owned_hosts(interval):
        if path not in given:
            reason = (
                f"is missing; give the part of --capacity that is on its hosts, as {path}=AMOUNT"
            )
            raise InvalidValue("--owned-hosts", path, reason)


def parse_wants(plan: Plan, options: Iterable[str], capacity: Vector) -> dict[str, Vector]:
    """Parse PATH=AMOUNT,... options into demand by path. Raises InvalidValue."""
    found: dict[str, Vector] = {}
    for path, amount in _assignments("--want", options):
        if path not in plan.consumers and path != UNPLANNED:
            raise InvalidValue("--want", path, "is not a consumer of the plan")
        if leaf_path(plan, path) in (leaf_path(plan, each) for each in found):
            raise InvalidValue("--want", path, "is given twice")
        everything = amount.lower() in EVERYTHING
        found[path] = capacity if everything else parse_units(plan, f"--want {path}", amount)
    return found


def leaf_path(plan: Plan, path: str) -> str:
    """Return the leaf that the demand of a consumer belongs to."""
    return plan.leaf_of(path) if path in plan.branches else path


def simulate(tree: Tree, capacity: Capacity, wants: Mapping[str, Vector]) -> list[Target]:
    """Return the targets in each dimension, given the demand by consumer path."""
    table = [[0] * len(tree.nodes) for _ in capacity.units]
    for path, units in wants.items():
        index = tree.by_path[leaf_path(tree.plan, path)].index
        for column, amount in zip(table, units, strict=True):
            column[index] = amount
    if owners := list(capacity.owned_hosts.get(tree.interval, ())):
        return _with_hosts(tree, capacity, owners, table)
    return Calculator(tree, tree.columns(capacity.units, capacity.hosts)).compute(table)


def _with_hosts(
    tree: Tree, capacity: Capacity, owners: Sequence[str], wants: Sequence[Sequence[int]]
) -> list[Target]:
    """Compute the targets of a group with owned hosts.

    Owners are served on their own hosts first. All consumers then divide the unowned agents, and
    finally the owned hosts are divided again to include borrowers.
    """
    trees = {owner: Tree(tree.plan, tree.group, tree.interval, owner) for owner in owners}
    trees[""] = tree
    parts: dict[str, list[Target]] = {}
    for step, owner in enumerate((*owners, "", *owners)):
        parts.pop(owner, None)
        served = tree.by_path[owner] if step < len(owners) else tree.root
        size = capacity.part(tree.interval, owner)
        columns = trees[owner].columns(size, capacity.hosts, capacity.units)
        unmet = [
            [
                want[node.index] - sum(part[number].total[node.index] for part in parts.values())
                if served.contains(node)
                else 0
                for node in tree.nodes
            ]
            for number, want in enumerate(wants)
        ]
        left = [_remaining(trees[owner], c, n, capacity, parts) for n, c in enumerate(columns)]
        parts[owner] = Calculator(trees[owner], left).compute(unmet)
    return [
        Target(
            want, *(_summed(getattr(each[n], key) for each in parts.values()) for key in _SUMMED)
        )
        for n, want in enumerate(wants)
    ]


def _remaining(
    tree: Tree, column: Column, number: int, capacity: Capacity, parts: Mapping[str, list[Target]]
) -> Column:
    """Reduce one resource's limits by what consumers already get on the group's other hosts."""
    limit, share_limit, borrow = list(column.limit), list(column.share_limit), list(column.borrow)
    for index, node in tree.limited.items():
        span = slice(index, node.end)
        for path, targets in parts.items():
            target, owner = targets[number], tree.by_path.get(path)
            if owner is not None and not owner.children and index < owner.index < node.end:
                limit[index] -= capacity.part(tree.interval, path)[number]
            else:
                limit[index] -= sum(target.total[span])
                limit[index] -= sum(target.kept[span]) if node.children else 0
            if owner is not None and tree.owner is not None:
                share_limit[index] -= sum(target.share[span])
                borrow[index] -= target.borrow[index]
    limit, share_limit, borrow = (
        [max(0, n) for n in each] for each in (limit, share_limit, borrow)
    )
    return replace(column, limit=limit, share_limit=share_limit, borrow=borrow)


def _summed(rows: Iterable[Sequence[int]]) -> list[int]:
    return [sum(each) for each in zip(*rows, strict=True)]
