"""The command that starts a worker, and the code that the client sends for it to run.

A worker needs only Python's standard library. The supervisor's source is part of the task, and the
larger source of the runner and cloudpickle follows over the connection. On the worker, the package
has a private name, so that a call can import an installed mesos-py of any release.
"""

from __future__ import annotations

import base64
import functools
import json
import os
import re
import shlex
import sys
import zlib
from importlib import resources
from typing import Any, Final

from mesos_py.errors import InvalidValue
from mesos_py.futures import pickling
from mesos_py.futures.wire import CODE_DIRECTORY, WORKER_PACKAGE

CODE_VARIABLE: Final = "MESOS_PY_FUTURES_CODE"
_VERSION: Final = f"{sys.version_info.major}.{sys.version_info.minor}"
# These modules may import only each other, the standard library and, in the runner, cloudpickle.
_SUPERVISOR: Final = (
    "base/syscalls",
    "futures/module_store",
    "futures/supervisor",
    "futures/wire",
    "streams/keepalive",
)
_RUNNER: Final = ("base/prctl", "futures/pickling", "futures/runner", "futures/versions")

# The arguments are the client's interpreter, the bootstrap script and the client's Python version.
_FIND_PYTHON: Final = """\
found=
for python in "$1" ${MESOS_PY_AGENT_PYTHON:+"$MESOS_PY_AGENT_PYTHON"} "python$3" python3; do
    version=$("$python" -V 2>&1) || version="missing or not executable"
    case $version in *"Python $3."*) exec "$python" -c "$2" "$3" ;; esac
    found="$found$python is $version, "
done
echo "no compatible Python: ${found}but the client has $3; install it, or pass python=" >&2
exit 1
"""
# This script runs on any Python version, so that it can report a mismatch. It removes the current
# directory from sys.path, so that uploads cannot shadow the standard library. An image may start
# outside the sandbox. A task without an image starts in the sandbox, but its user may be unable to
# enter the parent directories, and then needs the path in /proc.
_BOOTSTRAP: Final = f"""\
import sys
sys.path[:] = filter(None, sys.path)
found = "%d.%d" % sys.version_info[:2]
if found != sys.argv[1]:
    sys.exit("%s is Python %s, but the client has %s" % (sys.executable, found, sys.argv[1]))
import base64, json, os, pathlib, zlib
try:
    os.chdir(os.environ["MESOS_SANDBOX"])
    sandbox = pathlib.Path.cwd()
except PermissionError:
    sandbox = pathlib.Path("/proc/%d/cwd" % os.getpid())
code = sandbox / "{CODE_DIRECTORY}"
for name, text in json.loads(zlib.decompress(base64.b64decode(os.environ.pop("{CODE_VARIABLE}")))):
    (code / name).parent.mkdir(parents=True, exist_ok=True)
    (code / name).write_bytes(text.encode())
sys.path.insert(0, str(code))
from {WORKER_PACKAGE}.futures.supervisor import main
main(sandbox)
"""


def python_command(python: object) -> list[str]:
    """Convert the `python` argument to the words of a command. Raises InvalidValue."""
    words: list[Any] = list(python) if isinstance(python, list | tuple) else [python]
    # Do not split a path with spaces, such as "/opt/my env/bin/python".
    if isinstance(python, str) and not re.fullmatch(r"\.*/.*/\S+", python):
        try:
            words = shlex.split(python)
        except ValueError:
            words = []
    if not words or not all(isinstance(each, str | os.PathLike) for each in words):
        raise InvalidValue("python", python, 'must be a path, or a command such as "uv run python"')
    return [os.fspath(each) for each in words]


def command(python: list[str]) -> list[str]:
    """Return a worker's command line. If `python` is empty, the command searches the agent."""
    if python:
        return [*python, "-c", _BOOTSTRAP, _VERSION]
    return ["/bin/sh", "-c", _FIND_PYTHON, "sh", sys.executable, _BOOTSTRAP, _VERSION]


@functools.cache
def supervisor_code() -> str:
    """Return the value of `CODE_VARIABLE`."""
    return base64.b64encode(zlib.compress(json.dumps(_sources(_SUPERVISOR)).encode())).decode()


@functools.cache
def runner_code() -> list[bytes]:
    """Return the chunks of a CODE message."""
    files = {path: text.encode() for path, text in _sources(_RUNNER)}
    for each in resources.files("cloudpickle").iterdir():
        if each.name.endswith(".py"):
            files[f"cloudpickle/{each.name}"] = each.read_bytes()
    return pickling.dump(files)


def _sources(modules: tuple[str, ...]) -> list[tuple[str, str]]:
    found = []
    for name in modules:
        text = (resources.files("mesos_py") / f"{name}.py").read_text("utf-8")
        text = text.replace("\nfrom mesos_py.", f"\nfrom {WORKER_PACKAGE}.")
        found.append((f"{WORKER_PACKAGE}/{name}.py", text))
    return found
