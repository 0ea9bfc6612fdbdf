"""The archive from `make dist`: its manifest, and its place on a host."""

from __future__ import annotations

import json
import re
import sys
import tarfile
import zlib
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from mesos_py.errors import InvalidValue
from mesos_py.formats import FORMAT_KEY, pop_format

FORMAT: Final = 1
MANIFEST: Final = "release.json"
CHECK_FORMATS: Final = "python/libexec/check_formats.py"
ROLL_BACK: Final = "python/libexec/roll_back.py"
# The start of the `build` of a release that is a copy of an installation from pip.
FROM_PIP: Final = "pip"
MIN_GLIBC: Final = (2, 34)
# Each release has its own directory, because running tasks keep using the files of the old one.
RELEASES: Final = "/opt/mesos-py-releases"
CURRENT: Final = f"{RELEASES}/current"
_NAME: Final = re.compile(r"(\d+)\.(\d+)\.(\d+)([\w.+]*)-\w+", re.ASCII)


@dataclass(frozen=True)
class Release:
    """The manifest of an archive. `build` distinguishes archives of the same version."""

    version: str
    build: str
    machine: str
    built_s: int

    @property
    def name(self) -> str:
        return f"{self.version}-{self.build}"

    @property
    def is_from_pip(self) -> bool:
        return self.build.startswith(FROM_PIP)

    @property
    def directory(self) -> str:
        return f"{RELEASES}/{self.name}"

    @property
    def program(self) -> str:
        """The path of `mesos-py` in the systemd units."""
        return f"{self.directory}/python/bin/mesos-py"

    @property
    def order(self) -> tuple[int, ...]:
        """A key that sorts by version, with pre-releases first, and then by build time.

        Within a version, an archive is newer than any copy from pip, whose time is only the copy's.
        """
        found = _NAME.fullmatch(self.name)
        assert found is not None
        return (*map(int, found.groups()[:3]), not found[4], not self.is_from_pip, self.built_s)

    def encode(self) -> str:
        return json.dumps({FORMAT_KEY: FORMAT, **asdict(self)}) + "\n"


def parse(data: str | bytes, source: str) -> Release:
    """Parse a manifest. Raises InvalidValue."""
    try:
        pop_format(source, content := json.loads(data), FORMAT)
        texts = content["version"], content["build"], content["machine"]
        if _NAME.fullmatch((found := Release(*texts, int(content["built_s"]))).name):
            return found
    except ValueError, TypeError, KeyError:
        pass
    raise InvalidValue("archive", source, f"has an invalid {MANIFEST}")


def running() -> Path | None:
    """Return the directory of the release that this process is from, if any."""
    root = Path(sys.prefix).parent
    return root if (root / MANIFEST).is_file() else None


def locate(archive: Path | None) -> tuple[Release, Path]:
    """Return the release in `archive`, or else the running one, and its path.

    Raises InvalidValue.
    """
    if archive is None:
        if (root := running()) is None:
            reason = "is required, because this mesos-py is not from an archive; run `make dist`"
            raise InvalidValue("--archive", "", reason)
        return parse((root / MANIFEST).read_bytes(), str(root)), root
    try:
        with tarfile.open(archive, "r:gz") as tar:
            # Listing all members also detects an incomplete download.
            for member in tar.getmembers():
                if member.name.partition("/")[2] == MANIFEST and (file := tar.extractfile(member)):
                    return parse(file.read(), str(archive)), archive
    except tarfile.TarError, EOFError, zlib.error:
        pass
    raise InvalidValue("--archive", str(archive), "is not a complete archive from `make dist`")


def pack(root: Path, archive: Path, level: int = 1) -> Path:
    """Write the unpacked release in `root` to `archive`, and return `archive`."""
    with tarfile.open(archive, "w:gz", compresslevel=level, format=tarfile.GNU_FORMAT) as tar:
        # Name the parts, because the operator may keep private files in the same directory.
        for name in (MANIFEST, "LICENSE", "licenses", "bin", "python"):
            if (root / name).exists():
                tar.add(root / name, f"{root.name}/{name}", filter=_public)
    return archive


def _public(member: tarfile.TarInfo) -> tarfile.TarInfo:
    # Tasks run the release's Python as their own users.
    member.mode = 0o755 if member.mode & 0o100 else 0o644
    member.uid, member.gid, member.uname, member.gname = 0, 0, "root", "root"
    return member
