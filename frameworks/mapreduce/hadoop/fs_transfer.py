"""The `hadoop fs` subcommands that transfer data: cat, text, head, tail, put, get, getmerge."""

from __future__ import annotations

import itertools
import shutil
from collections.abc import Iterator
from pathlib import Path
from typing import BinaryIO, Final

from frameworks.mapreduce.data import codecs, files
from frameworks.mapreduce.hadoop.arguments import NO_SUCH_FILE, Call, PathError
from frameworks.mapreduce.hadoop.paths import FsPath, expand, resolve_path

_CHUNK: Final = 1 << 20
_END_BYTES: Final = 1024
_MAGIC_NUMBERS: Final = {b"\x1f\x8b": "gzip", b"BZh": "bzip2", b"\x28\xb5\x2f\xfd": "zstd"}
# Suffix of a file that is still being written.
COPYING: Final = "._COPYING_"


def chunks(entry: FsPath) -> Iterator[bytes]:
    """Yield a file's contents in chunks. Raises PathError for a directory."""
    if entry.fs.info(entry.path)["type"] == "directory":
        raise PathError(entry.shown, "Is a directory")
    with entry.fs.open(entry.path, "rb") as file:
        while chunk := file.read(_CHUNK):
            yield chunk


# --- To stdout -----------------------------------------------------------------------------------


def cat(call: Call) -> None:
    """Copy files to stdout."""

    def visit(entry: FsPath) -> None:
        for chunk in chunks(entry):
            call.streams.stdout.write(chunk)

    call.each(visit)


def text(call: Call) -> None:
    """Copy files to stdout, decompressing them."""

    def visit(entry: FsPath) -> None:
        for chunk in decompress(entry):
            call.streams.stdout.write(chunk)

    call.each(visit)


def decompress(entry: FsPath) -> Iterator[bytes]:
    """Yield decompressed data, detecting gzip, bzip2 and zstd by magic number. Raises PathError."""
    pieces = chunks(entry)
    first = next(pieces, b"")
    rest = itertools.chain([first], pieces)
    name = next((name for start, name in _MAGIC_NUMBERS.items() if first.startswith(start)), None)
    if name is None:
        yield from rest
        return
    try:
        yield from codecs.by_name("codec", name).decompress(rest, entry.shown)
    except files.Unreadable as error:
        raise PathError(entry.shown, error.reason) from None


def head(call: Call) -> None:
    """Print the first kilobyte of each file."""

    def visit(entry: FsPath) -> None:
        call.streams.stdout.write(next(chunks(entry), b"")[:_END_BYTES])

    call.each(visit)


def tail(call: Call) -> None:
    """Print the last kilobyte of each file."""

    def visit(entry: FsPath) -> None:
        if entry.fs.info(entry.path)["type"] == "directory":
            raise PathError(entry.shown, "Is a directory")
        call.streams.stdout.write(entry.fs.tail(entry.path, _END_BYTES))

    call.each(visit)


# --- Upload --------------------------------------------------------------------------------------


def put(call: Call) -> None:
    """Copy local files (`-` for stdin) to the path in the last argument."""
    *sources, text = call.args or ()
    target = resolve_path(text, call.conf)
    into = _is_directory(target)
    if len(sources) > 1 and not into:
        raise PathError(text, NO_SUCH_FILE if target.info() is None else "Is not a directory")
    if text.endswith("/") and not into:
        raise PathError(text, NO_SUCH_FILE)
    for source in sources:
        call.guarded(lambda source=source: _put(call, source, target, into), source)  # type: ignore[misc]


def move_from_local(call: Call) -> None:
    """Upload local files and delete them if all uploads succeed."""
    put(call)
    if call.code == 0:
        for source in call.args[:-1]:
            path = Path(source)
            shutil.rmtree(path) if path.is_dir() else path.unlink()


def _put(call: Call, source: str, target: FsPath, into: bool) -> None:
    path = Path(_local(source))
    if source != "-" and not path.exists():
        raise PathError(source, NO_SUCH_FILE)
    entry = target
    if into and source != "-":
        entry = target.child(f"{target.path.rstrip('/')}/{path.resolve().name}")
    if source != "-" and path.is_dir():
        _put_tree(call, path, entry)
    elif source == "-":
        write(entry, iter(lambda: call.streams.stdin.read(_CHUNK), b""), force="-f" in call.flags)
    else:
        with path.open("rb") as file:
            write(entry, iter(lambda: file.read(_CHUNK), b""), force="-f" in call.flags)


def _put_tree(call: Call, path: Path, entry: FsPath) -> None:
    entry.fs.makedirs(entry.path, exist_ok=True)
    for each in sorted(path.iterdir()):
        _put(call, str(each), entry.child(f"{entry.path}/{each.name}"), into=False)


def write(entry: FsPath, data: Iterator[bytes], *, force: bool) -> None:
    """Write a file under a temporary name and rename it into place. Raises PathError."""
    info = entry.info()
    if info is not None and (info["type"] == "directory" or not force):
        raise PathError(entry.shown, "File exists")
    if entry.fs.info(_parent(entry.path, entry))["type"] != "directory":
        raise PathError(entry.shown, "Parent path is not a directory")
    partial = entry.path + COPYING
    try:
        with entry.fs.open(partial, "wb") as file:
            for chunk in data:
                file.write(chunk)
        if info is not None:
            entry.fs.rm(entry.path)
        entry.fs.mv(partial, entry.path)
    except BaseException:
        if entry.fs.exists(partial):
            entry.fs.rm(partial)
        raise


def _parent(path: str, entry: FsPath) -> str:
    parent: str = entry.fs._parent(path)
    if not entry.fs.exists(parent):
        raise PathError(entry.shown, NO_SUCH_FILE)
    return parent


# --- Download ------------------------------------------------------------------------------------


def get(call: Call) -> None:
    """Copy files to the local path in the last argument (`-` for stdout)."""
    args = list(call.args)
    target = args.pop() if len(args) > 1 else "."
    if target == "-":
        call.args = args
        cat(call)
        return
    path = Path(_local(target))
    found = [entry for text in args for entry in _expand_or_fail(call, text)]
    if len(found) > 1 and not path.is_dir():
        raise PathError(target, NO_SUCH_FILE if not path.exists() else "Is not a directory")
    for entry in found:
        to = path / entry.name if path.is_dir() else path
        call.guarded(lambda entry=entry, to=to: _get(call, entry, to), entry.shown)  # type: ignore[misc]


def _expand_or_fail(call: Call, text: str) -> list[FsPath]:
    found = expand(text, call.conf)
    if not found:
        call.failed(PathError(text, NO_SUCH_FILE))
    return found


def _get(call: Call, entry: FsPath, to: Path) -> None:
    if entry.fs.info(entry.path)["type"] == "directory":
        to.mkdir(exist_ok=True)
        for each in entry.children():
            _get(call, each, to / each.name)
        return
    if to.exists() and "-f" not in call.flags:
        raise PathError(str(to), "File exists")
    if not to.absolute().parent.is_dir():
        raise PathError(str(to), NO_SUCH_FILE)
    partial = to.with_name(to.name + COPYING)
    try:
        with partial.open("wb") as file:
            for chunk in chunks(entry):
                file.write(chunk)
        partial.replace(to)
    finally:
        partial.unlink(missing_ok=True)


def getmerge(call: Call) -> None:
    """Concatenate the files in the source directories into one local file."""
    *sources, target = call.args
    found = [entry for text in sources for entry in _expand_or_fail(call, text)]
    with Path(_local(target)).open("wb") as file:
        for entry in found:
            _merge(call, entry, file)


def _merge(call: Call, entry: FsPath, file: BinaryIO) -> None:
    if entry.fs.info(entry.path)["type"] == "directory":
        for each in entry.listing():
            if each["type"] != "directory":
                _merge(call, entry.child(str(each["name"])), file)
        return
    size = 0
    for chunk in chunks(entry):
        size += file.write(chunk)
    if "-nl" in call.flags and (size or "-skip-empty-file" not in call.flags):
        file.write(b"\n")


def _is_directory(entry: FsPath) -> bool:
    info = entry.info()
    return info is not None and info["type"] == "directory"


def _local(text: str) -> str:
    return text.removeprefix("file://") if text.startswith("file:///") else text
