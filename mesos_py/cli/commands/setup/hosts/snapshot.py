"""Turn the running installation from pip into a release, laid out like an archive's.

The services then do not depend on the virtual environment, which its owner can change or delete,
and which systemd hides from the master if it is in a home directory.
"""

from __future__ import annotations

import hashlib
import os
import platform
import re
import shutil
import sys
import sysconfig
import time
from collections.abc import Iterable
from pathlib import Path

from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.commands.setup.hosts import release
from mesos_py.cli.commands.setup.service import shipped
from mesos_py.errors import InvalidValue
from mesos_py.version import VERSION


def build(root: Path) -> release.Release:
    """Copy the running installation to the new directory `root`. Raises InvalidValue."""
    prefix, scripts = root / "python", Path(sysconfig.get_path("scripts"))
    packages = Path(sysconfig.get_path("purelib"))
    is_editable = not Path(__file__).is_relative_to(packages)
    if is_editable and not _is_the_systems(Path(__file__)):
        reason = "is a user's editable installation, which root must not run; install it without -e"
        raise InvalidValue("mesos-py", str(Path(__file__).parents[5]), reason)
    _add_interpreter(prefix)
    if sys.prefix != sys.base_prefix:
        shutil.copytree(packages, prefix / packages.relative_to(sys.prefix), dirs_exist_ok=True)
    _remove_outside_paths(prefix, keep="mesos_py" if is_editable else None)
    programs = [each.name for each in scripts.glob("mesos-py*")]
    for each in (*scripts.glob("mesos-py*"), *scripts.glob("uv")):
        shutil.copy(each, prefix / "bin")
    add_launchers(root, programs)
    return write_manifest(root, release.FROM_PIP)


def add_launchers(root: Path, programs: Iterable[str]) -> None:
    """Make the Python scripts in `root` work from any path, and link `programs` into its bin/."""
    prefix = root / "python"
    (prefix / "libexec").mkdir(exist_ok=True)
    # The first line of an installed Python script has an absolute path, so a launcher replaces it.
    for path in sorted((prefix / "bin").iterdir()):
        first, _, rest = (b"" if path.is_symlink() else path.read_bytes()).partition(b"\n")
        if first.startswith(b"#!") and (b"python" in first or rest.startswith(b"'''exec'")):
            (prefix / "libexec" / path.name).write_bytes(rest)
            path.write_text(shipped("launcher.sh"))
    (root / "bin").mkdir()
    for name in programs:
        (root / "bin" / name).symlink_to(f"../python/bin/{name}")
    for script in (root / release.CHECK_FORMATS, root / release.ROLL_BACK):
        script.write_text(shipped(script.name))


def write_manifest(root: Path, kind: str = "") -> release.Release:
    """Name the release in `root` after its contents, so that the same files give the same name."""
    digest = hashlib.sha256()
    for path in sorted(root.rglob("*")):
        if path.is_file() and path.suffix != ".pyc":
            digest.update(bytes(path.relative_to(root)) + path.read_bytes())
    build_name = kind + digest.hexdigest()[:8]
    built = release.Release(VERSION, build_name, platform.machine(), int(time.time()))
    (root / release.MANIFEST).write_text(built.encode())
    return built


def _remove_outside_paths(prefix: Path, keep: str | None) -> None:
    """Delete the .pth files that would make the services import code that a user can change."""
    for path in prefix.glob("lib/*/site-packages/*.pth"):
        named = re.findall(r"""(?m)(?:^|['"])(/[^'"\n]*)""", path.read_text(errors="replace"))
        # The paths of an editable installation can also be in a module that the file imports.
        is_hook = path.name.startswith("__editable__") and not (keep and keep in path.name)
        if is_hook or not all(_is_the_systems(Path(each)) for each in named):
            path.unlink()


def _is_the_systems(path: Path) -> bool:
    """Return whether the services can read a path, and it belongs to root."""
    try:
        Host().require_public("installation", path)
    except InvalidValue, OSError:
        return False
    return path.stat().st_uid == 0


def _has_own_path_built_in(python: Path, base: Path) -> bool:
    """Return whether a copy of a Python would still read files from the place of the original."""
    # conda writes the path of its first installation into OpenSSL, which loads its settings there.
    if (base / "conda-meta").exists():
        return True
    paths = {bytes(base), os.fsencode(sys.base_prefix)}
    binaries = (each.read_bytes() for each in (python, *base.glob("lib/*.so*")) if each.is_file())
    return any(path in binary for binary in binaries for path in paths)


def _add_interpreter(prefix: Path) -> None:
    """Use the system's Python, or copy a user's own, such as one from uv."""
    base, python = Path(sys.base_prefix).resolve(), Path(sys.executable).resolve()
    if not _is_the_systems(python):
        if _has_own_path_built_in(python, base):
            reason = (
                "belongs to a user and works only in its own directory, so root must not run it; "
                "use a Python from your distribution or from uv, or use the archive"
            )
            raise InvalidValue("Python", str(base), reason)
        shutil.copytree(base, prefix, symlinks=True)
        return
    # The `venv` module would record the temporary path, and so give every copy another name.
    (prefix / "bin").mkdir(parents=True)
    for name in ("python", "python3"):
        (prefix / "bin" / name).symlink_to(python)
    has_packages = str(sys.prefix == sys.base_prefix).lower()
    settings = f"home = {python.parent}\ninclude-system-site-packages = {has_packages}\n"
    (prefix / "pyvenv.cfg").write_text(settings)
