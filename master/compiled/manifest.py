"""The list of modules that mypyc compiles, the location of the build, and its on/off setting."""

from __future__ import annotations

import hashlib
import os
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from typing import Final

from mesos_py.errors import InvalidValue

# Set to "0" to neither build nor use compiled modules. Set to "1" to fail if they are unavailable.
VARIABLE: Final = "MESOS_PY_COMPILED"
# mypyc ships with mypy. The version is pinned, because only its generated code has been tested.
COMPILER: Final = "mypy==2.5.0"
ROOT: Final = Path(__file__).parents[2]
PACKAGES: Final = ("master", "mesos_py")
DIRECTORY: Final = Path(__file__).with_name("lib")
STAMP: Final = DIRECTORY / "fingerprint"
# The shared library with all the code. Each module has a small stub that loads it.
GROUP: Final = "master.compiled.lib.modules"
SUFFIX: Final = EXTENSION_SUFFIXES[0]

# The modules to compile. A class defined in one of them cannot be subclassed by uncompiled code.
MODULES: Final = frozenset(
    f"{package}.{name}"
    for package, names in {
        "master.allocator": "cycle holds roles sorter",
        "master.api": "stream_handler",
        "master.api.frontend": "channel child_links remote_links sockets",
        "master.api.http2": "connection flusher handlers limits stream tls",
        "master.api.runtime": "batch_encoding fair_queue leader_lease links shell",
        "master.core": "master scheduler_calls",
        "master.core.agents": "liveness",
        "master.core.frameworks": "status_updates",
        "master.core.offers": "accept launch_plan offer_lifecycle offer_metrics",
        "master.core.state": "cluster cluster_view encoded_events ledger offer_timeout records "
        "removal_limiter status_history",
        "master.core.tasks": "master_updates",
        "master.core.validation": "task_checks volume_checks",
        "master.history": "rows",
        "mesos_py.base": "ids timers",
        "mesos_py.resources": "vector",
        "mesos_py.security.authorization": "authorizer launches",
    }.items()
    for name in names.split()
)


def setting() -> bool | None:
    """Return True if compiled modules are required, False if disabled, and None if optional."""
    value = os.environ.get(VARIABLE, "")
    if value not in ("", "0", "1"):
        raise InvalidValue(VARIABLE, value, "must be 0, 1 or unset")
    return value == "1" if value else None


def sources(root: Path = ROOT) -> list[Path]:
    """List the source files that affect the build, including those with types and constants."""
    found: list[Path] = []
    for package in PACKAGES:
        for directory, below, names in os.walk(root / package):
            below[:] = sorted(set(below) - {"__pycache__", "node_modules"})
            found += (Path(directory, n) for n in sorted(names) if n.endswith((".py", ".pyi")))
    return found


def fingerprint(root: Path = ROOT) -> str:
    """Return a digest of the source and of this interpreter's binary interface."""
    digest = hashlib.sha256(SUFFIX.encode())
    for path in sources(root):
        digest.update(path.read_bytes())
    return digest.hexdigest()


def problem() -> str:
    """Return why there is no usable build, or "" if there is one."""
    try:
        if STAMP.read_text(errors="replace") != fingerprint():
            return "the source or the Python version has changed since the master was compiled"
    except FileNotFoundError:
        return "this installation was not compiled"
    except OSError as error:
        return f"the compiled modules cannot be checked: {error}"
    return ""
