"""Format tables from Slurm's field lists: `%.8i %T`, `JobID:8,State` and `JobID%8,State`."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Sequence
from typing import Any, NamedTuple

from frameworks.slurm.core.errors import invalid
from frameworks.slurm.core.options import Options, items
from frameworks.slurm.core.text import one_line

_DEFAULT_WIDTH = 20


class Field(NamedTuple):
    """A field of squeue or sinfo, with its letter for `-o` and its name for `-O`."""

    letter: str
    name: str
    title: str
    value: Callable[[Any], Any]
    order: Callable[[Any], Any] | None = None


class Table(list[str]):
    """The lines of a listing. `unknown` names the requested fields that mesos-py does not have."""

    def __init__(self, lines: Iterable[str], fields: Iterable[Field | Column]) -> None:
        super().__init__(lines)
        self.unknown = list(dict.fromkeys(each.name for each in fields if each.value is _unknown))


class Layout(NamedTuple):
    """The fields of a table, and a printf-style template that formats their values as one line."""

    fields: list[Field]
    template: str

    def lines(self, rows: Sequence[object], options: Options, sort_keys: list[Field]) -> Table:
        """Return the table's lines: the header, unless `--noheader` is set, and then the rows."""
        titles = [] if "noheader" in options else [tuple(field.title for field in self.fields)]
        cells = zip(*(map(field.value, rows) for field in self.fields), strict=True)
        body = cells if self.fields else [()] * len(rows)
        return Table(map(self._line, (*titles, *body)), self.fields + sort_keys)

    def _line(self, values: tuple[object, ...]) -> str:
        if (line := self.template % values).isprintable():
            return line
        # The template is the viewer's own, so it keeps its tabs and colours.
        return self.template % tuple(one_line(str(each)) for each in values)


def _unknown(_row: object) -> str:
    """Return the value of a field that mesos-py does not have."""
    return ""


def _by_letter(letter: str, fields: Sequence[Field]) -> Field:
    found = (field for field in fields if letter and field.letter == letter)
    return next(found, Field(letter, f"%{letter}", "", _unknown))


def _cell(right: str, width: str) -> str:
    size = int(width or 0)
    return f"%{'' if right else '-'}{size}.{size}s" if size else "%s"


def layout(options: Options, default: str, fields: Sequence[Field]) -> Layout:
    """Parse `--Format` or `--format` into a table layout, or else use `default`."""
    if "Format" in options:
        return _named_layout(options["Format"], fields)
    chosen = []

    def replace(match: re.Match[str]) -> str:
        if match[3] == "%":
            return "%%"
        if match[3] == "all":
            lettered = [field for field in fields if field.letter]
            chosen.extend(sorted(lettered, key=lambda field: field.letter.swapcase()))
            return "|".join(["%s"] * len(lettered))
        chosen.append(_by_letter(match[3], fields))
        return _cell(match[1], match[2])

    template = re.sub(r"%-?(\.?)([0-9]{0,5})(all|.?)", replace, options.get("format", default))
    return Layout(chosen, template)


def _named_layout(text: str, fields: Sequence[Field]) -> Layout:
    known = {field.name.lower(): field for field in fields if field.name}
    chosen, template = [], ""
    for entry in filter(None, text.split(",")):
        name, has_size, size = entry.partition(":")
        chosen.append(known.get(name.strip().lower()) or Field("", name, name.upper(), _unknown))
        if has_size and (match := re.match(r"(\.?)([0-9]{0,5})(.*)", size)):
            template += _cell(match[1], match[2]) + match[3].replace("%", "%%")
        else:
            # Always add a space. Slurm lets a long value run into the next column, which breaks
            # clients that split lines at spaces.
            template += f"%-{_DEFAULT_WIDTH - 1}s "
    return Layout(chosen, template)


def constant(letter: str, name: str, title: str, value: object) -> Field:
    """Return a field that has the same value in every row."""
    return Field(letter, name, title, lambda _: value)


def sort(rows: list[Any], text: str, fields: Sequence[Field]) -> list[Field]:
    """Sort rows in place by field letters such as `P,-i`, and return those fields."""
    keys = []
    for sign, letter in reversed(re.findall(r"([+-]?)([^,])", text)):
        keys.append(field := _by_letter(letter, fields))
        rows.sort(key=field.order or field.value, reverse=sign == "-")
    return keys


class Column(NamedTuple):
    """A field of sacct, sstat, sacctmgr or sshare. A negative width aligns it to the left."""

    name: str
    width: int
    value: Callable[[Any], object]


def columns(text: str, known: Sequence[Column]) -> list[Column]:
    """Parse a list of column names or name prefixes, each with an optional `%WIDTH`."""
    chosen: list[Column] = []
    for entry in items(text.replace(" ", ",")):
        name, has_width, width = entry.lower().partition("%")
        found = [each for each in known if name in (each.name.lower(), "all")]
        found = found or [each for each in known if each.name.lower().startswith(name)][:1]
        if not name or (has_width and not re.fullmatch(r"[+-]?[0-9]{1,5}", width)):
            raise invalid("format", entry, "must be NAME or NAME%WIDTH")
        found = found or [Column(entry.partition("%")[0], 10, _unknown)]
        chosen += [each._replace(width=int(width or each.width)) for each in found]
    return chosen


def report(chosen: list[Column], rows: Sequence[object], options: Options) -> Table:
    """Return a table's lines, aligned by default, or delimited with --parsable or --parsable2."""
    header = [] if "noheader" in options else [[each.name for each in chosen]]
    body = [[one_line(str(each.value(row))) for each in chosen] for row in rows]
    if "parsable" in options or "parsable2" in options:
        delimiter = options.get("delimiter", "|")
        end = "" if "parsable2" in options else delimiter
        return Table([delimiter.join(cells) + end for cells in header + body], chosen)
    widths = [each.width for each in chosen]
    if header:
        titles = [each.name[: abs(each.width) or None] for each in chosen]
        header = [titles, ["-" * abs(width) for width in widths]]
    return Table(
        ["".join(map(_fit, cells, widths, strict=False)) for cells in header + body], chosen
    )


def _fit(text: str, width: int) -> str:
    if 0 < abs(width) < len(text):
        text = text[: abs(width) - 1] + "+"
    return (text.ljust(-width) if width < 0 else text.rjust(width)) + " "
