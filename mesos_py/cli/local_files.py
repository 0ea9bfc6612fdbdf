"""Choose the local files that a run uploads, and detect files that the user forgot to upload."""

from __future__ import annotations

import os
import shlex
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import Any

from mesos_py.errors import InvalidValue


@dataclass(frozen=True)
class LocalFiles:
    """The values for `--upload` and related options, and advice in case the command fails."""

    paths: tuple[str, ...] = ()
    exclude: tuple[str, ...] = ()
    hint: str = ""
    project: Path | None = None


def files_of(options: dict[str, Any]) -> LocalFiles:
    """Return what to upload, including a program such as ./job.sh. Raises InvalidValue."""
    paths, exclude = tuple(options.get("uploads", ())), tuple(options.get("upload_exclude", ()))
    if project := options.get("project_root"):
        return LocalFiles(paths, exclude, _ignored_hint(project, options), project)
    if exclude and not paths:
        raise InvalidValue("--upload-exclude", exclude[0], "requires --upload")
    if options.get("here"):
        return LocalFiles(
            hint=f"--here sends no files, so the agent must have {options['chdir']!r}"
        )
    words = _words(options)
    # Upload nothing implicitly if a URI or the image may provide the program.
    if not words or options.get("uris") or (options.get("image") and not paths):
        return LocalFiles(paths, exclude)
    program = words[0]
    is_local = _is_file(program) and not program.startswith("/")
    if options.get("chdir"):
        hint = f"with --chdir, {program!r} is not uploaded, and must exist on the agent"
        return LocalFiles(paths, exclude, hint if is_local and not paths else "")
    secrets = {PurePosixPath(each.partition("=")[0]) for each in options.get("secret_files", ())}
    missing = [w for w in words if PurePosixPath(w) not in secrets and _is_missing(w, paths)]
    if program.startswith("./") and program in missing:
        paths += (f"./{program}",)
        missing = [each for each in missing if each != program]
    hint = _program_hint(program) if is_local else ""
    if missing and not hint:
        from mesos_py.model.project_files import LOCK, REQUIREMENTS

        name = PurePosixPath(missing[0])
        option = f"--upload {shlex.quote(name.parts[0])}"
        if _is_file(LOCK) or _is_file(REQUIREMENTS):
            option = f"--project or {option}"
        hint = f"{str(name)!r} is a local file that tasks do not get; to send it, add {option}"
    return LocalFiles(paths, exclude, hint)


def origin_of(files: LocalFiles, *, is_here: bool) -> dict[str, object] | None:
    """Return the Git commit of the project, or of the local files that a run uses."""
    if not (files.project or files.paths or is_here):
        return None
    from mesos_py.uploads import git

    return git.origin_of(files.project) if files.project else git.origin_around(Path())


def _ignored_hint(project: Path, options: dict[str, Any]) -> str:
    """Return a hint for a command that names a file that the project leaves out, or ""."""
    from mesos_py.uploads.projects import Ignored

    is_ignored = Ignored(project, (), lambda _: None)
    sent = {Path(os.path.abspath(each)) for each in options["uploads"]}  # noqa: PTH100
    for word in filter(_is_file, _words(options)):
        path = Path(os.path.abspath(word))  # noqa: PTH100
        inside = [each for each in (path, *path.parents) if project in each.parents]
        if sent.isdisjoint(inside) and any(map(is_ignored, reversed(inside))):
            return f"--project leaves out {word!r}; to send it, add --upload {shlex.quote(word)}"
    return ""


def _program_hint(program: str) -> str:
    """Return a hint for a command whose program is a local file that was not uploaded, or ""."""
    path = PurePosixPath(program)
    here = shlex.quote(f"./{path.name}")
    if "/" not in program:
        return f"to run the local file {program!r}, write {here}"
    if ".." in path.parts:
        return f"to run the local file {program!r}, write --upload {shlex.quote(program)} {here}"
    return "" if os.access(program, os.X_OK) else f"{program!r} is not executable; use chmod +x"


def _is_file(word: str) -> bool:
    # Unlike Path.is_file, os.path.isfile does not raise for text that is too long for a path.
    return os.path.isfile(word)  # noqa: PTH113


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
    if name.is_absolute() or ".." in name.parts or not _is_file(word):
        return False
    from mesos_py.uploads.packing import source_of

    return not any(
        name.is_relative_to(each.name)
        and os.path.lexists(Path(each.path, name.relative_to(each.name)))
        for each in map(source_of, filter(None, uploads))
    )
