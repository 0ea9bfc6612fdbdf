"""The `mesos-py shell` command, which starts a persistent shell or returns to one."""

from __future__ import annotations

import copy
import os
from pathlib import Path
from typing import Any, Final

import click
from click.core import ParameterSource

from frameworks.jobs.cli.run import defaults, here, projects
from frameworks.jobs.cli.run.command import command as run_command
from frameworks.jobs.cli.run.sizes import size_defaults
from mesos_py.cli import completers
from mesos_py.cli.access.scripts import script
from mesos_py.cli.summaries import SUMMARIES
from mesos_py.cli.workdir_option import as_path
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.errors import InvalidValue, Refused
from mesos_py.model import entry_scripts
from mesos_py.model.work_names import NUMBER

_SECTIONS: Final = {
    "Shell": "--name --detach --time-limit --chdir --env --user --kill-grace",
    "Resources": "--cpus --mem --disk --gpus --resource --rlimit",
    "Scheduling": "--role --priority --host",
    "Notifications": "--notify --notify-on --notify-via",
    "Files and secrets": "--project --here --upload --upload-exclude --uri --volume --output "
    "--from --secret-env --secret-file",
    "Container and network": "--image --pull --registry-config --network --own-network",
}
# How the options differ from those of `run`.
_CHANGES: Final[dict[str, dict[str, str]]] = {
    "name": {"default": "shell", "help": "Name by which to return.  [default: shell]"},
    "detach": {"help": "Print the new shell's number instead of attaching to it."},
    "time_limit_s": {
        "help": "End the shell after this time.  [default: 8h, or the role's if less]"
    },
    "chdir": {"help": "Directory on the agent.  [default: the current one, or else your home]"},
    "outputs": {"help": "A file, folder or pattern for `cp` and --from to take. Repeatable."},
    "kill_grace_s": {"help": "Time that programs get to exit at the time limit.  [default: 10s]"},
    "image": {"help": "OCI or Docker image to run the shell in, on runc."},
    "registry_config": {
        "help": "With --image: a Docker config.json with credentials for the pull."
    },
    "own_network": {"help": "Use a private network, with its own ports."},
}
# The least default of `run` would not hold an editor's server or a notebook.
_LEAST_MEM_MB: Final = 1024


def _options_of_run() -> list[click.Parameter]:
    wanted = {"--master", *" ".join(_SECTIONS.values()).split()}
    options = [copy.copy(each) for each in run_command.params if wanted.intersection(each.opts)]
    for each in options:
        settings = vars(each)
        settings["help"] = settings["help"].replace(" per instance", "")
        settings.update(_CHANGES.get(each.name or "", {}))
    return options


@click.command(
    cls=SectionedCommand,
    sections=_SECTIONS,
    params=_options_of_run(),
    short_help=SUMMARIES["shell"],
)
@click.argument("work", metavar="[NAME]", required=False, shell_complete=completers.live_tasks)
@click.pass_context
def command(ctx: click.Context, /, master: str | None, work: str | None, **given: Any) -> int:
    """Start a shell on the cluster, or return to the shell with this NAME or number.

    \b
    Examples:
      mesos-py shell --name dev --gpus 1 --mem 32GB  # a new shell
      mesos-py shell dev                             # return to it

    The shell keeps running if you close the terminal, lose the network, or type Enter ~ and a
    period. It ends, with everything in it, when you type `exit` or at its time limit.

    Exits with the shell's exit code, with 0 if you leave it running, with 124 at the time limit,
    and with 4 if the shell could not start, or was lost or preempted.
    """
    for each in ctx.command.params if work is not None else ():
        name = each.name or ""
        if name in given and ctx.get_parameter_source(name) is ParameterSource.COMMANDLINE:
            hint = f"to start one with this name, write --name {work}"
            raise click.UsageError(f"{each.opts[-1]} applies only to a new shell; {hint}")
    if NUMBER.fullmatch(given["name"]):
        raise InvalidValue("--name", given["name"], "must not look like a submission number")
    if not given["detach"]:
        if os.name != "posix":
            raise Refused("attaching needs a Unix terminal; on Windows, use WSL")
        if not os.isatty(0):
            hint = "use --detach, and run commands with `mesos-py exec`"
            raise InvalidValue("shell", "stdin", f"is not a terminal; {hint}")
    from frameworks.jobs.cli.submissions.shells import open_shell

    if work is None:
        given |= defaults.of_project(given, has_terminal=True, is_gang=False)
        given |= here.resolved(given)
        given |= projects.resolved(given)
        given |= size_defaults(master, given, _LEAST_MEM_MB)
    return open_shell(master, work, as_run_options(given))


def as_run_options(given: dict[str, Any]) -> dict[str, Any]:
    """Return the options with which `run` would start the shell."""
    options = run_command.make_context("run", ["unused"]).params | given
    names = {each.partition("=")[0] for each in (*given["env"], *given["secret_env"])}
    if "TERM" not in names:
        options["env"] += (f"TERM={_terminal_type()}",)
    if "PATH" in names:
        options["env"] += ("MESOS_PY_KEEP_PATH=1",)
    if given["project"] or given["here"]:
        options["env"] += ("MESOS_PY_PROJECT=1",)
    change, directory = 'cd -- "$1" 2>/dev/null', "."
    if given["image"]:
        options["containerizer"] = "runc"
    elif given["chdir"] is not None:
        options["chdir"] = None
        top, _, rest = given["chdir"].partition("/")
        directory = as_path("--chdir", f"./{rest}" if top == "~" else given["chdir"])
        # A missing directory ends a new shell, but not a later `exec`, which has another $0.
        change = "cd; " * (top == "~") + 'cd -- "$1" || [ "$0" = sh ] || exit 126'
    has_files = any(
        options[key] for key in ("project", "uploads", "uris", "outputs", "outputs_from")
    ) or (given["volumes"] and not given["image"])
    if given["chdir"] is None and not has_files:
        # An image's WORKDIR is a better default than the empty home directory in the image.
        change += "" if given["image"] else " || cd 2>/dev/null"
        directory = _current_directory()
    entry = f'{change}; shift\n{script("environment.sh")}exec "$@"'
    login = "/bin/sh", "-c", script("login.sh")
    return options | {"command": ("/bin/sh", "-c", entry, entry_scripts.NAME, directory, *login)}


def _terminal_type() -> str:
    # A script may create the shell, for a person to attach to later.
    own = os.environ.get("TERM", "")
    return "xterm-256color" if own in ("", "dumb") else own


def _current_directory() -> str:
    """Return the current directory, or /dev/null if the directory has no usable name."""
    try:
        directory = str(Path.cwd())
    except OSError:
        return "/dev/null"
    return directory if directory.isprintable() else "/dev/null"
