"""The programs that images need, and advice on installing them."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from mesos_py.errors import Unavailable

DEBIAN_PACKAGES: Final = {
    "runc": "runc",
    "skopeo": "skopeo",
    "umoci": "umoci",
    "tini-static": "tini",
    "setpriv": "util-linux",
}
_DNF_ADVICE: Final = {
    "umoci": "install umoci from https://github.com/opencontainers/umoci/releases",
    "tini-static": "install the package tini-static from EPEL",
}
# The archive has its own skopeo at this path below its Python, because Ubuntu 22.04's is too old.
BUNDLED_SKOPEO: Final = "libexec/skopeo"
_OLDEST_VERSIONS: Final = {"skopeo": "1.9", "umoci": "0.4.7"}
_UPGRADE_ADVICE: Final = {
    "skopeo": "install mesos-py from its archive, or put conda-forge's skopeo on the agent's PATH",
    "umoci": _DNF_ADVICE["umoci"],
}
_VERSION_TIMEOUT_S: Final = 30.0


class ToolTooOld(Unavailable):
    """A program is installed, but in a version that the agent cannot use."""


def find_tool(program: str, path: str | None = None) -> str | None:
    """Return the absolute path of a usable program, or None if the program is not installed.

    The archive's skopeo only stands in for an outdated one. The distribution keeps its own skopeo
    patched, and that package also brings the signature policy and the seccomp profile.

    Blocks; raises ToolTooOld.
    """
    if (found := shutil.which(program, path=path)) is None:
        return None
    if not (problem := _version_problem(program, found)):
        return str(Path(found).absolute())
    if program == "skopeo" and (bundled := shutil.which(Path(sys.prefix, BUNDLED_SKOPEO))):
        return bundled
    raise ToolTooOld(problem)


def _version_problem(program: str, file: str) -> str:
    """Say why a program is too old, or return "" unless it is known to be."""
    if (oldest := _OLDEST_VERSIONS.get(program)) is None:
        return ""
    try:
        done = subprocess.run(
            [file, "--version"],
            stdin=subprocess.DEVNULL,
            capture_output=True,
            timeout=_VERSION_TIMEOUT_S,
            check=False,
        )
    except OSError, subprocess.TimeoutExpired:
        return ""  # The first pull reports why the program does not run.
    found = re.search(r"version (\d+(?:\.\d+)+)", done.stdout.decode(errors="replace"))
    if found is None or _numbers(found[1]) >= _numbers(oldest):
        return ""
    return (
        f"images need {program} {oldest} or later, but {file} is {found[1]}; "
        f"{_UPGRADE_ADVICE[program]}"
    )


def _numbers(version: str) -> list[int]:
    return [int(each) for each in version.split(".")]


def uses_dnf() -> bool:
    return bool(shutil.which("dnf")) and not shutil.which("apt-get")


def install_advice(program: str, *, dnf: bool) -> str:
    """Return how to install one of the programs in DEBIAN_PACKAGES."""
    if dnf and program in _DNF_ADVICE:
        return _DNF_ADVICE[program]
    advice = f"install the package {DEBIAN_PACKAGES[program]}"
    if program == "runc":
        advice += ", unless the host has Docker CE, which includes runc and conflicts with it"
    return advice
