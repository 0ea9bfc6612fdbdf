"""Check that the times and quantities of a parsed plan are consistent."""

from __future__ import annotations

import itertools
import math
from collections.abc import Iterator, Mapping, Sequence
from datetime import date, datetime, timedelta
from operator import sub
from types import MappingProxyType
from typing import Final, NamedTuple

from master.allocator.plan import schedule
from master.allocator.plan.groups import Vector
from master.allocator.plan.model import Amount, Group, Interval, Plan, Rules
from master.allocator.plan.reasons import units_text
from master.allocator.plan.tree import Column, Node, Tree
from master.plans import host_checks
from master.plans.parser import MAX_PROBLEMS, Place, consumer_place, parse, plain_value
from master.plans.problems import Problem
from master.plans.values import DAYS, clock_text
from mesos_py.config.types import duration_text

MIN_INTERVAL_MINUTES: Final = 15
# The parts of an owner's wait that the plan does not set: a killed task's exit, and the time until
# the master next looks for deficits.
KILL_S: Final = 5.0
CYCLE_S: Final = 1.0
# Stands in for an unknown capacity and host count, so that like amounts can be compared.
_NOMINAL: Final = 100_000
_MONDAY: Final = date(2024, 1, 1)
_WEEK: Final = [_MONDAY + timedelta(days=number) for number in range(7)]
# Settings that have no effect unless the consumer lends or borrows.
_REQUIRES: Final = {
    **dict.fromkeys(("lend_limit", "lend_max_grace", "lend_to"), "lend"),
    **dict.fromkeys(("borrow_limit", "borrow_from"), "borrow"),
}


class Capacity(NamedTuple):
    """The capacity of one resource group.

    Attributes:
        units: The total capacity, in slots or in the resources that the plan counts.
        hosts: The number of agents.
        owned_hosts: By interval and consumer, the capacity of the hosts that the consumer owns.
    """

    units: Vector
    hosts: int
    owned_hosts: Mapping[str, Mapping[str, Vector]] = MappingProxyType({})

    def part(self, interval: str, owner: str) -> Vector:
        """Return the size of a consumer's hosts, or of the unowned agents if `owner` is empty."""
        sizes = self.owned_hosts.get(interval, {})
        if owner:
            return sizes.get(owner, (0,) * len(self.units))
        return tuple(
            total - sum(size[number] for size in sizes.values())
            for number, total in enumerate(self.units)
        )


class ReturnTime(NamedTuple):
    """The longest that an owner with declared needs waits for units that it has lent."""

    consumer: str
    seconds: float
    detail: str


class Balance(NamedTuple):
    """What the top-level consumers of a group own in one interval, and what is still unowned."""

    group: str
    interval: str
    total: Vector
    unowned: Vector


class Checked(NamedTuple):
    """The outcome of checking a file. `plan` is None if its structure has errors."""

    plan: Plan | None
    problems: list[Problem]
    return_times: list[ReturnTime]
    balances: Sequence[Balance] = ()


def check_text(text: str, wall_s: float) -> Checked:
    """Parse a plan and run the checks that need no cluster."""
    plan, problems = parse(text)
    return Checked(None, problems, []) if plan is None else check(plan, {}, wall_s)


def check(
    plan: Plan,
    capacities: Mapping[str, Capacity],
    wall_s: float,
    fair_share_wait_s: float = math.inf,
) -> Checked:
    """Check a plan, also against the capacities of the groups that are given."""
    problems = [*_check_intervals(plan), *_check_clock_changes(plan, wall_s)]
    if fair_share_wait_s == math.inf:
        problems += _check_share_reclaim(plan)
    seen: set[tuple[object, ...]] = set()
    used: set[tuple[str, str]] = set()
    times: dict[str, ReturnTime] = {}
    balances = []
    names = periods(plan)
    problems += host_checks.check_names(plan, names)
    for group, interval, owner in _parts(plan, names):
        tree = Tree(plan, group.name, interval, owner)
        auditor = _Auditor(tree, capacities.get(group.name), interval)
        for problem in auditor.problems():
            # Report a problem that several intervals or groups share only once.
            key = problem.code, problem.consumer, problem.key, problem.value, problem.reason
            if key not in seen and len(problems) < 10 * MAX_PROBLEMS:
                seen.add(key)
                problems.append(problem)
        used.update((node.path, "lend") for node in tree.lenders)
        used.update((node.path, "borrow") for node in tree.borrowers)
        if group.name in capacities and not owner:
            capacity = capacities[group.name]
            owned = auditor.owned_by(tree.root.children)
            unowned = tuple(map(sub, capacity.part(interval, ""), owned, strict=False))
            total = tuple(map(sub, capacity.units, unowned, strict=False))
            balances.append(Balance(group.name, interval, total, unowned))
        for each in auditor.return_times:
            times[each.consumer] = max(each, times.get(each.consumer, each))
    problems += _check_unused(plan, used)
    problems.sort(key=lambda each: not each.is_error)
    return Checked(plan, problems[:MAX_PROBLEMS], list(times.values()), balances)


def _parts(plan: Plan, intervals: Sequence[str]) -> Iterator[tuple[Group, str, str]]:
    """Yield each (group, interval, host owner) to check. The owner "" means the unowned agents."""
    owners = {interval: ("", *plan.owned_hosts(interval)) for interval in intervals}
    for group, interval in itertools.product(plan.groups, intervals):
        yield from ((group, interval, owner) for owner in owners[interval])


def periods(plan: Plan) -> list[str]:
    """Return the names of the intervals, after "" if the base values are ever in force."""
    minutes = {0, *(each.end % schedule.MINUTES_PER_DAY for each in plan.intervals)}
    weekly = [each for each in plan.intervals if not each.dates]
    has_gap = not all(
        any(schedule.covers(each, day, minute) for each in weekly)
        for day, minute in itertools.product(_WEEK, minutes)
    )
    return [""] * has_gap + [each.name for each in plan.intervals]


def _check_share_reclaim(plan: Plan) -> Iterator[Problem]:
    """Warn about reclaim settings that have little effect without `--fair-share-wait`."""
    reason = (
        "has little effect: beyond ownership, only preemptible tasks are reclaimed, unless the "
        "master runs with --fair-share-wait"
    )
    for key in ("deadband", "max_reclaim_per_round"):
        if (value := getattr(plan.rules, key)) != getattr(Rules(), key):
            yield Place("plan").problem("W11", key, value, reason)
    rows = [(path, one.values) for path, one in plan.consumers.items()]
    rows += ((path, row) for path, one in plan.consumers.items() for row in one.by_group.values())
    rows += ((path, row) for each in plan.intervals for (path, _), row in each.rows.items())
    for path, values in rows:
        if values.get("min_run"):
            value = duration_text(values["min_run"])
            yield consumer_place(path).problem("W11", "min_run", value, reason)
            return


def _check_intervals(plan: Plan) -> Iterator[Problem]:
    for interval in plan.intervals:
        length = interval.end - interval.start
        length += schedule.MINUTES_PER_DAY if length < 0 else 0
        if length < MIN_INTERVAL_MINUTES:
            reason = f"the interval lasts {length}m; the minimum is {MIN_INTERVAL_MINUTES}m"
            yield _interval_place(interval).problem("E14", "to", clock_text(interval.end), reason)
    for pair in itertools.combinations(plan.intervals, 2):
        if schedule.precedence(pair[0]) == schedule.precedence(pair[1]):
            # If two intervals overlap, one starts inside the other.
            yield from itertools.islice(
                itertools.chain(_starts_in(*pair), _starts_in(*pair[::-1])), 1
            )


def _starts_in(outer: Interval, inner: Interval) -> Iterator[Problem]:
    for day in sorted(inner.dates) or _WEEK:
        if schedule.covers(inner, day, inner.start) and schedule.covers(outer, day, inner.start):
            when = day.isoformat() if inner.dates else DAYS[day.weekday()]
            span = f"{clock_text(outer.start)}-{clock_text(outer.end)}"
            reason = f'overlaps interval "{outer.name}" ({span}) on {when}'
            yield _interval_place(inner).problem("E12", "from", clock_text(inner.start), reason)


def _check_clock_changes(plan: Plan, wall_s: float) -> Iterator[Problem]:
    """Warn about boundaries that a change to daylight saving time skips in the next year."""
    today = datetime.fromtimestamp(wall_s, plan.zone).date()
    days = [today + timedelta(days=number) for number in range(367 if plan.intervals else 0)]
    starts = [schedule.instant(plan.zone, day, 0) for day in days]
    short = [n for n in range(len(days) - 1) if starts[n + 1] - starts[n] < 86400]
    for day, interval in itertools.product((days[n] for n in short), plan.intervals):
        local = datetime.fromtimestamp(schedule.instant(plan.zone, day, interval.start), plan.zone)
        given = clock_text(interval.start)
        if f"{local:%H:%M}" != given and schedule.covers(interval, day, interval.start):
            reason = f"does not exist on {day}; the interval starts at {local:%H:%M} that day"
            yield _interval_place(interval).problem("W06", "from", given, reason)


def _interval_place(interval: Interval) -> Place:
    return Place(f'interval "{interval.name}"', interval=interval.name)


def _check_unused(plan: Plan, used: set[tuple[str, str]]) -> Iterator[Problem]:
    """Reject loan settings of consumers that never lend or borrow."""
    tables = [(consumer_place(path), each.values) for path, each in plan.consumers.items()]
    for path, consumer in plan.consumers.items():
        tables += ((consumer_place(path, "", g), each) for g, each in consumer.by_group.items())
    for interval in plan.intervals:
        tables += ((consumer_place(p, interval.name, g), r) for (p, g), r in interval.rows.items())
    lending = {place.consumer for place, settings in tables if settings.get("lend")}
    for place, settings in tables:
        if settings.get("lend") and (place.consumer, "lend") not in used:
            yield place.problem("E08", "lend", True, "the consumer lends but owns 0")
        for key, switch in _REQUIRES.items():
            is_on = (
                place.consumer in lending if switch == "lend" else (place.consumer, switch) in used
            )
            if settings.get(key, ()) != () and not is_on:
                yield place.problem(
                    "E09", key, plain_value(settings[key]), f"requires {switch} = true"
                )


class _Auditor:
    """A validator for one resource group, or one consumer's hosts in it, in one time interval."""

    def __init__(self, tree: Tree, capacity: Capacity | None, interval: str) -> None:
        self._tree = tree
        self._plan = plan = tree.plan
        self._capacity = capacity
        self._interval = interval
        nominal = Capacity((_NOMINAL,) * len(plan.dimensions), _NOMINAL)
        size, owner = capacity or nominal, tree.owner.path if tree.owner is not None else ""
        self._size = size
        self._columns = tree.columns(size.part(interval, owner), size.hosts, size.units)
        self.return_times: list[ReturnTime] = []

    def problems(self) -> Iterator[Problem]:
        tree = self._tree
        if tree.owner is None:
            yield from self._check_capacity()
            yield from self._check_hosts_within_limits()
        for node in tree.nodes[1:] if tree.owner is None else ():
            if node.children:
                yield from self._check_branch(node)
            if node.settings.owned:
                yield from self._check_limits(node)
        by_grace = sorted(tree.borrowers, key=lambda node: -node.settings.reclaim_grace)
        for node in tree.lenders:
            yield from self._check_lender(node, by_grace)

    def _problem(self, code: str, node: Node, key: str, reason: str) -> Problem:
        plan, group = self._plan, self._tree.group
        place = consumer_place(
            node.path, self._interval, "" if group == plan.default_group else group
        )
        value = getattr(node.settings, key)
        if isinstance(value, float) and key != "share_ratio":
            value = duration_text(value)
        return place.problem(code, key, 0 if value is None else plain_value(value), reason)

    def _comparable(self, amounts: Sequence[Amount | None]) -> bool:
        return self._capacity is not None or len({each.kind for each in amounts if each}) <= 1

    def owned_by(self, nodes: Sequence[Node]) -> list[int]:
        return [sum(column.owned[node.index] for node in nodes) for column in self._columns]

    def _text(self, units: Sequence[int]) -> str:
        return units_text(self._plan, units)

    def _sum_text(self, nodes: Sequence[Node]) -> str:
        amounts = [each for node in nodes if (each := node.settings.owned)]
        if len({each.kind for each in amounts}) == 1 and amounts[0].kind in ("percent", "hosts"):
            return str(Amount(amounts[0].kind, sum(each.number for each in amounts)))
        return self._text(self.owned_by(nodes))

    def _check_capacity(self) -> Iterator[Problem]:
        owners = [node for node in self._tree.root.children if node.settings.owned]
        kinds = {node.settings.owned.kind for node in owners if node.settings.owned}
        if not owners or (self._capacity is None and kinds != {"percent"}):
            return
        pairs = list(zip(self.owned_by(owners), (c.capacity for c in self._columns), strict=True))
        size = self._text([each.capacity for each in self._columns]) if self._capacity else "100%"
        if self._size.owned_hosts.get(self._interval):
            size += " without the owned hosts"
        name = self._tree.group
        if any(owned > capacity for owned, capacity in pairs) and not self._plan.rules.overcommit:
            reason = (
                f'top-level consumers own {self._sum_text(owners)}, more than group "{name}" has '
                f"({size}); set overcommit = true in [plan] if more agents are to come"
            )
            largest = max(owners, key=lambda node: self.owned_by([node]))
            yield self._problem("E07", largest, "owned", reason)
        elif (
            all(
                o >= c
                for o, c in zip(
                    self.owned_by(self._tree.leaves), (c for _, c in pairs), strict=True
                )
            )
            and not self._tree.borrowers
        ):
            reason = (
                "leaves own all of it, so share ratios have no effect and other roles get nothing"
            )
            yield Place(f'group "{name}"', group=name).problem("W04", "", None, reason)

    def _check_branch(self, node: Node) -> Iterator[Problem]:
        owners = [each for each in node.children if each.settings.owned]
        pairs = zip(self.owned_by(owners), self.owned_by([node]), strict=True)
        if self._comparable([each.settings.owned for each in (node, *owners)]) and any(
            below > own for below, own in pairs
        ):
            total = self._sum_text(owners)
            parts = [f"{each.path} {each.settings.owned}" for each in owners[:5]]
            reason = (
                f"is less than the {total} that its children own "
                f"({', '.join(parts + ['...'] * (len(owners) > 5))}); raise it or lower a child"
            )
            yield self._problem("E06", node, "owned", reason)
        if not any(each.settings.share_ratio for each in node.children if not each.implied):
            reason = "all of its children have share_ratio 0, so they share equally"
            yield consumer_place(node.path, self._interval).problem("W03", "", None, reason)

    def _check_limits(self, node: Node) -> Iterator[Problem]:
        settings, index = node.settings, node.index

        def resolved(amount: Amount | None, column: Column) -> int:
            whole = self._size.units[self._plan.dimensions.index(column.name)]
            return amount.resolve(column.name, whole, self._size.hosts, 0) if amount else 0

        # Skip a consumer that owns hosts, because its lend_limit may refer to the hosts and not to
        # `owned`.
        has_amounts = not settings.owned_hosts and self._comparable(
            [settings.owned, settings.lend_limit]
        )
        if has_amounts and any(
            resolved(settings.lend_limit, each) > each.owned[index] for each in self._columns
        ):
            yield self._problem("E09", node, "lend_limit", f"is more than owned, {settings.owned}")
        if self._comparable([settings.owned, settings.limit]) and any(
            each.limit[index] < each.owned[index] for each in self._columns
        ):
            yield self._problem("E09", node, "limit", f"is less than owned, {settings.owned}")

    def _check_hosts_within_limits(self) -> Iterator[Problem]:
        """Reject a limit that is smaller than the hosts owned by the consumers that it covers."""
        tree, sizes = self._tree, self._size.owned_hosts.get(self._interval, {})
        leaves = [
            (tree.by_path[p], size) for p, size in sizes.items() if p not in tree.plan.branches
        ]
        for node in tree.limited.values():
            if not (below := [size for leaf, size in leaves if node.contains(leaf)]):
                continue
            total = [sum(each) for each in zip(self.owned_by([node]), *below, strict=True)]
            pairs = zip(self._columns, total, strict=True)
            if any(column.limit[node.index] < owned for column, owned in pairs):
                reason = f"is less than the {self._text(total)} that it owns, including owned_hosts"
                yield self._problem("E09", node, "limit", reason)

    def _check_lender(self, node: Node, by_grace: Sequence[Node]) -> Iterator[Problem]:
        settings, rules = node.settings, self._plan.rules
        others = (each for each in by_grace if each is not node)
        slowest = next((each for each in others if node.borrowers >> each.index & 1), None)
        if slowest is None:
            maximum_s = settings.lend_max_grace
            quickest = [each for each in by_grace[-4:] if each is not node]
            if (
                maximum_s is not None
                and quickest
                and quickest[-1].settings.reclaim_grace > maximum_s
            ):
                graces = (f"{n.path} {duration_text(n.settings.reclaim_grace)}" for n in quickest)
                reason = f"every borrower has a longer reclaim_grace ({', '.join(graces)})"
                yield self._problem("E10", node, "lend_max_grace", reason)
            return
        delay_s = 0.0 if rules.order == "reclaim-first" else rules.reclaim_delay
        grace_s = slowest.settings.reclaim_grace
        seconds = delay_s + grace_s + KILL_S + CYCLE_S
        detail = (
            f"delay {delay_s:g}, grace of {slowest.path} {grace_s:g}, "
            f"kill {KILL_S:g}, cycle {CYCLE_S:g}"
        )
        self.return_times.append(ReturnTime(node.path, seconds, detail))
        if settings.return_within is not None and seconds > settings.return_within:
            reason = f"getting lent units back can take {seconds:g} s ({detail})"
            yield self._problem("W05", node, "return_within", reason)
