"""The local files that a run uploads, and those that it probably should."""

from __future__ import annotations

import os
import shlex
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from mesos_py.errors import InvalidValue


@dataclass(frozen=True)
class LocalFiles:
    """The values for `--upload` and `--upload-exclude`, and advice in case the command fails."""

    paths: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    hint: str = ""


def files_of(options: dict[str, Any]) -> LocalFiles:
    """Return what to upload, including a program such as ./job.sh. Raises InvalidValue."""
    paths, exclude = tuple(options.get("uploads", ())), tuple(options.get("upload_exclude", ()))
    if exclude and not paths:
        raise InvalidValue("--upload-exclude", exclude[0], "requires --upload")
    # These can provide a file of the same name.
    if any(map(options.get, ("uris", "chdir"))) or (options.get("image") and not paths):
        return LocalFiles(paths, exclude)
    words = _words(options)
    secrets = {PurePosixPath(each.partition("=")[0]) for each in options.get("secret_files", ())}
    missing = [w for w in words if PurePosixPath(w) not in secrets and _is_missing(w, paths)]
    if missing and missing[0] == words[0] and words[0].startswith("./"):
        paths += (f"./{missing.pop(0)}",)
    hint = ""
    if missing:
        name = PurePosixPath(missing[0])
        option = f"--upload {shlex.quote(name.parts[0])}"
        hint = f"{str(name)!r} is a local file that tasks do not get; to send it, add {option}"
    return LocalFiles(paths, exclude, hint)


def _words(options: dict[str, Any]) -> list[str]:
    words: list[str] = list(options["command"])
    if not (len(words) == 1 if options["shell"] is None else options["shell"]):
        return words
    lexer = shlex.shlex(" ".join(words), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    try:
        return list(lexer)
    except ValueError:
        return []


def _is_missing(word: str, uploads: tuple[str, ...]) -> bool:
    """Return whether a word names a file below the current directory that no upload provides."""
    name = PurePosixPath(word)
    # Unlike Path.is_file, this accepts any text.
    if name.is_absolute() or ".." in name.parts or not os.path.isfile(word):  # noqa: PTH113
        return False
    from mesos_py.uploads.packing import source_of

    return not any(
        name.is_relative_to(each.name)
        and os.path.lexists(Path(each.path, name.relative_to(each.name)))
        for each in map(source_of, filter(None, uploads))
    )
