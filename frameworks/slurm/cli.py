"""The `mesos-py slurm` command, which installs the Slurm-compatible commands."""

import os
import shlex
import sys
from pathlib import Path

import click

from frameworks.slurm.commands.main import COMMANDS
from frameworks.slurm.node import shells
from frameworks.slurm.node.host import ROOT
from mesos_py.errors import InvalidValue

_MARK = "# Written by `mesos-py slurm install`."
# Linux before 5.1 truncates a shebang line that is longer than this.
_MAX_SHEBANG = 127


@click.group("slurm")
def command() -> None:
    """Use Slurm's commands on this cluster."""


def _program(name: str) -> str:
    # -E makes Python ignore the user's PYTHONPATH and PYTHONHOME, which could break these commands.
    start = f"#!{sys.executable} -EPXutf8"
    if len(os.fsencode(start)) > _MAX_SHEBANG or len(start.split()) > 2:
        start = f"#!/bin/sh\n'''exec' {shlex.quote(sys.executable)} -EPXutf8 \"$0\" \"$@\"\n' '''"
    return (
        f"{start}\n{_MARK}\nimport sys\nsys.path.append({ROOT!r})\n"
        f"from frameworks.slurm.commands.main import main\nmain({name!r})\n"
    )


@command.command()
@click.argument("directory", metavar="DIR", type=click.Path(file_okay=False, path_type=Path))
def install(directory: Path) -> None:
    """Write sbatch, srun, squeue and Slurm's other commands to DIR.

    Jobs use DIR and this Python installation, so both must have the same path on the agents.
    """
    paths = [directory / name for name in COMMANDS]
    try:
        for path in paths:
            if path.exists() and _MARK.encode() not in path.read_bytes():
                reason = f"already has a different {path.name}; choose another directory"
                raise InvalidValue("DIR", str(directory), reason)
        directory.mkdir(parents=True, exist_ok=True)
        for path in paths:
            # Replace the file atomically, because running jobs may call the command at any moment.
            draft = path.with_name(f".{path.name}.{os.getpid()}")
            draft.write_text(_program(path.name), encoding="utf-8")
            draft.chmod(0o755)
            draft.replace(path)
        code = shells.path_code(str(directory.resolve()))
        profile = directory / shells.PATH_FILE
        profile.write_bytes(os.fsencode(f"{_MARK}\ncase $BASHOPTS in *login*) {code};; esac\n"))
        profile.chmod(0o644)
    except OSError as error:
        raise InvalidValue("DIR", str(directory), f"cannot be written: {error.strerror}") from None
    click.echo(f"Wrote {', '.join(COMMANDS)}. To use them:")
    click.echo(f'  export PATH={shlex.quote(str(directory.resolve()))}:"$PATH"')
