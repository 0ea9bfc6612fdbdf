"""The options of `mesos-py run` that are about the user's terminal, such as `-i` and `-t`."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator, Mapping
from pathlib import Path
from typing import Any, Final

import click

from frameworks.jobs.protocol import Json
from mesos_py.cli.window_size import window_size
from mesos_py.errors import InvalidValue

_NEED_A_TERMINAL: Final = {
    "interactive": "--interactive",
    "tty": "--tty",
    "prefix": "--prefix",
    "failover_timeout_s": "--failover-timeout",
}
_INSTEAD: Final = {
    "interactive": "; send input with --upload",
    "tty": "; use `mesos-py shell --detach`",
    "prefix": "; pass it to `mesos-py logs`",
}
# The maximum number of instances with `-i`. Each instance's stdin needs separate calls to the
# master.
MAX_STDIN_INSTANCES: Final = 1000
DEFAULT_SHELL: Final = ("command -v bash >/dev/null && exec bash; exec sh",)


def command_or_shell(
    context: click.Context, parameter: click.Parameter, words: tuple[str, ...]
) -> tuple[str, ...]:
    """Return COMMAND or its default. COMMAND is optional only with `-it` or `--image`."""
    if words:
        return words
    if context.params.get("interactive") is True and context.params.get("tty") is True:
        return DEFAULT_SHELL
    if isinstance(context.params.get("image"), str):
        return ()
    raise click.MissingParameter(ctx=context, param=parameter, param_hint="'COMMAND...'")


def check(options: Mapping[str, Any]) -> None:
    """Raise an error if the options about the terminal conflict with other options."""
    for key, flag in _NEED_A_TERMINAL.items() if options["detach"] else ():
        if options[key] is not None and (options[key] is not False or key == "prefix"):
            advice = _INSTEAD.get(key, "")
            raise click.UsageError(f"{flag} cannot be used with --detach{advice}")
    if options["tty"] and options["pipe"]:
        raise InvalidValue("--pipe", True, "cannot be used with -t")
    if not options["interactive"]:
        return
    if os.name != "posix":
        raise InvalidValue("--interactive", True, "is not supported on this platform")
    if options["instances"] > MAX_STDIN_INSTANCES:
        reason = f"must be at most {MAX_STDIN_INSTANCES} with -i; use --upload instead"
        raise InvalidValue("--instances", options["instances"], reason)
    if options["tty"]:
        for name, default in (("instances", 1), ("retry", 0), ("prefix", False)):
            if options[name] not in (default, None):
                raise InvalidValue(f"--{name}", options[name], "cannot be used with -it")
        if not os.isatty(0):
            raise InvalidValue("-it", "stdin", "is not a terminal; use -i alone")
    elif options["pipe"] is False:
        raise InvalidValue("--no-pipe", True, "cannot be used with -i")


def fields_of(options: Mapping[str, Any]) -> Json:
    """Return the job's fields that follow from -i and -t, unless other options set them."""
    if not (options["interactive"] or options["tty"]):
        return {}
    # Lent CPUs would make the command sluggish.
    fields = {"interactive": True, "pausable": False}
    # A new task of a session would get the keystrokes that were meant for the old one.
    return fields | {"rerun": False} if options["interactive"] and options["tty"] else fields


def variables_of(options: Mapping[str, Any]) -> dict[str, str]:
    """Return the environment variables that a task with a terminal needs."""
    return {"TERM": os.environ.get("TERM", "xterm")} if options["tty"] else {}


def attachment_of(options: Mapping[str, Any]) -> Json:
    """Return the `attach` table of the request for a run that this client follows."""
    attach: Json = {"stdin": options["interactive"]}
    if options["tty"]:
        attach["tty"] = list(window_size())
    if options["failover_timeout_s"] is not None:
        attach["lease"] = options["failover_timeout_s"]
    return attach


@contextlib.contextmanager
def warning_of_unread_stdin(program: str) -> Iterator[None]:
    """Warn once if stdin has data that the tasks will not get.

    The check runs before the `with` block, and again afterwards in case the producer is slow.
    """
    text = "warning: tasks do not get your stdin; add -i to forward it, or </dev/null"
    if warned := has_data(0) or _follows_in_pipeline():
        click.echo(f"{program}: {text}", err=True)
    yield
    if not warned and has_data(0):
        click.echo(f"{program}: {text}", err=True)


def _follows_in_pipeline() -> bool:
    """Return whether stdin is a pipe from a sibling process, as in a shell pipeline.

    A pipe from sshd or a CI runner does not count.
    """
    with contextlib.suppress(OSError):
        own, parent = os.fstat(0), os.getppid()
        if stat.S_ISFIFO(own.st_mode):
            for pid in Path(f"/proc/{parent}/task/{parent}/children").read_text().split():
                with contextlib.suppress(OSError):
                    if os.path.samestat(own, Path(f"/proc/{pid}/fd/1").stat()):
                        return True
    return False


def has_data(fd: int) -> bool:
    """Return whether a file, pipe or socket has unread data, without consuming any."""
    with contextlib.suppress(OSError, ImportError):
        found = os.fstat(fd)
        if stat.S_ISREG(found.st_mode):
            return os.lseek(fd, 0, os.SEEK_CUR) < found.st_size
        import fcntl
        import termios

        return not os.isatty(fd) and any(fcntl.ioctl(fd, termios.FIONREAD, bytes(4)))
    return False
