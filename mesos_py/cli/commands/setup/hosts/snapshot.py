"""Turn the running installation from pip into a release, laid out like an archive's.

The services then do not depend on the virtual environment, which its owner can change or delete,
and which systemd hides from the master if it is in a home directory.
"""

from __future__ import annotations

import hashlib
import platform
import shutil
import subprocess
import sys
import sysconfig
import time
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from mesos_py.cli.commands.setup.host import Host
from mesos_py.cli.commands.setup.hosts import release
from mesos_py.cli.commands.setup.service import shipped
from mesos_py.errors import InvalidValue
from mesos_py.version import VERSION

# This script prints the files that an interpreter loads.
_LOADED: Final = "import ssl, sqlite3, zlib; print(open('/proc/self/maps').read())"


def build(root: Path) -> release.Release:
    """Copy the running installation to the new directory `root`. Raises InvalidValue."""
    prefix, scripts = root / "python", Path(sysconfig.get_path("scripts"))
    _add_interpreter(prefix)
    if sys.prefix != sys.base_prefix:
        packages = Path(sysconfig.get_path("purelib"))
        shutil.copytree(packages, prefix / packages.relative_to(sys.prefix), dirs_exist_ok=True)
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


def _add_interpreter(prefix: Path) -> None:
    """Use the system's Python, or copy a private one, such as those of uv and conda."""
    base, python = Path(sys.base_prefix).resolve(), Path(sys.executable).resolve()
    try:
        Host().require_public("Python", python)
    except InvalidValue as error:
        shutil.copytree(base, prefix, symlinks=True, ignore=shutil.ignore_patterns("pkgs", "envs"))
        command = [str(prefix / "bin/python3"), "-Ic", _LOADED]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        if done.returncode or f"{base}/" in done.stdout:
            reason = f"{error.reason}; a copy of this Python does not work on its own"
            raise InvalidValue("Python", str(base), reason) from None
        return
    # The `venv` module would record the temporary path, and so give every copy another name.
    (prefix / "bin").mkdir(parents=True)
    for name in ("python", "python3"):
        (prefix / "bin" / name).symlink_to(python)
    has_packages = str(sys.prefix == sys.base_prefix).lower()
    settings = f"home = {python.parent}\ninclude-system-site-packages = {has_packages}\n"
    (prefix / "pyvenv.cfg").write_text(settings)
