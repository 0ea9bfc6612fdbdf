"""List what is installed in an environment, as requirements that can install it again."""

from __future__ import annotations

import csv
import hashlib
import json
import re
from pathlib import Path
from typing import Final, NamedTuple
from urllib.parse import unquote, urlsplit

_FILES: Final = "#files="


class Versions(NamedTuple):
    """The fields of the message `VenvVersions`, which the set-up step cannot import."""

    python: str
    packages: list[str]


def python_of(environment: Path) -> str:
    """Return the version of an environment's Python, such as "3.13.2"."""
    settings = (environment / "pyvenv.cfg").read_text()
    return str(re.findall(r"^version_info = (.+)", settings, re.M)[0])


def minor_of(version: str) -> str:
    """Return "3.13" for "3.13.2"."""
    return ".".join(version.split(".")[:2])


def distributions(environment: Path) -> list[Path]:
    """Return the `.dist-info` folder of each installed package."""
    return sorted(environment.glob("lib/*/site-packages/*.dist-info"))


def installed(environment: Path, sandbox: Path) -> Versions:
    """Return an environment's versions, without the packages that come from the sandbox."""
    found = (_requirement(each, sandbox) for each in distributions(environment))
    return Versions(python_of(environment), sorted(filter(None, found)))


def _requirement(distribution: Path, sandbox: Path) -> str | None:
    name, _, version = distribution.stem.rpartition("-")
    name = re.sub(r"[-_.]+", "-", name).lower()
    try:
        origin = json.loads((distribution / "direct_url.json").read_bytes())
    except FileNotFoundError:
        return f"{name}=={version}"
    url = urlsplit(origin["url"])
    if url.scheme == "file" and Path(unquote(url.path)).resolve().is_relative_to(sandbox):
        return None
    # The user of an SSH URL selects the account. Elsewhere, the user or the query can be a token.
    user = f"{url.username}@" if url.scheme == "ssh" and url.username else ""
    place = f"{url.scheme}://{user}{url.netloc.rpartition('@')[2]}{url.path}"
    if vcs := origin.get("vcs_info"):
        place = f"{vcs['vcs']}+{place}@{vcs['commit_id']}"
    if folder := origin.get("subdirectory"):
        place += f"#subdirectory={folder}"
    if url.path.endswith(".whl"):
        # People rebuild a wheel without changing its version, and so its URL.
        place += f"{_FILES}{_digest(distribution)}"
    return f"{name} @ {place}"


def _digest(distribution: Path) -> str:
    """Return a digest of a wheel's files, without those that the installer writes."""
    rows = csv.reader((distribution / "RECORD").read_text("utf-8").splitlines())
    generated = ("../", f"{distribution.name}/")
    files = sorted(row[:2] for row in rows if row and not row[0].startswith(generated) and row[1])
    return hashlib.sha256(json.dumps(files).encode()).hexdigest()[:16]


def rebuilt(pinned: Versions, found: Versions) -> list[str]:
    """Return the pinned wheels whose URL now has other files."""
    now = dict(each.partition(_FILES)[::2] for each in found.packages)
    before = dict(each.partition(_FILES)[::2] for each in pinned.packages)
    return [name for name, digest in before.items() if digest and now.get(name, digest) != digest]
