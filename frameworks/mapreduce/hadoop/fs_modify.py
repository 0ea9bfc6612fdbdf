"""The `hadoop fs` subcommands that modify files: mkdir, rm, rmdir, mv, cp and touchz."""

from __future__ import annotations

import posixpath
from collections.abc import Iterator

from frameworks.mapreduce.hadoop.arguments import NO_SUCH_FILE, Call, PathError
from frameworks.mapreduce.hadoop.fs_transfer import chunks, write
from frameworks.mapreduce.hadoop.paths import FsPath, expand, resolve_path


def mkdir(call: Call) -> None:
    """Create directories. With -p, create parents and accept existing directories."""
    for text in call.args:
        entry = resolve_path(text, call.conf)
        call.guarded(lambda entry=entry: _mkdir(call, entry), entry.shown)  # type: ignore[misc]


def _mkdir(call: Call, entry: FsPath) -> None:
    info = entry.info()
    if info is not None:
        if "-p" in call.flags and info["type"] == "directory":
            return
        raise PathError(entry.shown, "File exists")
    parent = posixpath.dirname(entry.path)
    if "-p" not in call.flags and not entry.fs.isdir(parent):
        raise PathError(entry.shown, NO_SUCH_FILE)
    entry.fs.makedirs(entry.path, exist_ok=True)


def rm(call: Call) -> None:
    """Delete files, and with -r directories. With -f, ignore missing paths."""
    recursive = bool({"-r", "-R"} & set(call.flags))

    def visit(entry: FsPath) -> None:
        if entry.path.rstrip("/") == "" or entry.path == resolve_path("/", call.conf).path:
            raise PathError(entry.shown, "is the root directory and cannot be removed")
        if entry.fs.info(entry.path)["type"] == "directory" and not recursive:
            raise PathError(entry.shown, "Is a directory")
        entry.fs.rm(entry.path, recursive=recursive)
        call.print(f"Deleted {entry.shown}")

    for text in call.args:
        if "-f" not in call.flags or expand(text, call.conf):
            call.each(visit, [text])


def rmr(call: Call) -> None:
    """Run `rm -r` under its deprecated name."""
    call.streams.print_error("rmr: DEPRECATED: Please use '-rm -r' instead.")
    call.flags = {**call.flags, "-r": ""}
    rm(call)


def rmdir(call: Call) -> None:
    """Delete empty directories."""

    def visit(entry: FsPath) -> None:
        if entry.fs.info(entry.path)["type"] != "directory":
            raise PathError(entry.shown, "Is not a directory")
        if entry.listing():
            if "--ignore-fail-on-non-empty" in call.flags:
                return
            raise PathError(entry.shown, "Directory is not empty")
        entry.fs.rmdir(entry.path)

    call.each(visit)


def touchz(call: Call) -> None:
    """Create empty files, failing for an existing file that is not empty."""
    for text in call.args:
        entry = resolve_path(text, call.conf)
        call.guarded(lambda entry=entry: _touchz(entry), entry.shown)  # type: ignore[misc]


def _touchz(entry: FsPath) -> None:
    info = entry.info()
    if info is None:
        write(entry, iter(()), force=False)
    elif info["type"] == "directory":
        raise PathError(entry.shown, "Is a directory")
    elif info.get("size"):
        raise PathError(entry.shown, "Not a zero-length file")
    else:
        entry.fs.touch(entry.path)


def mv(call: Call) -> None:
    """Rename a path, or move paths into a directory."""
    for source, target in _pairs(call):
        call.guarded(lambda a=source, b=target: _mv(a, b), source.shown)  # type: ignore[misc]


def _mv(source: FsPath, target: FsPath) -> None:
    if target.info() is not None:
        raise PathError(target.shown, "File exists")
    if type(source.fs) is not type(target.fs):
        raise PathError(source.shown, "Does not match target filesystem")
    if f"{target.path}/".startswith(f"{source.path}/"):
        raise PathError(source.shown, f"cannot be moved below itself, to {target.shown}")
    source.fs.mv(source.path, target.path, recursive=True)


def cp(call: Call) -> None:
    """Copy files and directories to a new name or into a directory."""
    for source, target in _pairs(call):
        call.guarded(lambda a=source, b=target: _cp(call, a, b), source.shown)  # type: ignore[misc]


def _cp(call: Call, source: FsPath, target: FsPath) -> None:
    if f"{target.path}/".startswith(f"{source.path}/"):
        raise PathError(source.shown, f"cannot be copied below itself, to {target.shown}")
    if source.fs.info(source.path)["type"] != "directory":
        write(target, chunks(source), force="-f" in call.flags)
        return
    target.fs.makedirs(target.path, exist_ok=True)
    for each in source.children():
        _cp(call, each, target.child(f"{target.path}/{each.name}"))


def _pairs(call: Call) -> Iterator[tuple[FsPath, FsPath]]:
    """Yield (source, destination) pairs for mv and cp. Raises PathError."""
    *texts, last = call.args
    target = resolve_path(last, call.conf)
    info = target.info()
    into = info is not None and info["type"] == "directory"
    found = list(call.paths(texts))
    if len(found) > 1 and not into:
        raise PathError(last, NO_SUCH_FILE if info is None else "Is not a directory")
    if not into and not target.fs.isdir(posixpath.dirname(target.path)):
        raise PathError(last, NO_SUCH_FILE)
    for source in found:
        yield source, target.child(f"{target.path.rstrip('/')}/{source.name}") if into else target
