"""Build the shared environment of the project in the current directory, and the task's own."""

from __future__ import annotations

import contextlib
import ctypes
import errno
import fcntl
import json
import os
import shutil
import signal
import subprocess
import sys
import time
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from agent import venvs
from agent.venvs import keys, layers
from mesos_py.model.project_files import LOCK, NO_DEPENDENCIES, VENV, dependency_file

# A link to a shared environment's interpreter, which is created when the environment is complete.
_READY: Final = "interpreter"
# Lists the packages that each task must add to a shared environment.
_LOCAL: Final = "local-packages.json"
_MB_PER_DOWNLOAD: Final = 32
_NO_ROOM: Final = (errno.ENOSPC, errno.EDQUOT)


def main(program: str, cache: Path, container_id: str, snapshot: str = "") -> int:
    """Create `.venv`, and return the exit code. `program` is uv's path."""
    signal.signal(signal.SIGINT, signal.SIG_DFL)
    root, code = Path.cwd(), 1
    try:
        if (file := dependency_file(root)) is None:
            _say(NO_DEPENDENCIES)
        elif os.path.lexists(VENV):
            raise ValueError(f"already contains {VENV}; leave it out of the upload")
        elif os.pathsep in str(root):
            raise ValueError(f"is in {root}, which cannot be in PATH; use a task ID without ':'")
        else:
            _Builder(program, cache, root, file).build(container_id, snapshot)
    except subprocess.CalledProcessError as error:
        is_killed = error.returncode == -signal.SIGKILL
        why = "uv was killed; give the task more memory" if is_killed else "see uv's output above"
    except ValueError as error:
        why = f"the project {error}"
    except OSError as error:
        why = str(error)
        code = venvs.NO_ROOM_CODE if error.errno in _NO_ROOM else code
    else:
        return 0
    _say(f"cannot build the environment: {why}")
    return code


class _Builder:
    def __init__(self, program: str, cache: Path, root: Path, file: str) -> None:
        self._program, self._root, self._file = program, root, file
        self._shared = cache / keys.key_of(root, file, os.environ)
        mem_mb = int(float(os.environ.get("MESOS_TASK_MEM", "0")))
        # uv sizes its work for the whole host, which would exceed a small task's memory.
        width = str(min(16, max(2, mem_mb // _MB_PER_DOWNLOAD)))
        self._variables = {
            "UV_CACHE_DIR": str(cache / venvs.DOWNLOADS),
            "UV_PYTHON_INSTALL_DIR": str(cache / venvs.INTERPRETERS),
            "UV_SYSTEM_CERTS": "1",
            "UV_CONCURRENT_DOWNLOADS": width,
            "UV_CONCURRENT_INSTALLS": width,
            **os.environ,
            "UV_PROJECT_ENVIRONMENT": str(self._shared),
            # The agent's own Python is the last choice before a download.
            "PATH": os.pathsep.join([*os.get_exec_path(), f"{sys.base_prefix}/bin"]),
        }
        self._variables.pop("VIRTUAL_ENV", None)

    def build(self, container_id: str, snapshot: str) -> None:
        shared, own = self._shared, self._root / VENV
        # Keep the agent from pruning the cache until this process exits.
        fcntl.flock(os.open(shared.parent, os.O_RDONLY), fcntl.LOCK_SH)
        (shared.parent / container_id).symlink_to(shared.name)
        pristine = None
        if not self._is_ready():
            pristine = layers.listing(self._root)
            with shared.with_suffix(".lock").open("w") as lock:
                try:
                    fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                except BlockingIOError:
                    _say("waiting for another task to build the environment")
                    fcntl.flock(lock, fcntl.LOCK_EX)
                if not self._is_ready():
                    try:
                        self._build_shared()
                    except OSError as error:
                        if error.errno in _NO_ROOM:
                            self._free_space()
                        raise
        shared.touch()
        self._uv("venv", "--quiet", "--no-project", "--python", shared, "--prompt", "project", own)
        layers.link(own, shared, self._program)
        if local := json.loads((shared / _LOCAL).read_bytes()):
            record = shared / "installs" / snapshot
            if not (snapshot and layers.replay(record, self._root)):
                before = (pristine or layers.listing(self._root)) | layers.listing(own)
                self._install(own, local)
                if snapshot:
                    layers.record(record, self._root, before)

    def _is_ready(self) -> bool:
        # An upgrade of the host can remove the interpreter, or give its name to another version.
        try:
            python = (self._shared / "bin/python").resolve(strict=True)
            return python == (self._shared / _READY).readlink()
        except OSError:
            return False

    def _build_shared(self) -> None:
        shared, began_s = self._shared, time.monotonic()
        _say(f"building the environment from {self._file}")
        shutil.rmtree(shared, ignore_errors=True)
        # The scripts of a relocatable environment use the Python beside them, so copies work.
        self._uv("venv", "--quiet", "--relocatable", shared)
        self._install_dependencies()
        # The project's own code differs between tasks, and this sandbox will be deleted.
        if local := self._local_packages():
            self._uv("pip", "uninstall", "--quiet", "--python", shared, *local)
        (shared / _LOCAL).write_text(json.dumps(list(local.values())))
        # uv does not fsync, so a power failure could leave a ready environment with empty files.
        ctypes.CDLL(None).syncfs(os.open(shared, os.O_RDONLY))
        (shared / _READY).symlink_to((shared / "bin/python").resolve())
        _say(f"built the environment in {time.monotonic() - began_s:.1f} s")

    def _free_space(self) -> None:
        """Delete an unfinished environment and its downloads, which have filled the disk."""
        shutil.rmtree(self._shared, ignore_errors=True)
        # uv leaves the cache alone while another build uses it.
        argv = [self._program, "cache", "clean", "--quiet"]
        env = self._variables | {
            "UV_CACHE_DIR": str(self._shared.parent / venvs.DOWNLOADS),
            "UV_LOCK_TIMEOUT": "1",
        }
        subprocess.run(argv, env=env, stderr=subprocess.DEVNULL, check=False)

    def _install_dependencies(self) -> None:
        extras = os.environ.get(keys.EXTRAS, "").replace(",", " ").split()
        if skips := keys.names_clients_mesos_py(Path(self._file)):
            _say("leaving out the client's mesos-py, which workers do not need")
        if self._file == LOCK:
            # uv cannot check a lock that has a missing source.
            mode = "--frozen" if skips or "UV_FROZEN" in os.environ else "--locked"
            options = [f"--extra={each}" for each in extras]
            self._uv(
                "sync", mode, "--all-packages", *options, *["--no-install-package=mesos-py"] * skips
            )
            return
        if extras:
            raise ValueError(f"has no {LOCK}, which {keys.EXTRAS} needs")
        if line := keys.unusable_editable(Path(self._file)):
            remedy = "write `-e .` for the project itself, and remove mesos-py"
            raise ValueError(f"has the requirement {line!r}, which cannot work here; {remedy}")
        (excluded := self._shared / "excluded.txt").write_text("mesos-py")
        options = [f"--excludes={excluded}"] * skips
        self._uv("pip", "install", "--python", self._shared, "-r", self._file, *options)

    def _local_packages(self) -> dict[str, list[str]]:
        """Return uv's arguments for each package that came from the sandbox's folders, by name."""
        found = {}
        for record in layers.site_packages(self._shared).glob("*.dist-info/direct_url.json"):
            origin = json.loads(record.read_bytes())
            path = Path(unquote(origin["url"].removeprefix("file://"))).resolve()
            if "dir_info" in origin and path.is_relative_to(self._root):
                option = ["-e"] if origin["dir_info"].get("editable") else []
                name = record.parent.name.partition("-")[0]
                found[name] = [*option, f"./{path.relative_to(self._root)}"]
        return found

    def _install(self, own: Path, local: list[list[str]]) -> None:
        words = ["pip", "install", "--quiet", "--python", str(own), "--no-deps"]
        words += (word for each in local for word in each)
        options = "" if self._file == LOCK else "\n".join(keys.global_options(Path(self._file)))
        words += ("-r", "-") if options else ()
        try:
            # The build backend is usually in uv's cache, so a task needs no package index.
            self._uv(*words, "--offline", text=options, is_silent=True)
        except subprocess.CalledProcessError:
            self._uv(*words, text=options)

    def _uv(self, *words: str | Path, text: str = "", is_silent: bool = False) -> None:
        """Run uv. Raises OSError if the disk is full, and CalledProcessError for other failures."""
        argv, env, full = [self._program, *words], self._variables, 0
        # uv names a full disk only in its output. On a terminal, let it draw its progress instead.
        output = 2 if os.isatty(2) and not is_silent else subprocess.PIPE
        with subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=output, stderr=subprocess.STDOUT, env=env
        ) as process:
            assert process.stdin is not None
            with contextlib.suppress(BrokenPipeError), process.stdin:
                process.stdin.write(text.encode())
            for line in process.stdout or ():
                full = next((e for e in _NO_ROOM if os.strerror(e).encode() in line), full)
                if not is_silent:
                    _write(line)
        if process.returncode and full:
            raise OSError(full, os.strerror(full))
        if process.returncode:
            raise subprocess.CalledProcessError(process.returncode, argv)


def _say(text: str) -> None:
    _write(f"mesos-py: {text}\n".encode(errors="backslashreplace"))


def _write(data: bytes) -> None:
    # A log on the full disk must not change the exit code.
    with contextlib.suppress(OSError):
        os.write(2, data)
