"""Build the virtual environment of the project in the current directory."""

from __future__ import annotations

import fcntl
import os
import signal
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Final

from agent import venvs
from agent.venvs import bytecode, launchers, locks, requirements, running, versions
from agent.venvs.running import say
from agent.venvs.versions import Versions
from mesos_py.model.project_files import (
    LOCK,
    RELOCKED_MTIME_NS,
    REQUIREMENTS,
    VENV,
    dependency_file,
    no_dependencies_note,
)

_EXTRAS: Final = "MESOS_PY_EXTRAS"
_MB_PER_DOWNLOAD: Final = 32
# Without this, uv misses that a wheel in a folder was rebuilt with the same version.
# It implies `--refresh`, which uv would refuse together with UV_OFFLINE.
_REFRESH: Final = "--reinstall"
# A project that uses ClusterExecutor depends on mesos-py, which is not on PyPI.
_LEAVING_OUT: Final = "leaving out the client's mesos-py, which workers do not need"


def main(program: str, cache: Path, pinned: Versions | None) -> int:
    """Create `.venv`, and return the exit code. `program` is uv's path."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    root, code = Path.cwd(), 1
    try:
        if (file := dependency_file(root)) is None:
            say(no_dependencies_note(root))
        elif os.path.lexists(VENV):
            raise ValueError(f"already contains {VENV}; leave it out of the upload")
        elif os.pathsep in str(root):
            raise ValueError(f"is in {root}, which cannot be in PATH; use a task ID without ':'")
        else:
            _claim(cache)
            _Builder(program, cache, root, file).build(pinned)
    except subprocess.CalledProcessError as error:
        is_killed = error.returncode == -signal.SIGKILL
        why = "uv was killed; give the task more memory" if is_killed else "see uv's output above"
    except ValueError as error:
        why = f"the project {error}"
    except OSError as error:
        why = str(error)
        code = venvs.NO_ROOM_CODE if error.errno in running.NO_ROOM else code
    else:
        return 0
    say(f"cannot build the environment: {why}")
    return code


def _claim(cache: Path) -> None:
    """Wait for a pruning of the cache to end, and record that the cache is being written to."""
    folder = os.open(cache, os.O_RDONLY)
    fcntl.flock(folder, fcntl.LOCK_SH)
    if not (marker := cache / venvs.unsynced_marker()).exists():
        marker.touch()
        os.fsync(folder)


def _settings(cache: Path, file: str) -> dict[str, str]:
    """Return the variables that configure uv, unless the task sets them itself."""
    mem_mb = int(float(os.environ.get("MESOS_TASK_MEM", "0")))
    # uv sizes its work for the whole host, which would exceed a small task's memory.
    width = str(min(16, max(2, mem_mb // _MB_PER_DOWNLOAD)))
    found = {
        "UV_CACHE_DIR": str(cache / venvs.DOWNLOADS),
        "UV_PYTHON_INSTALL_DIR": str(cache / venvs.INTERPRETERS),
        # A copy-on-write clone would look like the task's own data when its disk use is measured.
        "UV_LINK_MODE": "hardlink",
        "UV_SYSTEM_CERTS": "1",
        "UV_CONCURRENT_DOWNLOADS": width,
        "UV_CONCURRENT_INSTALLS": width,
    }
    if file == REQUIREMENTS:
        # Such files are written for pip, which takes the best release of all indexes.
        found["UV_INDEX_STRATEGY"] = "unsafe-best-match"
    return found


class _Builder:
    def __init__(self, program: str, cache: Path, root: Path, file: str) -> None:
        self._program, self._cache, self._root, self._file = program, cache, root, file
        self._environment = root / VENV
        self._extras = os.environ.get(_EXTRAS, "").replace(",", " ").split()
        self._settings = _settings(cache, file)
        self._variables = {
            **self._settings,
            **os.environ,
            "UV_PROJECT_ENVIRONMENT": str(self._environment),
            # The agent's own Python is the last choice before a download.
            "PATH": os.pathsep.join([*os.get_exec_path(), f"{sys.base_prefix}/bin"]),
        }
        self._variables.pop("VIRTUAL_ENV", None)

    def build(self, pinned: Versions | None) -> None:
        environment, began_s = self._environment, time.monotonic()
        self._create(versions.minor_of(pinned.python) if pinned else "")
        if self._file == LOCK:
            self._install_lock()
        else:
            self._install_requirements(pinned.packages if pinned else [])
        bytecode.share(environment, self._cache / venvs.BYTECODE)
        launchers.add_uv(environment, self._program, self._settings)
        launchers.add_kernel(environment)
        found = versions.installed(environment, self._root)
        if pinned and (wheels := ", ".join(versions.rebuilt(pinned, found))):
            remedy = "restore the file, or submit a new run to use it"
            raise ValueError(f"needs {wheels}, which has changed since the first run; {remedy}")
        # The agent may read the report at any moment.
        unfinished = environment / f"{venvs.REPORT}.new"
        unfinished.write_text("\n".join([found.python, *found.packages, ""]))
        unfinished.replace(environment / venvs.REPORT)
        say(f"built the environment in {time.monotonic() - began_s:.1f} s from {self._file}")

    def _create(self, minor: str) -> None:
        """Create an empty environment, with the Python version `minor` unless that is ""."""
        words = "venv", "--quiet", "--prompt", "project", self._environment
        # The project's own choice comes first, because it can be more exact than `minor`.
        self._uv(*words)
        if minor and minor != versions.minor_of(versions.python_of(self._environment)):
            self._uv(*words, "--clear", f"--python={minor}")
        self._variables["UV_PYTHON"] = str(self._environment / "bin/python")

    def _install_lock(self) -> None:
        words = ["sync", "--frozen", "--all-packages"]
        words += (f"--extra={each}" for each in self._extras)
        lock = (self._root / LOCK).read_text("utf-8")
        if locks.names_clients_mesos_py(lock):
            # uv cannot check a lock that has a missing source.
            say(_LEAVING_OUT)
            words.append("--no-install-package=mesos-py")
        elif "UV_FROZEN" not in os.environ:
            self._relock(lock)
        if locks.has_local_wheels(lock):
            self._uv(*words, _REFRESH)
        else:
            self._install_fixed_versions(*words)

    def _install_fixed_versions(self, *words: str | Path) -> None:
        try:
            # Once the cache has the packages and the build backend, a task needs no index.
            self._uv(*words, "--offline", is_silent=True)
        except subprocess.CalledProcessError:
            say(f"installing the packages of {self._file}")
            self._uv(*words)

    def _relock(self, old: str) -> None:
        """Point the lock to this agent's indexes. Raises ValueError if its packages change.

        A lock records the indexes and settings of the machine that made it, so `--locked` would
        refuse a current lock on an agent that has a mirror.
        """
        remedy = f"run `uv lock`, or set UV_FROZEN=1 to install {LOCK} as it is"
        try:
            self._uv("lock", "--quiet", *locks.resolver_flags(old))
        except subprocess.CalledProcessError as error:
            if error.returncode < 0:
                raise
            raise ValueError(f"has a {LOCK} that uv cannot confirm here; {remedy}") from None
        path = self._root / LOCK
        if (new := path.read_text("utf-8")) == old:
            return
        os.utime(path, ns=(RELOCKED_MTIME_NS, RELOCKED_MTIME_NS))
        if changed := ", ".join(locks.changed_packages(old, new)):
            raise ValueError(f"has a {LOCK} that is outdated here for {changed}; {remedy}")

    def _install_requirements(self, pins: list[str]) -> None:
        if self._extras:
            raise ValueError(f"has no {LOCK}, which {_EXTRAS} needs")
        lines = requirements.read(self._root / REQUIREMENTS)
        if line := requirements.unusable_editable(lines):
            remedy = "write `-e .` for the project itself, remove mesos-py, and omit `-e` for a URL"
            raise ValueError(f"has the requirement {line!r}, which cannot work here; {remedy}")
        if skips := requirements.names_clients_mesos_py(lines):
            say(_LEAVING_OUT)
        if "--require-hashes" in lines:
            # Such a file fixes every version itself, and uv would refuse pins without hashes.
            pins = []
        lists = {
            "--requirements": [each for each in pins if " @ " not in each],
            # A second requirement for a commit would conflict with the one for its branch. Other
            # URLs need no pin, because they name one file.
            "--overrides": [requirements.with_credentials(e, lines) for e in pins if " git+" in e],
            "--excludes": ["mesos-py"] if skips else [],
        }
        # An override drops the extras of its requirement, which may have asked for a Git package.
        lists["--requirements"] += lists["--overrides"]
        words: list[str | Path] = ["pip", "install", "-r", REQUIREMENTS]
        if requirements.has_local_wheels(lines):
            words.append(_REFRESH)
        if "--pre" in lines:
            # uv ignores this option of pip in a file.
            words.append("--prerelease=allow")
        with tempfile.TemporaryDirectory() as folder:
            for option, content in lists.items():
                if content:
                    (path := Path(folder, f"{option[2:]}.txt")).write_text("\n".join(content))
                    words += option, path
            is_fixed = pins and _REFRESH not in words
            (self._install_fixed_versions if is_fixed else self._uv)(*words)

    def _uv(self, *words: str | Path, is_silent: bool = False) -> None:
        running.run([self._program, *words], self._variables, is_silent=is_silent)
