"""Compile the master of this installation or checkout: `python -m master.compiled.build`."""

from __future__ import annotations

import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from importlib import metadata
from pathlib import Path
from typing import Final

from master.compiled import manifest

# Installed libraries are hidden from the type checker, so that every host generates the same code.
_MYPY_FLAGS: Final = (
    *("--config-file=", "--no-site-packages", "--disable-error-code=overload-cannot-match"),
    *("--ignore-missing-imports", "--follow-imports=silent"),
)
_SETUP: Final = f"""
import sys
from mypyc.build import mypycify
from setuptools import setup

extensions = mypycify(sys.argv[1:], opt_level="1", debug_level="0", group_name={manifest.GROUP!r})
for each in extensions:
    # Hidden symbols bypass the dynamic linker. A new compiler's warnings must not stop the build.
    each.extra_compile_args = [*each.extra_compile_args, "-fvisibility=hidden", "-Wno-error"]
setup(ext_modules=extensions, packages=[], script_args="-q build_ext -j 2 -b out".split())
"""


def missing_tool() -> str:
    """Name the system package that this host lacks for compiling, or return ""."""
    compiler = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")[0]
    if shutil.which(compiler) is None:
        return f"a C compiler ({compiler})"
    if not Path(sysconfig.get_path("include"), "Python.h").exists():
        return "Python's headers (python3-dev)"
    return ""


def _missing_library() -> str:
    try:
        metadata.version("setuptools")
        if f"mypy=={metadata.version('mypy')}" == manifest.COMPILER:
            return ""
    except metadata.PackageNotFoundError:
        pass
    return f"`pip install setuptools {manifest.COMPILER}`"


def _compile(scratch: Path) -> None:
    for path in manifest.sources():
        copy = scratch / path.relative_to(manifest.ROOT)
        copy.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(path, copy)
    paths = [f"{name.replace('.', '/')}.py" for name in sorted(manifest.MODULES)]
    subprocess.run([sys.executable, "-c", _SETUP, *_MYPY_FLAGS, *paths], cwd=scratch, check=True)


def _install(scratch: Path) -> None:
    # Delete the old libraries first. Overwriting a shared library in place would crash a running
    # master that has it mapped.
    shutil.rmtree(manifest.DIRECTORY, ignore_errors=True)
    built = scratch / "out"
    shutil.copytree(built / manifest.DIRECTORY.relative_to(manifest.ROOT), manifest.DIRECTORY)
    for name in manifest.MODULES:
        stub = built / f"{name.replace('.', '/')}{manifest.SUFFIX}"
        shutil.copy(stub, manifest.DIRECTORY / f"{name}{manifest.SUFFIX}")
    # Write the fingerprint file last, so that an interrupted build is never loaded.
    manifest.STAMP.write_text(manifest.fingerprint(scratch))


def ensure_built() -> str | None:
    """Build unless the last build is current. Return an error message on failure."""
    if not manifest.problem():
        return None
    if missing := missing_tool() or _missing_library():
        return f"cannot compile the master: it needs {missing}"
    sys.stderr.write("compiling the master, which takes about two minutes\n")
    try:
        with tempfile.TemporaryDirectory() as scratch:
            _compile(Path(scratch))
            _install(Path(scratch))
    except subprocess.CalledProcessError as error:
        return f"cannot compile the master: the build exited with status {error.returncode}"
    except OSError as error:
        return f"cannot compile the master: {error}"
    return None


if __name__ == "__main__":
    sys.exit(f"unexpected argument {sys.argv[1]!r}" if sys.argv[1:] else ensure_built())
