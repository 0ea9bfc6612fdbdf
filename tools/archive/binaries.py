"""Check that the archive's binaries need nothing that Rocky Linux 9 or Ubuntu 22.04 lacks."""

from __future__ import annotations

import os
import re
import subprocess
from collections.abc import Collection
from pathlib import Path
from typing import Final

from mesos_py.cli.commands.setup.hosts.release import MIN_GLIBC

# The newest symbol versions of glibc 2.34 and GCC 11, which Rocky Linux 9 has.
_NEWEST: Final = {"GLIBC": MIN_GLIBC, "GLIBCXX": (3, 4, 29), "CXXABI": (1, 3, 13), "GCC": (11, 0)}
# Every host has these libraries, because apt and dnf need them.
_ON_HOSTS: Final = re.compile(r"(lib(c|m|dl|rt|util|pthread|gcc_s|stdc\+\+)|ld-linux.*)\.so\.\d")


def unmet_needs(listing: str, shipped: Collection[str]) -> list[str]:
    """Return the libraries and symbol versions in readelf's output that a host may lack."""
    libraries = re.findall(r"\(NEEDED\).*\[(.+)\]", listing)
    unmet = [each for each in libraries if each not in shipped and not _ON_HOSTS.fullmatch(each)]
    needs = listing.partition("Version needs section")[2]
    for family, version in re.findall(rf"Name: ({'|'.join(_NEWEST)})_(\S+)", needs):
        # A version without a number, such as GLIBC_ABI_DT_RELR, marks a recent feature.
        if not version[0].isdigit() or tuple(map(int, version.split("."))) > _NEWEST[family]:
            unmet.append(f"{family}_{version}")
    return unmet


def problems(root: Path) -> list[str]:
    """Describe each binary below `root` that would not load on a supported host."""
    files = [path for path in sorted(root.rglob("*")) if path.is_file()]
    shipped, found = {path.name for path in files}, []
    for path in filter(_is_elf, files):
        command = ["readelf", "--wide", "--dynamic", "--version-info", str(path)]
        listing = subprocess.check_output(command, text=True, env={**os.environ, "LC_ALL": "C"})
        if unmet := unmet_needs(listing, shipped):
            found.append(f"{path.relative_to(root)} needs {', '.join(unmet)}")
    return found


def _is_elf(path: Path) -> bool:
    with path.open("rb") as file:
        return file.read(4) == b"\x7fELF" and not path.is_symlink()
