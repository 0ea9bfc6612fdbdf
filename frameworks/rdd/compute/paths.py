"""Path resolution, globbing and compression for files on any fsspec file system."""

from __future__ import annotations

import bz2
import glob
import gzip
import lzma
import os
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import IO, Any, Final

from frameworks.common.hadoop_files import CODEC_EXTENSIONS, MAX_ALTERNATIVES, is_hidden
from frameworks.rdd.compute import compression
from mesos_py.errors import InvalidValue
from mesos_py.telemetry import logs

log = logs.get("rdd.paths")

_INNERMOST_BRACES: Final = re.compile(r"(?<!\\)\{([^{}]*)\}")


@dataclass(frozen=True, slots=True)
class File:
    """An input file's URL and size in bytes."""

    url: str
    size: int


def resolve(url: str) -> tuple[Any, str]:
    """Resolve a path or URL to (file system, path within it)."""
    from fsspec.core import url_to_fs

    url = os.fspath(url)
    if not url or "\0" in url:
        raise InvalidValue("path", url, "is not a valid path")
    url = re.sub("^local:/(?!/)", "file:/", url)
    # Hadoop writes local URLs with a single slash.
    if url.startswith("file:/") and not url.startswith("file://"):
        url = url.removeprefix("file:")
    try:
        fs, path = url_to_fs(url)
    except (ValueError, ImportError) as error:
        raise InvalidValue("path", url, str(error)) from None
    return fs, str(path)


def url_of(fs: Any, path: str) -> str:
    """Return the URL of `path`. Local files use Hadoop's form, `file:/directory/name`."""
    full = str(fs.unstrip_protocol(path))
    return f"file:{full.removeprefix('file://')}" if full.startswith("file:///") else full


def is_local(url: str) -> bool:
    return url.startswith("file:/")


def list_files(paths: str, *, skip_directories: bool = False) -> list[File]:
    """List the files in comma-separated paths, directories and globs, each sorted by name.

    Globs support `*`, `?`, `[ab]` and `{a,b}`. Names starting with `_` or `.` are skipped unless
    given literally. Raises InvalidValue for a missing path, and for a nested directory unless
    `skip_directories` is set.
    """
    found: list[File] = []
    for path in _split_paths(os.fspath(paths)):
        found += expand(path, skip_directories=skip_directories)
    return found


def _split_paths(paths: str) -> list[str]:
    """Split a list of paths at the commas outside braces."""
    parts, depth, begin = [], 0, 0
    for at, letter in enumerate(paths):
        depth += (letter == "{") - (letter == "}")
        if letter == "," and depth <= 0:
            parts.append(paths[begin:at])
            begin = at + 1
    return [*parts, paths[begin:]]


def expand(given: str, *, skip_directories: bool = False) -> list[File]:
    """List the files of one path or pattern, in which a comma is an ordinary character."""
    fs, path = resolve(given)
    if any(sign in path for sign in "*?[{"):
        matched: list[dict[str, Any]] = []
        if "**" in path:
            log.warning("** matches one directory level, as in spark", path=given)
        for pattern in _expand_braces(path):
            matched += _glob(fs, pattern)
        matched = [each for each in matched if not is_hidden(each["name"])]
    else:
        try:
            matched = [fs.info(path)]
        except FileNotFoundError, NotADirectoryError:
            matched = []
    if not matched:
        raise InvalidValue("path", given, "Input path does not exist")
    found: dict[str, File] = {}
    for each in sorted(matched, key=_name):
        if each["type"] == "directory":
            found |= {
                file.url: file for file in _list_directory(fs, each["name"], skip_directories)
            }
        else:
            url = url_of(fs, each["name"])
            found[url] = File(url, each["size"] or 0)
    return list(found.values())


def _glob(fs: Any, pattern: str) -> list[dict[str, Any]]:
    """Match a pattern in Hadoop's syntax."""

    def translate(match: re.Match[str]) -> str:
        return glob.escape(match[1]) if match[1] else "[!" if match[0] == "[^" else "*"

    pattern = re.sub(r"\\(.)|\[\^|\*+", translate, pattern)
    if is_local(url_of(fs, pattern)):
        # fsspec does not follow symbolic links to directories.
        names = glob.glob(pattern, include_hidden=True)  # noqa: PTH207
        return [fs.info(each) for each in names if fs.exists(each)]
    return list(fs.glob(pattern, detail=True).values())


def _list_directory(fs: Any, directory: str, skip_directories: bool) -> list[File]:
    files = []
    for each in sorted(fs.ls(directory, detail=True), key=_name):
        if is_hidden(each["name"]) or each["name"].rstrip("/") == directory.rstrip("/"):
            continue
        if each.get("islink"):
            each = fs.info(each["name"])
        if each["type"] == "directory":
            # Spark SQL reads KEY=VALUE directories as a partitioned table.
            if skip_directories and "=" not in each["name"].rstrip("/").rpartition("/")[2]:
                log.warning("skipping subdirectory, as in spark", path=each["name"])
                continue
            raise InvalidValue("path", directory, f"contains a subdirectory: {each['name']}")
        files.append(File(url_of(fs, each["name"]), each["size"] or 0))
    return files


def _expand_braces(pattern: str) -> list[str]:
    """Expand the `{a,b}` groups of a pattern into a sorted list of patterns."""
    found, pending = set(), [pattern]
    count = 1
    while pending:
        each = pending.pop()
        if (match := _INNERMOST_BRACES.search(each)) is None:
            found.add(each)
            continue
        options = match[1].split(",")
        count += len(options) - 1
        if count > MAX_ALTERNATIVES:
            raise InvalidValue("path", pattern, f"has more than {MAX_ALTERNATIVES} alternatives")
        pending += [each[: match.start()] + option + each[match.end() :] for option in options]
    return sorted(found)


def _name(info: Mapping[str, Any]) -> str:
    return str(info["name"])


# --- Compression ---------------------------------------------------------------------------------


def _unsupported(file: Any, mode: str) -> Any:
    raise ValueError("this compression format is not supported")


# Extension -> function that wraps an open file.
_CODECS: Final[Mapping[str, Callable[[Any, Any], Any]]] = {
    ".gz": lambda file, mode: gzip.GzipFile(fileobj=file, mode=mode),
    ".bz2": bz2.BZ2File,
    ".xz": lzma.LZMAFile,
    ".zst": compression.zstd,
    ".deflate": compression.deflate,
    # Reject these instead of reading them as text.
    **dict.fromkeys((".snappy", ".lz4", ".lzo"), _unsupported),
}


def is_compressed(url: str) -> bool:
    """Return whether the extension indicates a compressed file, which cannot be split."""
    return url.endswith(tuple(_CODECS))


def wrap_codec(file: IO[bytes], url: str, mode: str) -> IO[bytes]:
    """Wrap `file` in the codec for the URL's extension. Closing a codec leaves `file` open."""
    for extension, wrap in _CODECS.items():
        if url.endswith(extension):
            packed: IO[bytes] = wrap(file, mode)
            return packed
    return file


def extension_of(codec: str | None) -> str:
    """Return the file extension of a Hadoop codec class, or "" for None. Raises InvalidValue."""
    if codec is None:
        return ""
    extension = CODEC_EXTENSIONS.get(codec.rsplit(".", 1)[-1])
    if extension is None:
        raise InvalidValue(
            "compressionCodecClass", codec, f"is not one of {', '.join(CODEC_EXTENSIONS)}"
        )
    return extension
