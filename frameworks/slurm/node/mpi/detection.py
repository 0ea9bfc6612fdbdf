"""Find the launcher of the MPI library that a command uses."""

from __future__ import annotations

import contextlib
import os
import re
import shutil
import subprocess
from typing import NamedTuple

from frameworks.slurm.core.environment import Variables
from frameworks.slurm.core.errors import SlurmError

# The launchers of each library, most specific first. The keys are the values of `--mpi`.
_PROGRAMS = {
    "pmix": ("mpirun", "mpirun.openmpi"),
    "pmi2": ("mpiexec.hydra",),
}
LIBRARIES = {"pmix": "Open MPI", "pmi2": "MPICH"}
# Version 12 is the binary interface of MPICH and of the libraries that derive from MPICH.
_LIBRARY = re.compile(r"(/\S*)/libmpi(?:ch)?\.so\.([0-9]+)")
_LAUNCHER = re.compile(r"mpirun.*|mpiexec.*|[op]rted|[op]rterun|hydra_\w+")
_WRAPPER = re.compile(rb"#![^\n]*sh\b(?s:.*)\n[^#\n]*\b(mpirun|mpiexec|[op]rterun)")
_LOAD_MPI4PY = (
    "import mpi4py; mpi4py.rc.initialize = False; from mpi4py import MPI; "
    "print(open('/proc/self/maps').read())"
)
_MAX_WORDS, _HEAD_BYTES, _TIMEOUT_S = 16, 65536, 60


class Launcher(NamedTuple):
    """The mpirun of a library."""

    kind: str
    path: str


def has_launcher(argv: list[str]) -> bool:
    """Return whether a command is a part of mpirun, or runs mpirun."""
    return any(
        _LAUNCHER.fullmatch(os.path.basename(word)) or _WRAPPER.match(_head(word))
        for word in _words(argv)
    )


def _words(argv: list[str]) -> list[str]:
    # The program may follow a wrapper such as `time`, or be in the text of `sh -c`.
    return list(dict.fromkeys([argv[0], *" ".join(argv[1:]).split()]))[:_MAX_WORDS]


def _output(argv: list[str], variables: Variables) -> str:
    try:
        done = subprocess.run(
            argv, env=variables, input=b"", capture_output=True, timeout=_TIMEOUT_S, check=False
        )
    except OSError, subprocess.TimeoutExpired:
        return ""
    return os.fsdecode(done.stdout)


def _head(path: str) -> bytes:
    with contextlib.suppress(OSError):
        if os.path.isfile(path) and os.path.getsize(path):
            with open(path, "rb") as file:
                return file.read(_HEAD_BYTES)
    return b""


def _libraries(argv: list[str], variables: Variables) -> str:
    """Return a text that has the paths of the libraries which a command will load."""
    programs, python = [], list[str]()
    for word in _words(argv):
        head = _head(path := shutil.which(word, path=variables.get("PATH")) or word)
        if head.startswith(b"\x7fELF") and os.access(path, os.X_OK):
            programs.append(os.path.abspath(path))
            python = [path] if os.path.basename(word).startswith("python") else python
        elif word.startswith("mpi4py") or re.search(rb"(?m)^(import|from) mpi4py", head):
            if not python and (shebang := re.match(rb"#!(.*python.*)", head)):
                python = os.fsdecode(shebang[1]).split()
            if python:
                return _output([*python, "-c", _LOAD_MPI4PY], variables)
    return _output(["/usr/bin/ldd", *programs], variables) if programs else ""


def _find(kind: str, directories: list[str], variables: Variables) -> Launcher | None:
    for directory in (*directories, *os.get_exec_path(variables)):
        for name in _PROGRAMS[kind]:
            path = shutil.which(name, path=directory)
            if path and (kind == "pmi2" or "open-mpi" in _output([path, "--version"], variables)):
                return Launcher(kind, path)
    return None


def launcher_for(argv: list[str], variables: Variables, kind: str, tasks: int) -> Launcher | None:
    """Return the launcher for the library that a command links, or else for `--mpi=KIND`.

    Raises SlurmError if several tasks link a library whose launcher is missing.
    """
    beside = []
    if library := _LIBRARY.search(_libraries(argv, variables)):
        kind, directory = "pmi2" if library[2] == "12" else "pmix", os.path.realpath(library[1])
        beside = [os.path.normpath(f"{directory}/{up}/bin") for up in ("..", "../..")]
    # Only Open MPI needs its launcher for a single rank.
    if not kind or (tasks == 1 and kind == "pmi2"):
        return None
    if (found := _find(kind, beside, variables)) or not library or tasks == 1:
        return found
    raise SlurmError(
        f"{argv[0]} uses {LIBRARIES[kind]}, whose {_PROGRAMS[kind][0]} is not on PATH; install it "
        "on the nodes, or pass --mpi=none to run independent copies"
    )
