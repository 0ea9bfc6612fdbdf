"""Add the launchers of uv and of a Jupyter kernel to an environment."""

from __future__ import annotations

import json
import shlex
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from mesos_py.model.project_files import JUPYTER_DATA

_UV: Final = """\
#!/bin/sh
{defaults}
# `uv run` would install the versions of pyproject.toml, without the task's extras and pins.
case " $* " in
*" run "*) export UV_NO_SYNC=1 ;;
*) unset UV_NO_SYNC ;;
esac
exec {program} "$@"
"""
# A Jupyter server from another installation needs ipykernel, which few projects declare.
_KERNEL: Final = """\
"$0/python" -c 'import ipykernel' 2>/dev/null || "$0/uv" pip install -p "$0/python" ipykernel
exec "$0/python" -m ipykernel_launcher "$@"
"""


def add_uv(environment: Path, program: str, settings: Mapping[str, str]) -> None:
    """Add a `pip`, and a `uv` that has the build's settings, unless its caller sets them."""
    defaults = "\n".join(
        f'[ "${name}" ] || export {name}={shlex.quote(value)}' for name, value in settings.items()
    )
    path = environment / "bin/uv"
    # If the project depends on uv, this is a hard link, and writing to it would change the cache.
    path.unlink(missing_ok=True)
    path.write_text(_UV.format(defaults=defaults, program=shlex.quote(program)))
    path.chmod(0o755)
    # Without this, `pip install` would find the host's pip, and change another Python.
    for pip in (environment / "bin/pip", environment / "bin/pip3"):
        if not pip.exists():
            pip.write_text(f'#!/bin/sh\nexec {shlex.quote(str(path))} pip "$@"\n')
            pip.chmod(0o755)


def add_kernel(environment: Path) -> None:
    """Make the environment the default kernel of any Jupyter server that the task starts."""
    # ipykernel's own specification runs the server's Python, wherever that is installed.
    argv = ["/bin/sh", "-c", _KERNEL, str(environment / "bin"), "-f", "{connection_file}"]
    kernel = {
        "argv": argv,
        "display_name": "Python 3 (project)",
        "language": "python",
        "metadata": {"debugger": True},
    }
    folder = environment / JUPYTER_DATA / "kernels/python3"
    folder.mkdir(parents=True)
    (folder / "kernel.json").write_text(json.dumps(kernel))
