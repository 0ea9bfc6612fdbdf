"""Format the `diff` of the jobs API as lines of text."""

from __future__ import annotations

import difflib
import re
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final

from frameworks.jobs.cli.toml_output import escaped, has_lines, toml_value
from mesos_py.base.human_units import format_size

MAX_FILES: Final = 50
MAX_FILE_LINES: Final = 100
# The keys whose value can serve as the name of a list entry, in order of preference.
_NAMING_KEYS: Final = ("name", "path", "source", "uri", "env", "variable")
_SIGNS: Final = {"added": "+", "removed": "-", "changed": "~"}


def lines(diff: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the lines for a diff, which contain only printable characters."""
    for entry in diff:
        if entry.get("files"):
            yield from map(escaped, _files(entry["files"]))
        else:
            yield from map(escaped, _change(entry["field"], entry["old"], entry["new"]))
        if "files_error" in entry:
            yield escaped(f"  the files cannot be compared: {entry['files_error']}")


def unified(old: str, new: str) -> list[str]:
    """Return the hunks of a unified diff."""
    before, after = (re.findall(r"[^\n]*\n|[^\n]+", text) for text in (old, new))
    marks_end = bool(old and new) and old.endswith("\n") != new.endswith("\n")
    found = []
    for line in list(difflib.unified_diff(before, after, n=2))[2:]:
        found.append(line.removesuffix("\n"))
        if marks_end and not line.endswith("\n"):
            found.append("\\ No newline at end of file")
    return found


def _change(field: str, old: Any, new: Any) -> Iterator[str]:
    if old == new:
        return
    given = [each for each in (old, new) if each is not None]
    kind = type(given[0]) if type(given[0]) is type(given[-1]) else None
    inner: list[str] = []
    if kind is str and has_lines(given):
        sign = "+" if old is None else "-" if new is None else "~"
        inner = [f"{sign} {field}", *_indented(unified(old or "", new or ""))]
    elif kind is dict and (len(given) == 2 or has_lines(given)):
        old_table, new_table = old or {}, new or {}
        for key in old_table | new_table:
            inner += _change(f"{field}.{key}", old_table.get(key), new_table.get(key))
    elif kind is list and (
        has_lines(given) or any(isinstance(each, dict) for side in given for each in side)
    ):
        inner += _list(field, old or [], new or [])
    sides = (("-", old), ("+", new))
    yield from inner or (f"{s} {field} = {toml_value(v)}" for s, v in sides if v is not None)


def _list(field: str, old: list[Any], new: list[Any]) -> Iterator[str]:
    """Diff two lists by entry name, so that an insertion does not mark later entries as changed."""
    before, after = _by_name(old), _by_name(new)
    if (len(before), len(after)) != (len(old), len(new)):
        before, after = ({str(n): each for n, each in enumerate(side)} for side in (old, new))
    for name in before | after:
        yield from _change(f"{field}[{name}]", before.get(name), after.get(name))
    # The order matters for set-up steps and ports, so show it unless entries were only appended.
    if [name for name in before | after if name in after] != list(after):
        yield f"~ order of {field}: {', '.join(after)}"


def _by_name(entries: list[Any]) -> dict[str, Any]:
    """Index list entries by name, omitting unnamed entries. A one-line string is its own name."""
    named = {}
    for entry in entries:
        names = map(entry.get, _NAMING_KEYS) if isinstance(entry, dict) else [entry]
        if name := next((e for e in names if isinstance(e, str) and "\n" not in e), None):
            named[name] = entry
    return named


def _files(changes: Sequence[Mapping[str, Any]]) -> Iterator[str]:
    for each in changes[:MAX_FILES]:
        sides = [side for side in (each["old"], each["new"]) if side]
        kinds = list(dict.fromkeys(side["kind"] for side in sides))
        facts = [each["change"]] + [" -> ".join(kinds)] * (kinds != ["file"])
        if each["lines"] is None and any(side["size"] for side in sides):
            facts.append(" -> ".join(format_size(side["size"]) for side in sides))
        yield f"{_SIGNS[each['change']]} file {each['path']} ({', '.join(facts)})"
        hunks = each["lines"] or []
        yield from _indented(hunks[:MAX_FILE_LINES])
        if len(hunks) > MAX_FILE_LINES:
            yield f"    ... and {len(hunks) - MAX_FILE_LINES} more lines, which --json lists"
    if rest := [each["change"] for each in changes[MAX_FILES:]]:
        counts = ", ".join(f"{rest.count(change)} {change}" for change in dict.fromkeys(rest))
        yield f"... and more files ({counts}), which --json lists"


def _indented(hunks: Sequence[str]) -> list[str]:
    return ["    " + line.expandtabs(4).replace("\r", "^M") for line in hunks]
