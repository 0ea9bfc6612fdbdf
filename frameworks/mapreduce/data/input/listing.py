"""Expansion of input paths, globs and directories into an ordered list of files.

A path that exists is taken literally. Otherwise it may be a list (`a,b`), contain alternatives
(`{a,b}`) or be a glob (`*`, `?`, `[a-z]`, `**`), with `\\` as the escape character. Names that
start with `_` or `.` are skipped unless the pattern starts that way too.
"""

from __future__ import annotations

import fnmatch
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from frameworks.common.hadoop_files import MAX_ALTERNATIVES, is_hidden
from frameworks.mapreduce import conf as properties
from frameworks.mapreduce.data import codecs, files
from frameworks.mapreduce.data.files import Entry, FileSystem
from mesos_py.errors import InvalidValue, MesosPyError, NotFound

FIELD: Final = "input"
_MAX_DEPTH: Final = 100
_MAGIC = re.compile(r"[*?\[]")


class InputFile(NamedTuple):
    """An input file of a job.

    Attributes:
        url: The absolute URL.
        size: The size in bytes, or -1 if unknown.
        parted: Whether the file is splittable.
    """

    url: str
    size: int
    parted: bool


def find(names: Sequence[str], conf: Mapping[str, str]) -> list[InputFile]:
    """Return the files that `names` match, in argument order and then by name.

    A file matched by two arguments appears twice. Raises NotFound if an argument matches nothing,
    and InvalidValue for special files, unexpected subdirectories and unreadable paths.
    """
    finder = _Finder(conf)
    found: list[InputFile] = []
    for name in names:
        found += finder.named(name)
    return found


class _Finder:
    def __init__(self, conf: Mapping[str, str]) -> None:
        self._conf = conf
        self._recursive = properties.RECURSIVE.of(conf)
        self._listed: dict[tuple[int, str], list[Entry]] = {}

    def named(self, name: str) -> list[InputFile]:
        special = any(char in name for char in ",{*?[\\")
        if special:
            found = self._literal(name)
            if found is not None:
                return found
        return [file for part in split_list(name) for file in self._part(name, part)]

    def _part(self, name: str, part: str) -> list[InputFile]:
        patterns = alternatives(part)
        # Alternatives form a single glob, so deduplicate their matches.
        found = {
            files.url_of(url, match.path, fs): (url, fs, match)
            for pattern in patterns
            for url, fs, match in self._matching(name, pattern)
        }
        if not found:
            globs = len(patterns) > 1 or _MAGIC.search(part)
            why = "matches nothing" if globs else "does not exist"
            raise NotFound(FIELD, part if globs else _unescape(part), why)
        return [file for url, fs, match in found.values() for file in self._files(url, fs, match)]

    def _literal(self, name: str) -> list[InputFile] | None:
        """Return the files at the literal path `name`, or None if it is missing or invalid."""
        try:
            fs, path = files.resolve(name, self._conf, FIELD)
            found = _query(name, lambda: files.entry(fs, path))
        except InvalidValue:
            return None
        return self._files(self._url(name), fs, found) if found is not None else None

    def _matching(self, name: str, pattern: str) -> Iterator[tuple[str, FileSystem, Entry]]:
        fs, path = files.resolve(pattern, self._conf, FIELD)
        if files.is_http(fs) or not _MAGIC.search(path):
            plain = path if files.is_http(fs) else _unescape(path)
            found = _query(name, lambda: files.entry(fs, plain))
            if found is not None:
                yield self._url(pattern), fs, found
            return
        parts = path.split("/")
        first = next(i for i, part in enumerate(parts) if _MAGIC.search(part))
        base = "/".join(map(_unescape, parts[:first])) or fs.root_marker
        url = self._url(pattern)
        for match in self._glob(name, fs, base, parts[first:]):
            # ** already descends into directories, so yielding them would duplicate files.
            if match.kind != "directory" or "**" not in parts:
                yield url, fs, match

    def _glob(self, name: str, fs: FileSystem, base: str, parts: list[str]) -> Iterator[Entry]:
        part, rest = parts[0], parts[1:]
        if part == "**":
            # ** also matches zero directories.
            yield from self._glob(name, fs, base, rest or ["*"])
            for found in self._listing(name, fs, base):
                if found.kind == "directory" and not is_hidden(found.name):
                    yield from self._glob(name, fs, found.path, parts)
            return
        if not _MAGIC.search(part):
            path = f"{base.rstrip('/')}/{_unescape(part)}"
            there = _query(name, lambda: files.entry(fs, path))
            if there is not None:
                yield from self._glob(name, fs, path, rest) if rest else (there,)
            return
        matches = _matcher(part)
        for found in self._listing(name, fs, base):
            if matches(found.name):
                if not rest:
                    yield found
                elif found.kind == "directory":
                    yield from self._glob(name, fs, found.path, rest)

    def _url(self, name: str) -> str:
        return files.absolute(name, self._conf, FIELD)

    def _files(self, url: str, fs: FileSystem, found: Entry, depth: int = 0) -> list[InputFile]:
        """Expand a file or directory into input files. `url` identifies the file system."""
        if found.kind == "file" and not (files.is_http(fs) and found.path.endswith("/")):
            return [_file(files.url_of(url, found.path, fs), found.size)]
        if found.kind == "other":
            raise InvalidValue(FIELD, found.path, "is neither a file nor a directory")
        result: list[InputFile] = []
        for one in self._listing(url, fs, found.path):
            if is_hidden(one.name):
                continue
            if one.kind == "file":
                result.append(_file(files.url_of(url, one.path, fs), one.size))
                continue
            if one.kind == "directory" and not self._recursive:
                wanted = f"set {properties.RECURSIVE.name}=true to read them"
                raise InvalidValue(FIELD, found.path, f"has subdirectories ({wanted})")
            if depth == _MAX_DEPTH:
                raise InvalidValue(
                    FIELD, found.path, "is nested too deeply; check for a symlink loop"
                )
            result += self._files(url, fs, one, depth + 1)
        return result

    def _listing(self, name: str, fs: FileSystem, path: str) -> list[Entry]:
        key = (id(fs), path)
        if key not in self._listed:
            found = _query(name, lambda: files.listing(fs, path))
            self._listed[key] = found or []
        return self._listed[key]


def _query[T](name: str, query: Callable[[], T]) -> T | None:
    """Run a file system query, returning None for a missing path. Raises InvalidValue."""
    try:
        return query()
    except MesosPyError:
        raise
    except FileNotFoundError, NotADirectoryError:
        return None
    except Exception as error:
        # Each fsspec backend has its own exception types.
        raise InvalidValue(FIELD, name, f"cannot be read: {files.describe_error(error)}") from error


def _file(url: str, size: int) -> InputFile:
    try:
        url.encode()
    except UnicodeEncodeError:
        raise InvalidValue(FIELD, url, "has a name that is not valid UTF-8") from None
    return InputFile(url, size, size >= 0 and codecs.by_extension(url) is None)


def _matcher(part: str) -> Callable[[str], bool]:
    # fnmatch spells [^a] as [!a] and has no backslash escapes.
    text = re.sub(
        r"\\(.)",
        lambda found: f"[{found[1]}]" if found[1] in "*?[" else found[1],
        part.replace("[^", "[!"),
    )
    pattern = re.compile(fnmatch.translate(text))
    hidden = is_hidden(part)
    return lambda entry: bool(pattern.match(entry)) and (hidden or not is_hidden(entry))


def _unescape(text: str) -> str:
    return re.sub(r"\\(.)", r"\1", text)


def split_list(text: str) -> list[str]:
    """Split at unescaped commas outside braces. Raises InvalidValue for an empty item."""
    parts = _split(text)
    if not all(parts):
        raise InvalidValue(FIELD, text, "has an empty name in its list")
    return parts


def _split(text: str) -> list[str]:
    parts = [""]
    depth = 0
    escaped = False
    for char in text:
        if char == "," and not depth and not escaped:
            parts.append("")
            continue
        if not escaped:
            depth += (char == "{") - (char == "}" and depth > 0)
        escaped = char == "\\" and not escaped
        parts[-1] += char
    return parts


def alternatives(text: str) -> list[str]:
    """Expand `a{b,c}` to `ab` and `ac`. Raises InvalidValue above 10,000 results."""
    found: list[str] = []
    waiting = [text]
    while waiting:
        one = waiting.pop()
        group = _group(one)
        if group is None:
            found.append(one)
        else:
            start, end = group
            before, inner, after = one[:start], one[start + 1 : end], one[end + 1 :]
            waiting += [before + each + after for each in reversed(_split(inner))]
        if len(found) + len(waiting) > MAX_ALTERNATIVES:
            raise InvalidValue(FIELD, text, f"has more than {MAX_ALTERNATIVES} alternatives")
    return found


def _group(text: str) -> tuple[int, int] | None:
    """Return the indices of the first outermost pair of braces, or None."""
    starts: list[int] = []
    escaped = False
    for at, char in enumerate(text):
        if char == "{" and not escaped:
            starts.append(at)
        elif char == "}" and not escaped and starts:
            start = starts.pop()
            if not starts:
                return start, at
        escaped = char == "\\" and not escaped
    return None
