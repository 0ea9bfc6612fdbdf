"""Map the columns of a trace file to the fields of a job."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Mapping, Sequence
from typing import Final, NamedTuple

from master.simulator.replay.delimited import Table, key_of
from mesos_py.base.spelling import closest
from mesos_py.errors import InvalidValue, shortened, shown

TIMES: Final = ("submit", "start", "end")
AMOUNTS: Final = ("cpus", "gpus", "mem", "disk")
# The alternative fields for a job's number of tasks. Only one of them is read from a file.
COUNTS: Final = ("count", "nodes", "processors")
_SCALABLE: Final = (*TIMES, "duration", "time_limit", *AMOUNTS)
FIELDS: Final = (
    *_SCALABLE,
    *COUNTS,
    *("role", "gang", "user", "job", "kind", "pausable", "same", "interactive"),
)
_SCALED: Final = re.compile(r"(.+)([*/]) *([0-9]{1,15}(?:\.[0-9]{1,15})?(?:e-?[0-9]{1,2})?)")

# A map from each job field to its column, in the syntax of --column. The built-in maps list several
# candidate columns for a field, separated by spaces.
type Names = Mapping[str, str]


class Source(NamedTuple):
    """A column, and the factor that converts its numbers to the field's unit."""

    position: int
    factor: float = 1.0


def parse_choices(items: Sequence[str]) -> Names:
    """Parse the values of --column. Raises InvalidValue."""
    chosen: dict[str, str] = {}
    for item in items:
        field, equals, name = item.partition("=")
        if not equals or field not in FIELDS:
            reason = f"must be FIELD=NAME with one of the fields {', '.join(FIELDS)}"
            raise InvalidValue("--column", item, reason)
        if field in chosen:
            raise InvalidValue("--column", item, "names a field twice")
        chosen[field] = name
    for rivals in (COUNTS, ("duration", "end"), ("cpus", "processors")):
        if len(given := [field for field in rivals if chosen.get(field)]) > 1:
            raise InvalidValue("--column", given[1], f"cannot be given together with {given[0]}")
    return chosen


def header_keys(chosen: Names, *known: Names) -> set[str]:
    """Return the normalized column names that identify a line as the header."""
    names = [*chosen.values(), *(n for each in known for n in " ".join(each.values()).split())]
    keys = {key_of(form) for name in names for form in (name, _split_factor(name)[0])}
    return {key for key in keys if key and not key.isdecimal()}


def select(table: Table, known: Names, chosen: Names) -> dict[str, Source]:
    """Return the column of each job field. Raises InvalidValue.

    A column in `chosen`, from --column, takes precedence. Otherwise the first name in `known` that
    the table has is used.
    """
    sources = {field: _chosen(table, field, name) for field, name in chosen.items() if name}
    taken = {source.position for source in sources.values()}
    for field, names in known.items():
        rivals = {"duration": ["end"], "end": ["duration"], "cpus": ["processors"]}.get(field, [])
        if field in COUNTS:
            rivals = [*COUNTS, "cpus"] if field == "processors" else [*COUNTS]
        if field in chosen or sources.keys() & rivals:
            continue
        found = next(filter(None, (_named(table, name) for name in names.split())), None)
        # Skip a column that --column has mapped to another field. The exception is the column of
        # the node count, which may also supply a resource amount.
        if found and (found.position not in taken or found == sources.get("nodes")):
            sources[field] = found
    for fields in (("submit", "start"), ("duration", "end"), ("cpus", "gpus", "processors")):
        if not sources.keys() & fields and not ("cpus" in fields and "tres" in sources):
            reason = (
                f"lacks the column {' or '.join(fields[:2])}; "
                f"name it with --column {fields[0]}=NAME, or by its number if there is no header"
            )
            raise InvalidValue(table.where, table.delimiter.join(table.first), reason)
    return sources


def note_columns(table: Table, sources: Mapping[str, Source], notes: Counter[str]) -> None:
    """Add notes that list the ignored columns, and columns whose names differ from their fields."""
    if not table.has_header:
        return
    read = [(field, table.first[source.position]) for field, source in sources.items()]
    if renamed := [f"{f} from {shown(name)}" for f, name in read if key_of(name) != key_of(f)]:
        notes[f"read {', '.join(renamed)}"] = 0
    used = {source.position for source in sources.values()}
    ignored = [name for at, name in enumerate(table.first) if name and at not in used]
    if ignored:
        notes[f"ignored the columns {shortened(', '.join(map(shown, ignored)), 300)}"] = 0
    for field in (*AMOUNTS, "start", "time_limit", "role", "count", "gang", "user", "pausable"):
        for name in ignored if field not in sources else ():
            key, wanted = key_of(name), key_of(field)
            if key.startswith(wanted) or closest(key, [wanted], cutoff=0.85):
                notes[f"to read {shown(name)}, add --column {shown(f'{field}={name}')}"] = 0


def _split_factor(text: str) -> tuple[str, float]:
    match = _SCALED.fullmatch(text)
    if not match or not (number := float(match[3])):
        return text, 1.0
    return match[1], number if match[2] == "*" else 1 / number


def _named(table: Table, text: str) -> Source | None:
    keys = table.keys
    for name, factor in ((text, 1.0), _split_factor(text)):
        if not (key := key_of(name)) or key not in keys:
            continue
        if keys.count(key) > 1:
            reason = "is in the header twice; choose one with --column FIELD=NUMBER"
            raise InvalidValue(table.where, name, reason)
        return Source(keys.index(key), factor)
    return None


def _chosen(table: Table, field: str, text: str) -> Source:
    name, factor = _split_factor(text)
    source = _named(table, text)
    if source is None and name.isdecimal() and 1 <= float(name) <= len(table.first):
        source = Source(int(name) - 1, factor)
    if source is None:
        names = shortened(", ".join(map(shown, table.first)))
        raise InvalidValue("--column", f"{field}={text}", f"{table.where} has only {names}")
    if source.factor != 1 and field not in _SCALABLE:
        raise InvalidValue("--column", f"{field}={text}", "only times and amounts take a factor")
    return source
