"""Parse a plan file and check its structure. `checks` compares its quantities."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final

from master.allocator.plan.model import (
    REST,
    SELF,
    Amount,
    Consumer,
    Group,
    Hosts,
    Interval,
    Plan,
    Rules,
)
from master.plans import values as v
from master.plans.problems import Problem, raise_first
from mesos_py.base.ids import check_role
from mesos_py.base.spelling import did_you_mean
from mesos_py.config.fields import unquote_number
from mesos_py.config.textfiles import parse_toml
from mesos_py.errors import InvalidValue, shortened
from mesos_py.resources.names import likely_meant

SCHEMA: Final = 1
# A plan must fit into one registry record.
MAX_BYTES: Final = 448 * 1024
MAX_ENTRIES: Final = {"consumer": 10_000, "group": 32, "interval": 48}
# Bounds the work of checking: consumers x groups x intervals.
MAX_CELLS: Final = 200_000
# The allocator keeps a `Book` for each pair of a group and a consumer that owns hosts. This is the
# maximum number of such pairs.
MAX_HOST_BOOKS: Final = 256
# The maximum total number of host names in all `owned_hosts` settings.
MAX_OWNED_HOSTS: Final = 200_000
MAX_DIMENSIONS: Final = 8
MAX_PROBLEMS: Final = 100
# The name of the only group of a plan that defines none.
ALL: Final = "all"
# Settings that make no sense for a consumer with children.
LEAF_KEYS: Final = (
    *("lend", "lend_limit", "lend_max_grace", "lend_to", "return_within"),
    *("borrow", "borrow_limit", "borrow_from"),
)

_PLAN: Final[dict[str, v.Converter]] = {
    "name": v.label,
    "timezone": v.zone,
    "units": v.choice("slots", "resources"),
    "order": v.choice("default", "reclaim-first", "no-share-reclaim"),
    "share_level": v.choice("branch", "leaf"),
    "shortage": v.choice("rank", "proportional"),
    "borrow_split": v.choice("ratio", "ownership"),
    "switch": v.choice("drain", "rebalance"),
    "switch_delay": v.duration,
    "announce": v.no_announcement,
    "reclaim_on": v.choice("hungry", "stated"),
    "reclaim_delay": v.duration,
    "deadband": v.number(0, 0.5),
    "hold": v.positive_duration,
    "max_reclaim_per_round": v.number(0.001, 1),
    "max_kills_per_s": v.number(1, 10_000),
    "unplanned": v.choice("min", "pool", "refuse"),
    "overcommit": v.boolean,
}
_GROUP: Final[dict[str, v.Converter]] = {
    "name": v.name,
    "hosts": v.non_empty(v.hosts),
    "where": v.condition,
    "slot": v.slot,
    "slots": v.slot_count,
    "host_choice": v.choice("balanced", "stacked", "exclusive"),
    "default": v.boolean,
}
_INTERVAL: Final[dict[str, v.Converter]] = {
    "name": v.label,
    "from": v.clock,
    "to": v.clock,
    "days": v.non_empty(v.listed(v.weekday)),
    "dates": v.non_empty(v.listed(v.day)),
}
_CODES: Final = {"path": "E02", "timezone": "E13"}


def setting_converters(units: str) -> dict[str, v.Converter]:
    """Return the converter of each consumer setting."""
    amount, paths = v.amount(units), v.listed(v.path)
    return {
        **dict.fromkeys(("owned", "lend_limit", "borrow_limit", "share_limit", "limit"), amount),
        **dict.fromkeys(("lend", "borrow", "rebalance"), v.boolean),
        **dict.fromkeys(("lend_to", "borrow_from"), paths),
        **dict.fromkeys(
            ("lend_max_grace", "return_within", "reclaim_grace", "min_run"), v.duration
        ),
        **dict.fromkeys(("share_priority", "prefer"), v.integer(1, 10)),
        "owned_hosts": v.owned_hosts,
        "share_ratio": v.ratio,
        "rank": v.integer(0, 2**31 - 1),
    }


def parse(text: str) -> tuple[Plan | None, list[Problem]]:
    """Parse a plan. Return it, or None if its structure has errors, and the problems."""
    size = len(text.encode(errors="replace"))
    if size > MAX_BYTES:
        return None, [Problem("E00", "plan size", size, f"must be at most {MAX_BYTES} bytes")]
    try:
        document = parse_toml("plan", text, source="")
    except InvalidValue as error:
        return None, [Problem("E00", "the plan", None, error.reason)]
    reader = _Reader()
    plan = reader.plan(document)
    return (None if reader.problems else plan), reader.problems[:MAX_PROBLEMS]


def load(text: str) -> Plan:
    """Parse a plan without comparing its quantities. Raises InvalidValue."""
    plan, problems = parse(text)
    raise_first(problems)
    assert plan is not None
    return plan


@dataclass(frozen=True, slots=True)
class Place:
    """The location of a table in a plan."""

    where: str
    consumer: str = ""
    interval: str = ""
    group: str = ""

    def problem(self, code: str, key: str, value: object, reason: str) -> Problem:
        """Build a problem about one key of the table, or about the table if `key` is empty."""
        where = ".".join(filter(None, (self.where, shortened(key, 128))))
        return Problem(code, where, value, reason, self.consumer, key, self.interval, self.group)


def consumer_place(path: str, interval: str = "", group: str = "") -> Place:
    """Return the location of a consumer's settings."""
    where = f'consumer "{path}"' + (f" in group {group}" if group else "")
    return Place(f'interval "{interval}", {where}' if interval else where, path, interval, group)


class _Reader:
    """A parser that collects all problems instead of stopping at the first."""

    def __init__(self) -> None:
        self.problems: list[Problem] = []
        self._converters: dict[str, v.Converter] = {}
        self._group_names: list[str] = []
        self._owned_hosts_left = MAX_OWNED_HOSTS
        # Every table of consumer settings, for the checks that need the whole tree.
        self._settings: list[tuple[Place, Mapping[str, Any]]] = []

    def plan(self, document: dict[str, Any]) -> Plan | None:
        top = Place("")
        self._unknown(top, document, ("schema", "plan", *MAX_ENTRIES))
        schema = unquote_number(document.get("schema"))
        if type(schema) is not int or schema != SCHEMA:
            reason = (
                f"must be the integer {SCHEMA}"
                if "schema" in document
                else f"is missing; add schema = {SCHEMA} as the first line"
            )
            self._add(top, "E00", "schema", schema, reason)
        options = self._table(Place("plan"), document.get("plan", {}), _PLAN, ("name", "timezone"))
        options.pop("announce", None)
        name, zone = options.pop("name", ""), options.pop("timezone", None)
        rules = Rules(**options)
        self._converters = setting_converters(rules.units) | {"owned_hosts": self._owned_hosts}
        groups, default = self._groups(document, rules)
        self._group_names = [group.name for group in groups]
        consumers = self._consumers(document)
        intervals = tuple(self._intervals(document, consumers))
        branches = frozenset(path.rpartition("/")[0] for path in consumers) - {""}
        self._check_references(consumers, branches)
        owners = self._host_owners(consumers, groups)
        cells = len(consumers) * len(groups) * (len(intervals) + 1) * (len(owners) + 1)
        if cells > MAX_CELLS:
            factors = "consumers x groups x intervals" + (" x owners of hosts" if owners else "")
            reason = f"{factors} must be at most {MAX_CELLS}"
            self._add(top, "E00", "plan size", cells, reason)
        aliases = {each.moved_from: path for path, each in consumers.items() if each.moved_from}
        dimensions = self._dimensions(rules)
        if zone is None:
            return None
        return Plan(
            name,
            zone,
            rules,
            groups,
            default,
            consumers,
            intervals,
            dimensions,
            branches,
            aliases,
            owners,
        )

    def _add(self, place: Place, code: str, key: str, value: object, reason: str) -> None:
        self.problems.append(place.problem(code, key, value, reason))

    def _unknown(self, place: Place, table: Mapping[str, Any], known: tuple[str, ...]) -> None:
        for key in table if len(self.problems) < MAX_PROBLEMS else ():
            if key not in known:
                hint = did_you_mean(key[:128], known, show=str)
                hint = hint or f"; known keys: {', '.join(known)}"
                if key in ("schema", "consumer") and place.where:
                    hint = "; it must come before the first [table] header"
                self._add(place, "E01", key, table[key], f"unknown key{hint}")

    def _table(
        self,
        place: Place,
        table: object,
        converters: Mapping[str, v.Converter],
        required: tuple[str, ...] = (),
        others: tuple[str, ...] = (),
    ) -> dict[str, Any]:
        """Convert the values of a table, omitting the invalid ones and the keys in `others`."""
        if not isinstance(table, dict):
            self._add(place, "E11", "", table, "must be a table")
            return {}
        self._unknown(place, table, (*converters, *others))
        for key in required:
            if key not in table:
                self._add(place, "E00", key, None, "is missing")
        found = {}
        for key, value in table.items():
            try:
                if key in converters:
                    found[key] = converters[key](value)
            except ValueError as error:
                self._add(place, _CODES.get(key, "E11"), key, value, str(error))
        return found

    def _entries(
        self, place: Place, table: Mapping[str, Any], key: str, maximum: int
    ) -> Iterator[tuple[int, dict[str, Any]]]:
        entries = table.get(key, [])
        if not isinstance(entries, list) or not all(isinstance(each, dict) for each in entries):
            self._add(place, "E11", key, entries, "must be an array of tables")
        elif len(entries) > maximum:
            self._add(place, "E00", key, len(entries), f"must have at most {maximum} entries")
        else:
            yield from enumerate(entries, 1)

    def _named(
        self, document: Mapping[str, Any], kind: str, key: str, convert: v.Converter
    ) -> Iterator[tuple[str, dict[str, Any]]]:
        """Yield the entries of a top-level array that have a valid and unique name."""
        seen: dict[str, int] = {}
        for number, entry in self._entries(Place(""), document, kind, MAX_ENTRIES[kind]):
            place, others = Place(f"{kind}[{number}]"), tuple(entry) if key in entry else ()
            name = self._table(place, entry, {key: convert}, (key,), others or tuple(entry)).get(
                key
            )
            if name in seen:
                self._add(
                    place, "E03", key, name, f"is defined twice (entries {seen[name]} and {number})"
                )
            elif name is not None:
                seen[name] = number
                yield name, entry

    # --- Sections --------------------------------------------------------------------------------

    def _groups(self, document: dict[str, Any], rules: Rules) -> tuple[tuple[Group, ...], str]:
        groups: list[Group] = []
        defaults = []
        for name, entry in self._named(document, "group", "name", v.name):
            place = Place(f'group "{name}"', group=name)
            found = self._table(place, entry, _GROUP)
            for one, other in (("hosts", "where"), ("slot", "slots")):
                if one in entry and other in entry:
                    self._add(place, "E11", other, entry[other], f"cannot be combined with {one}")
            if "slots" in entry and rules.units != "slots":
                self._add(place, "E11", "slots", entry["slots"], 'requires units = "slots"')
            if name == REST:
                self._add(place, "E02", "name", name, "is reserved for the agents of no group")
            if found.pop("default", False):
                defaults.append(name)
            group = Group(**found)
            self._check_overlap(place, group, groups)
            groups.append(group)
        if len(defaults) > 1:
            reason = f'group "{defaults[0]}" is already the default'
            self._add(Place(f'group "{defaults[1]}"'), "E11", "default", True, reason)
        if not groups or not _matches_all(groups[-1]):
            groups.append(Group(REST if groups else ALL))
        return tuple(groups), defaults[0] if defaults else groups[0].name

    def _check_overlap(self, place: Place, group: Group, earlier: list[Group]) -> None:
        for other in earlier:
            if shared := (group.hosts or frozenset()) & (other.hosts or frozenset()):
                reason = f'is also in group "{other.name}"; a host belongs to one group'
                self._add(place, "E04", "hosts", min(shared), reason)
            if _matches_all(other) and not self.problems:
                reason = f'can have no agents, because group "{other.name}" matches all of them'
                self._add(place, "E04", "", None, reason)

    def _consumers(self, document: dict[str, Any]) -> dict[str, Consumer]:
        found = {}
        converters = {**self._converters, "moved_from": _former_role}
        for path, entry in self._named(document, "consumer", "path", v.path):
            place = consumer_place(path)
            settings = self._table(place, entry, converters, others=("path", "in"))
            moved_from = settings.pop("moved_from", "")
            self._settings.append((place, settings))
            by_group = {}
            tables = entry.get("in", {})
            if not isinstance(tables, dict):
                self._add(place, "E11", "in", tables, "must be a table of groups")
            for group, table in tables.items() if isinstance(tables, dict) else ():
                if self._is_group(place, "in", group):
                    by_group[group] = self._row(consumer_place(path, group=group), table)
            found[path] = Consumer(path, settings, by_group, moved_from)
        return found

    def _intervals(
        self, document: dict[str, Any], consumers: Mapping[str, Consumer]
    ) -> Iterator[Interval]:
        for name, entry in self._named(document, "interval", "name", v.label):
            place = Place(f'interval "{name}"', interval=name)
            found = self._table(place, entry, _INTERVAL, ("from", "to", "set"), ("set",))
            if found.get("from") == 1440:
                self._add(place, "E11", "from", entry["from"], 'must be before "24:00"')
            if "days" in entry and "dates" in entry:
                self._add(place, "E11", "dates", entry["dates"], "cannot be combined with days")
            rows: dict[tuple[str, str], Mapping[str, Any]] = {}
            for number, row in self._entries(place, entry, "set", MAX_CELLS):
                at = replace(place, where=f"{place.where}.set[{number}]")
                key = self._table(at, row, {"path": v.path, "group": v.text}, ("path",), tuple(row))
                path, group = key.get("path"), key.get("group", "")
                if path is None or ("group" in key and not self._is_group(at, "group", group)):
                    continue
                if path not in consumers:
                    self._add(at, "E03", "path", path, _undefined(path, consumers))
                elif (path, group) in rows:
                    self._add(at, "E03", "path", path, "is set twice in this interval")
                else:
                    inside = consumer_place(path, name, group)
                    rows[path, group] = self._row(inside, row, ("path", "group"))
            days, dates = frozenset(found.get("days", ())), frozenset(found.get("dates", ()))
            yield Interval(name, found.get("from", 0), found.get("to") or 1440, days, dates, rows)

    def _row(self, place: Place, table: object, others: tuple[str, ...] = ()) -> dict[str, Any]:
        settings = self._table(place, table, self._converters, others=others)
        self._settings.append((place, settings))
        return settings

    def _owned_hosts(self, value: Any) -> Hosts:
        # Stop expanding host ranges once the limit is exceeded, because a small file could
        # otherwise expand to a huge number of names.
        found = v.owned_hosts(value) if self._owned_hosts_left >= 0 else Hosts()
        self._owned_hosts_left -= len(found.names)
        if self._owned_hosts_left < 0:
            raise ValueError(f"all consumers together must name at most {MAX_OWNED_HOSTS} hosts")
        return found

    def _is_group(self, place: Place, key: str, name: str) -> bool:
        if name not in self._group_names:
            self._add(
                place, "E03", key, name, f"is not a group; groups: {', '.join(self._group_names)}"
            )
        return name in self._group_names

    # --- The whole tree --------------------------------------------------------------------------

    def _check_references(
        self, consumers: Mapping[str, Consumer], branches: frozenset[str]
    ) -> None:
        former: set[str] = set()
        for path, consumer in consumers.items():
            place, parent = consumer_place(path), path.rpartition("/")[0]
            if parent and parent not in consumers:
                self._add(place, "E03", "path", path, f'its parent "{parent}" is not defined')
            if (old := consumer.moved_from) in consumers or old in former:
                self._add(place, "E03", "moved_from", old, "already belongs to another consumer")
            former.update(filter(None, [old]))
        for place, settings in self._settings:
            for key in LEAF_KEYS if place.consumer in branches else ():
                if settings.get(key, False) is not False:
                    reason = f'is only for leaves; set it on a child or "{place.consumer}/{SELF}"'
                    self._add(place, "E08", key, plain_value(settings[key]), reason)
            for key in ("lend_to", "borrow_from"):
                for path in settings.get(key, ()):
                    if path not in consumers:
                        self._add(place, "E03", key, path, _undefined(path, consumers))
            if place.group == REST and settings.get("owned"):
                reason = f'group "{REST}" has no owners; define a group for those agents'
                self._add(place, "E11", "owned", plain_value(settings["owned"]), reason)

    def _host_owners(
        self, consumers: Mapping[str, Consumer], groups: tuple[Group, ...]
    ) -> tuple[str, ...]:
        """Return the consumers that own hosts in any interval, the most deeply nested first."""
        found = set()
        for place, settings in self._settings:
            if "owned_hosts" in settings and place.group:
                reason = "cannot be set for one group, because a host belongs to a group already"
                self._add(place, "E11", "owned_hosts", str(settings["owned_hosts"]), reason)
            elif settings.get("owned_hosts"):
                found.add(place.consumer)
        if len(found) * len(groups) > MAX_HOST_BOOKS:
            reason = f"consumers with owned_hosts x groups must be at most {MAX_HOST_BOOKS}"
            self._add(Place(""), "E00", "plan size", len(found) * len(groups), reason)
        owners = (path for path in consumers if path in found)
        return tuple(sorted(owners, key=lambda path: -path.count("/")))

    def _dimensions(self, rules: Rules) -> tuple[str, ...]:
        if rules.units == "slots":
            return ("slots",)
        names = {"cpus": None, "mem": None}
        for place, settings in self._settings:
            for key, value in settings.items():
                for name in value.scalars if isinstance(value, Amount) else ():
                    if (meant := likely_meant(name)) is not None:
                        self._add(place, "E11", key, str(value), f"did you mean {meant}?")
                    names[name] = None
        if len(names) > MAX_DIMENSIONS:
            reason = f"a plan can count at most {MAX_DIMENSIONS} resources"
            self._add(Place(""), "E00", "resources", ", ".join(names), reason)
        return tuple(names)


def plain_value(value: object) -> object:
    """Convert a setting back to a value like the one in the file, for messages."""
    if isinstance(value, Amount):
        return value.number if value.kind == "slots" else str(value)
    if isinstance(value, Hosts):
        return str(value)
    return list(value) if isinstance(value, tuple) else value


def _matches_all(group: Group) -> bool:
    return group.hosts is None and group.where is None


def _undefined(path: str, consumers: Mapping[str, Consumer]) -> str:
    hint = did_you_mean(path, consumers, show='"{}"'.format) if len(consumers) <= 200 else ""
    return f"is not a consumer{hint}"


def _former_role(value: Any) -> str:
    try:
        return check_role("role", v.text(value).removeprefix("/"))
    except InvalidValue as error:
        raise ValueError(error.reason) from None
