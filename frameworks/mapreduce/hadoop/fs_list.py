"""The `hadoop fs` subcommands that inspect files: ls, du, count, stat and test."""

from __future__ import annotations

import datetime
import grp
import pwd
import stat as modes
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, Final

from frameworks.mapreduce.hadoop.arguments import FAILED, Call, UsageError
from frameworks.mapreduce.hadoop.paths import FsPath, expand

Info = Mapping[str, Any]
_UNITS: Final = ("", " K", " M", " G", " T", " P")


@dataclass(frozen=True, slots=True)
class Row:
    """A file or directory as `ls` shows it."""

    where: FsPath
    directory: bool
    mode: int
    owner: str
    group: str
    size: int
    changed_s: float

    @property
    def permissions(self) -> str:
        return ("d" if self.directory else "-") + modes.filemode(self.mode)[1:]


def row_of(entry: FsPath, info: Info | None = None) -> Row:
    """Build the `ls` row for a path. Raises FileNotFoundError."""
    found = info if info is not None else entry.fs.info(entry.path)
    directory = found.get("type") == "directory"
    default = 0o755 if directory else 0o644
    return Row(
        where=entry,
        directory=directory,
        mode=modes.S_IMODE(int(found.get("mode", default))),
        owner=_name(pwd.getpwuid, found.get("uid")),
        group=_group(found.get("gid")),
        size=0 if directory else int(found.get("size") or 0),
        changed_s=modified_s(found),
    )


def modified_s(info: Info) -> float:
    """Return the modification time, which each fsspec backend stores under a different key."""
    for key in ("mtime", "LastModified", "last_modified", "updated", "created"):
        value = info.get(key)
        if isinstance(value, datetime.datetime):
            return value.timestamp()
        if isinstance(value, (int, float)):
            return float(value)
    return 0.0


def _name(look_up: Callable[[int], Any], number: object) -> str:
    if not isinstance(number, int):
        return "nobody"
    try:
        return str(look_up(number)[0])
    except KeyError:
        return str(number)


def _group(number: object) -> str:
    return _name(grp.getgrgid, number)


def _size(size: int, call: Call) -> str:
    if "-h" not in call.flags:
        return str(size)
    value, unit = float(size), 0
    while value >= 1024 and unit < len(_UNITS) - 1:
        value, unit = value / 1024, unit + 1
    return f"{value:.1f}".removesuffix(".0") + _UNITS[unit]


# --- ls ------------------------------------------------------------------------------------------


def ls(call: Call) -> None:
    """List files and directory contents in long format."""
    args = call.args or ["."]
    together: list[Row] = []

    def visit(entry: FsPath) -> None:
        row = row_of(entry)
        if not row.directory or "-d" in call.flags:
            _print_rows(call, [row])
        elif "-R" in call.flags:
            together.extend(_walk(entry, call))
        else:
            rows = _ordered(
                [row_of(entry.child(_path(each)), each) for each in entry.listing()], call
            )
            if rows and "-C" not in call.flags:
                call.print(f"Found {len(rows)} items")
            _print_rows(call, rows)

    call.each(visit, args)
    _print_rows(call, together)


def lsr(call: Call) -> None:
    """Run `ls -R` under its deprecated name."""
    call.streams.print_error("lsr: DEPRECATED: Please use 'ls -R' instead.")
    call.flags = {**call.flags, "-R": ""}
    ls(call)


def _path(info: Info) -> str:
    return str(info["name"]).rstrip("/")


def _walk(entry: FsPath, call: Call) -> Iterator[Row]:
    rows = [row_of(entry.child(_path(each)), each) for each in entry.listing()]
    for row in _ordered(rows, call):
        yield row
        if row.directory:
            yield from _walk(row.where, call)


def _ordered(rows: list[Row], call: Call) -> list[Row]:
    if "-t" in call.flags:
        rows = sorted(rows, key=lambda row: -row.changed_s)
    elif "-S" in call.flags:
        rows = sorted(rows, key=lambda row: -row.size)
    return rows[::-1] if "-r" in call.flags else rows


def _print_rows(call: Call, rows: Sequence[Row]) -> None:
    if "-C" in call.flags:
        for row in rows:
            call.print(row.where.shown)
        return
    sizes = [_size(row.size, call) for row in rows]
    owner_width = max((len(row.owner) for row in rows), default=0)
    group_width = max((len(row.group) for row in rows), default=0)
    size_width = max([10, *(len(size) for size in sizes)])
    for row, size in zip(rows, sizes, strict=True):
        copies = "-" if row.directory else "1"
        when = datetime.datetime.fromtimestamp(row.changed_s).astimezone()
        call.print(
            f"{row.permissions} {copies:>3} {row.owner:<{owner_width}} {row.group:<{group_width}} "
            f"{size:>{size_width}} {when:%Y-%m-%d %H:%M} {row.where.shown}"
        )


# --- du, count -----------------------------------------------------------------------------------


@dataclass(slots=True)
class ContentSummary:
    directories: int = 0
    files: int = 0
    size: int = 0


def summarize(entry: FsPath) -> ContentSummary:
    """Count the directories, files and bytes at and below a path."""
    found = ContentSummary()
    info = entry.fs.info(entry.path)
    if info["type"] != "directory":
        found.files, found.size = 1, int(info.get("size") or 0)
        return found
    found.directories = 1
    for _, directories, named in entry.fs.walk(entry.path, detail=True):
        found.directories += len(directories)
        found.files += len(named)
        found.size += sum(int(each.get("size") or 0) for each in named.values())
    return found


def du(call: Call) -> None:
    """Print the size of each directory entry, or with -s the total for each path."""
    lines: list[tuple[str, str]] = []

    def visit(entry: FsPath) -> None:
        whole = "-s" in call.flags or entry.fs.info(entry.path)["type"] != "directory"
        for each in [entry] if whole else entry.children():
            lines.append((_size(summarize(each).size, call), each.shown))

    call.each(visit, call.args or ["."])
    if "-v" in call.flags and lines:
        call.print("SIZE  DISK_SPACE_CONSUMED_WITH_ALL_REPLICAS  FULL_PATH_NAME")
    width = max((len(size) for size, _ in lines), default=0)
    for size, shown in lines:
        call.print(f"{size:<{width}}  {size:<{width}}  {shown}")


def dus(call: Call) -> None:
    """Run `du -s` under its deprecated name."""
    call.streams.print_error("dus: DEPRECATED: Please use 'du -s' instead.")
    call.flags = {**call.flags, "-s": ""}
    du(call)


def count(call: Call) -> None:
    """Print the number of directories, files and bytes under each path."""
    if "-v" in call.flags:
        call.print(f"{'DIR_COUNT':>12} {'FILE_COUNT':>12} {'CONTENT_SIZE':>18} PATHNAME")

    def visit(entry: FsPath) -> None:
        found = summarize(entry)
        size = _size(found.size, call)
        call.print(f"{found.directories:>12} {found.files:>12} {size:>18} {entry.shown}")

    call.each(visit)


# --- stat, test ----------------------------------------------------------------------------------


def stat(call: Call) -> None:
    """Print file metadata in a format such as "%n %b %y"."""
    form, args = "%y", list(call.args)
    if len(args) > 1 and "%" in args[0]:
        form = args.pop(0)

    def visit(entry: FsPath) -> None:
        call.print(_format_stat(form, row_of(entry)))

    call.each(visit, args)


def _format_stat(form: str, row: Row) -> str:
    when = datetime.datetime.fromtimestamp(row.changed_s, datetime.UTC)
    known = {
        "a": f"{row.mode:o}",
        "A": row.permissions[1:],
        "b": str(row.size),
        "F": "directory" if row.directory else "regular file",
        "g": row.group,
        "n": row.where.name,
        "o": str(128 * 1024 * 1024 if not row.directory else 0),
        "r": "0" if row.directory else "1",
        "u": row.owner,
        "y": f"{when:%Y-%m-%d %H:%M:%S}",
        "Y": str(int(row.changed_s * 1000)),
        "%": "%",
    }
    parts, rest = [], form
    while rest:
        head, mark, rest = rest.partition("%")
        parts.append(head)
        if mark and rest:
            parts.append(known.get(rest[0], f"%{rest[0]}"))
            rest = rest[1:]
        elif mark:
            parts.append(mark)
    return "".join(parts)


def test(call: Call) -> None:
    """Exit with 0 if the path passes the test selected by the flag, and 1 otherwise."""
    signals = [flag for flag in call.flags if flag != "-w"]
    if len(call.flags) != 1:
        raise UsageError("give one of -d -e -f -s -z -r -w")
    found = expand(call.args[0], call.conf)
    call.code = 0
    if not found:
        call.code = FAILED
        return
    row = row_of(found[0])
    if row.directory and signals == ["-s"]:
        holds = bool(found[0].listing())
    else:
        holds = {
            "-d": row.directory,
            "-f": not row.directory,
            "-s": row.size > 0,
            "-z": not row.directory and row.size == 0,
        }.get(signals[0] if signals else "-w", True)
    call.code = 0 if holds else FAILED
