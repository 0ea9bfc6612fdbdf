"""Compute which tasks can share an environment, from everything that decides its content."""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Final

from mesos_py.config import textfiles
from mesos_py.model.project_files import LOCK, PYPROJECT, read_pyproject

# A new format gives new keys, and the old environments age out of the cache.
_FORMAT: Final = 1
_PROJECT_KEYS: Final = ("name", "requires-python", "dependencies", "optional-dependencies")
EXTRAS: Final = "MESOS_PY_EXTRAS"
_IS_SETTING: Final = re.compile(rf"{EXTRAS}$|UV_(?!.*(USERNAME|PASSWORD|TOKEN)$)")
_INCLUDE: Final = re.compile(r"(?:--requirement|--constraint|-r|-c)[\s=]*(.+)")
_OPTION: Final = re.compile(r"-[if]|--(?!editable|requirement|constraint)")
_OWN_PACKAGE: Final = re.compile(r'^name = "mesos-py"\n(.*\n)?source = .*"(\.\./|/|\w:)', re.M)
_OWN_REQUIREMENT: Final = re.compile(r"mesos[-_]py(\[.*\])?\s*($|[<>=~;]|@\s*file:///)", re.I)
_LOCAL_SOURCE: Final = re.compile(r'^source = \{ (?:editable|directory|virtual) = "(.+)" \}', re.M)


def key_of(root: Path, file: str, variables: Mapping[str, str]) -> str:
    """Return the cache key for a project whose dependency file is `file`."""
    parts: list[object] = [_FORMAT, _declared(root)]
    parts += (_digest(root / name) for name in (".python-version", "uv.toml"))
    parts += sorted(each for each in variables.items() if _IS_SETTING.match(each[0]))
    if file == LOCK:
        parts.append(text := (root / file).read_text("utf-8"))
        inside = (each for each in _LOCAL_SOURCE.findall(text) if not each.startswith(("/", "..")))
        parts += (_declared(root / each) for each in inside)
    for line in _requirements(root / file, set()) if file != LOCK else ():
        parts += line, *map(variables.get, re.findall(r"\$\{(\w+)\}", line))
        # A line can name a wheel, a folder of wheels, or a package that has its own dependencies.
        text = re.sub(r"^-[ef]|file:(//)?", "", line.replace("${PROJECT_ROOT}", "."))
        for word in re.findall(r"[^\s=\[;#@'\"]+", text):
            if os.path.isdir(path := root / word):  # noqa: PTH112
                named = path / "setup.py", path / "setup.cfg", path / PYPROJECT
                parts += map(_digest, (*named, *sorted(path.glob("requirements*.txt"))))
                archives = [] if word.startswith("/") else [*path.glob("*.whl"), *path.glob("*.gz")]
                parts += map(_digest, sorted(archives))
            else:
                parts.append(_digest(path))
    return hashlib.sha256(repr(parts).encode()).hexdigest()[:16]


def global_options(path: Path) -> list[str]:
    """Return the lines of a requirements file that apply to all packages, such as its indexes."""
    return list(filter(_OPTION.match, _requirements(path, set())))


def names_clients_mesos_py(path: Path) -> bool:
    """Return whether a dependency file has mesos-py from a place that only the client has.

    A project that uses ClusterExecutor depends on mesos-py, which is not on PyPI.
    """
    if path.name == LOCK:
        return bool(_OWN_PACKAGE.search(path.read_text("utf-8")))
    return any(map(_OWN_REQUIREMENT.match, _requirements(path, set())))


def unusable_editable(path: Path) -> str:
    """Return a line that `pip freeze` wrote for an editable install on the client, or ""."""
    for line in _requirements(path, set()):
        found = re.fullmatch(r"-e (?:git\+.*|(?:file://)?(/[^\[;#%$]*))", line)
        if found and not os.path.exists(found[1] or ""):  # noqa: PTH110
            return line
    return ""


def _declared(folder: Path) -> object:
    """Return the parts of a pyproject.toml that can make a lock file out of date."""
    content = read_pyproject(folder)
    project = [content.get("project", {}).get(key) for key in _PROJECT_KEYS]
    own = content.get("dependency-groups"), content.get("tool", {}).get("uv")
    return project, own, "build-system" in content


def _requirements(path: Path, seen: set[Path]) -> Iterator[str]:
    """Yield the lines of a requirements file and of the files that it includes."""
    if not path.is_file() or path.resolve() in seen:
        return
    seen.add(path.resolve())
    # PowerShell's `pip freeze > requirements.txt` writes UTF-16.
    text = textfiles.decode(path.read_bytes(), "replace")
    text = re.sub(r"\\\r?\n", " ", re.sub(r"(^|(?<=\s))#[^\r\n]*", "", text))
    for line in filter(None, map(str.strip, text.splitlines())):
        yield line
        if found := _INCLUDE.fullmatch(line):
            yield from _requirements(path.parent / found[1].strip("'\""), seen)


def _digest(path: Path) -> str:
    if not os.path.isfile(path):  # noqa: PTH113
        return ""
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
