"""The `-i` and `-t` options of `mesos-py run`."""

from __future__ import annotations

import contextlib
import os
import stat
from collections.abc import Iterator
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.v1.types_pb2 import CommandInfo, ContainerInfo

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


def forwards_stdin(options: dict[str, Any]) -> bool:
    """Return whether `-i` is set. Raises InvalidValue if other options rule it out."""
    if not options.get("interactive"):
        return False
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
    return True


def with_terminal(
    to_run: CommandInfo, container: ContainerInfo | None, options: dict[str, Any]
) -> ContainerInfo | None:
    """Return the container to use. With `-t`, give it a terminal and set TERM for the command."""
    pipe = options.get("pipe")
    if not options.get("tty"):
        if pipe is False and options.get("interactive"):
            raise InvalidValue("--no-pipe", True, "cannot be used with -i")
        return container
    if pipe:
        raise InvalidValue("--pipe", True, "cannot be used with -t")
    from mesos_py.builders.containers import plain_container

    container = container if container is not None else plain_container()
    window = container.tty_info.window_size
    window.rows, window.columns = window_size()
    variables = to_run.environment.variables
    if all(each.name != "TERM" for each in variables):
        variables.add(name="TERM", value=os.environ.get("TERM", "xterm"))
    return container


def window_size() -> tuple[int, int]:
    """Return the rows and columns of the local terminal, or a default size if there is none."""
    if os.name == "posix":
        from mesos_py.cli.commands.tasks.terminal import size

        if (found := size(1, 0)) is not None and all(found):
            return found.lines, found.columns
    return 24, 80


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
