"""The resource plan as immutable data. `master.plans.parser` builds it from TOML."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from datetime import date, tzinfo
from typing import Any, Final, Literal, NamedTuple

from master.allocator.plan.expressions import Expression
from mesos_py.policy import ancestors
from mesos_py.resources.vector import milli_text

# The group of the agents that no other group matches.
REST: Final = "rest"
# The consumer of all roles that the plan does not name.
UNPLANNED: Final = "(unplanned)"
# The last component of the leaf that stands for the frameworks of a consumer with children.
SELF: Final = "."
DEFAULT_RANK: Final = 10_000
DEFAULT_PRIORITY: Final = 5
DEFAULT_PREFERENCE: Final = 5

# Without an explicit group, these settings apply only to the default group.
OWNERSHIP_KEYS: Final = frozenset({"owned", "lend_limit"})
# A consumer that does not set one of these takes it from its parent.
INHERITED_KEYS: Final = ("rank", "reclaim_grace", "min_run", "rebalance", "prefer")


@dataclass(frozen=True, slots=True)
class Amount:
    """A quantity in a plan.

    `number` counts slots, hosts or thousandths of a percent. `scalars` are in thousandths.
    """

    kind: Literal["slots", "percent", "hosts", "resources"]
    number: int = 0
    scalars: Mapping[str, int] = field(default_factory=dict)

    def __bool__(self) -> bool:
        return bool(self.number) or any(self.scalars.values())

    def __str__(self) -> str:
        if self.kind == "resources":
            return ";".join(f"{name}:{milli_text(m)}" for name, m in self.scalars.items())
        if self.kind == "percent":
            return f"{milli_text(self.number)}%"
        return f"{{hosts = {self.number}}}" if self.kind == "hosts" else str(self.number)

    def resolve(self, name: str, capacity: int, hosts: int, default: int) -> int:
        """Return the quantity of one resource in a group, or `default` if it is not named."""
        if self.kind == "resources":
            return self.scalars.get(name, default)
        if self.kind == "percent":
            return capacity * self.number // 100_000
        if self.kind == "hosts":
            return capacity * self.number // hosts if hosts else 0
        return self.number


@dataclass(frozen=True, slots=True)
class Hosts:
    """The hosts that a consumer owns, selected by lowercase name or by a condition."""

    names: frozenset[str] = frozenset()
    where: Expression | None = None

    def __bool__(self) -> bool:
        return bool(self.names) or self.where is not None

    def __str__(self) -> str:
        if self.where is not None:
            return f"{{where = {self.where.text!r}}}"
        return ", ".join(sorted(self.names)) or "[]"


class Settings(NamedTuple):
    """The effective settings of a consumer in one group and interval. Durations are in seconds."""

    owned: Amount | None = None
    owned_hosts: Hosts | None = None
    lend: bool = False
    lend_limit: Amount | None = None
    lend_max_grace: float | None = None
    lend_to: tuple[str, ...] = ()
    return_within: float | None = None
    borrow: bool = False
    borrow_limit: Amount | None = None
    borrow_from: tuple[str, ...] = ()
    share_ratio: float = 1.0
    share_priority: int = DEFAULT_PRIORITY
    share_limit: Amount | None = None
    limit: Amount | None = None
    rank: int = DEFAULT_RANK
    reclaim_grace: float = 30.0
    min_run: float = 0.0
    rebalance: bool = False
    prefer: int = DEFAULT_PREFERENCE


@dataclass(frozen=True, slots=True)
class Consumer:
    """A node of the consumer tree, with the `Settings` fields that the file gives it."""

    path: str
    values: Mapping[str, Any] = field(default_factory=dict)
    by_group: Mapping[str, Mapping[str, Any]] = field(default_factory=dict)
    moved_from: str = ""


@dataclass(frozen=True, slots=True)
class Group:
    """A set of agents. Without `hosts` or `where`, it matches every agent.

    `slot` is the size of a slot in thousandths, and `slots` computes an agent's slot count.
    """

    name: str
    hosts: frozenset[str] | None = None
    where: Expression | None = None
    slot: Mapping[str, int] | None = None
    slots: Expression | None = None
    host_choice: str = "balanced"


@dataclass(frozen=True, slots=True)
class Interval:
    """A daily period with its own settings.

    `start` and `end` are minutes since local midnight; if `end` is smaller, the interval ends on
    the next day. `rows` is keyed by consumer path and group name, which is empty for all groups.
    """

    name: str
    start: int
    end: int
    days: frozenset[int] = frozenset()
    dates: frozenset[date] = frozenset()
    rows: Mapping[tuple[str, str], Mapping[str, Any]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Rules:
    """The options of the [plan] table. Durations are in seconds."""

    units: str = "slots"
    order: str = "default"
    share_level: str = "branch"
    shortage: str = "rank"
    borrow_split: str = "ratio"
    switch: str = "drain"
    switch_delay: float = 60.0
    reclaim_on: str = "hungry"
    reclaim_delay: float = 5.0
    deadband: float = 0.0
    hold: float = 10.0
    max_reclaim_per_round: float = 1.0
    max_kills_per_s: float = 50.0
    unplanned: str = "min"
    overcommit: bool = False


@dataclass(frozen=True, slots=True, eq=False)
class Plan:
    """A parsed plan.

    Attributes:
        groups: In matching order. The last one matches every agent.
        consumers: By path, in file order.
        dimensions: The quantities that the plan counts: "slots", or resource names.
        branches: The paths of the consumers with children.
        aliases: Consumer paths by former role name.
        host_owners: The consumers that own hosts at some time, the deepest first.
    """

    name: str
    zone: tzinfo
    rules: Rules
    groups: tuple[Group, ...]
    default_group: str
    consumers: Mapping[str, Consumer]
    intervals: tuple[Interval, ...]
    dimensions: tuple[str, ...]
    branches: frozenset[str]
    aliases: Mapping[str, str]
    host_owners: tuple[str, ...] = ()

    def interval(self, name: str) -> Interval | None:
        """Return the interval with this name, or None for the base values."""
        return next((each for each in self.intervals if each.name == name), None)

    def leaf_of(self, role: str) -> str:
        """Return the path of the leaf that a role is charged to."""
        for name in ancestors(role):
            path = name if name in self.consumers else self.aliases.get(name)
            if path is None:
                continue
            if path not in self.branches:
                return path
            return f"{path}/{SELF}" if name == role else UNPLANNED
        return UNPLANNED

    def owned_hosts(self, interval: str) -> dict[str, Hosts]:
        """Return the owned hosts in an interval by consumer path, most deeply nested first."""
        found = self.interval(interval)
        given = ((path, self.given(path, self.default_group, found)) for path in self.host_owners)
        return {path: each["owned_hosts"] for path, each in given if each.get("owned_hosts")}

    def given(
        self, path: str, group: str, interval: Interval | None, *, on_hosts: bool = False
    ) -> dict[str, Any]:
        """Return a consumer's explicit settings in the plan file, without defaults or inheritance.

        An `owned` or `lend_limit` setting that names no group normally applies only to the default
        group. With `on_hosts`, which is for owned hosts, such a setting applies to any group.
        """
        consumer = self.consumers.get(path)
        if consumer is None:
            return {}
        rows = interval.rows if interval is not None else {}
        found: dict[str, Any] = {}
        for general, specific in (
            (consumer.values, consumer.by_group.get(group)),
            (rows.get((path, "")), rows.get((path, group))),
        ):
            if general and group != self.default_group and not on_hosts:
                general = {key: each for key, each in general.items() if key not in OWNERSHIP_KEYS}
            found.update(general or ())
            found.update(specific or ())
        return found
