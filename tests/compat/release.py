"""The releases, and their installation from git history."""

import os
import subprocess
import sys
import sysconfig
import tomllib
import venv
from dataclasses import dataclass
from pathlib import Path

# The commit of each release, oldest first.
RELEASES = {
    "0.1.0": "7c86d7add90bf12dff126b4f939e45063cb91037",
    "0.2.0": "f4edddfbb3e42ba6f5ad692ab3023cceeca81fe6",
    "0.3.0": "0637d1803fcb99791fed6180157c670c1b84796c",
    "0.4.0": "9e9c728b2002397a7020d81a859174e2034b3135",
    "0.5.0": "cdea79dadbb7e5630bfe5cf6a443c697be3805a3",
}
FIRST, *_, LATEST = RELEASES
ROOT = Path(__file__).parents[2]
_CONTENTS = (
    *("mesos_py", "master", "agent", "frameworks", "pyproject.toml"),
    *("docs", "examples", "tests/kit"),
)
# 0.1.0 requires protobuf 7, which OR-Tools in the development environment does not allow.
_OVERLAYS = {"0.1.0": ["protobuf==7.37.1"]}


def versions_since(first: str) -> list[str]:
    """Return `first` and the later releases."""
    versions = list(RELEASES)
    return versions[versions.index(first) :]


class HistoryMissing(Exception):
    """The release commit is not available, as in a shallow clone or a source archive."""


@dataclass(frozen=True)
class Release:
    """The release's source tree, and an interpreter that imports mesos-py from it."""

    version: str
    source: Path
    python: str

    def run_module(self, module: str, *arguments: str) -> None:
        """Run a module of the current `tests.compat` package against the released code."""
        subprocess.run(
            [self.python, "-m", module, *arguments],
            cwd=self.source,
            env={k: v for k, v in os.environ.items() if k != "PYTHONPATH"},
            check=True,
        )


def install(directory: Path, version: str) -> Release:
    """Extract the release into `directory` and create a virtual environment for it.

    PYTHONPATH would not be enough, because agents start executors with a clean environment.
    Third-party packages outside `_OVERLAYS` are shared with the running interpreter.
    """
    commit = RELEASES[version]
    try:
        archive = subprocess.run(
            ["git", "-c", f"safe.directory={ROOT}", "archive", commit, *_CONTENTS],
            cwd=ROOT,
            capture_output=True,
            check=True,
        ).stdout
    except (OSError, subprocess.CalledProcessError) as error:
        raise HistoryMissing(f"git history with commit {commit}") from error
    source = directory / "source"
    source.mkdir(parents=True)
    subprocess.run(["tar", "-x", "-C", source], input=archive, check=True)
    (source / "tests/compat").symlink_to(ROOT / "tests/compat")

    venv.create(directory / "venv", symlinks=True)
    site = directory / f"venv/lib/python3.{sys.version_info.minor}/site-packages"
    # Python ignores .pth files in directories added this way, which hides the current checkout.
    overlays = [
        subprocess.check_output([ROOT / "tools/overlay.sh", pin], text=True).strip()
        for pin in _OVERLAYS.get(version, ())
    ]
    paths = [source, *overlays, sysconfig.get_path("purelib")]
    (site / "release.pth").write_text("".join(f"{path}\n" for path in paths))
    _write_metadata(source, site, version)
    return Release(version, source, str(directory / "venv/bin/python"))


def _write_metadata(source: Path, site: Path, version: str) -> None:
    """Shadow the current entry points, whose targets may not exist in the release."""
    project = tomllib.loads((source / "pyproject.toml").read_text())["project"]
    info = site / f"mesos_py-{version}.dist-info"
    info.mkdir()
    (info / "METADATA").write_text(f"Metadata-Version: 2.1\nName: mesos-py\nVersion: {version}\n")
    lines = []
    for group, entries in {
        "console_scripts": project["scripts"],
        **project["entry-points"],
    }.items():
        lines += [f"[{group}]", *(f"{name} = {target}" for name, target in entries.items())]
    (info / "entry_points.txt").write_text("\n".join(lines) + "\n")
