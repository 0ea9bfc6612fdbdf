"""The `mesos-py` entry point, which dispatches subcommands and maps errors to exit codes.

All subcommands, including built-in ones, are entry points in the `mesos_py.cli` group. Only the
invoked subcommand is imported.
"""

from __future__ import annotations

import importlib.util
import io
import os
import sys
import threading
from collections.abc import Sequence
from importlib.machinery import PathFinder
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final, NoReturn

import click

from mesos_py.base.address import PASSWORD_WARNING, has_password
from mesos_py.base.exit_codes import MEANING, Exit, of_error
from mesos_py.base.plugins import entry_points, resolve
from mesos_py.base.spelling import did_you_mean
from mesos_py.cli import process
from mesos_py.cli.summaries import SECTIONS, SUMMARIES
from mesos_py.errors import InvalidValue, MesosPyError
from mesos_py.version import VERSION

if TYPE_CHECKING:
    from importlib.metadata import EntryPoint

    from click.shell_completion import CompletionItem

GROUP: Final = "mesos_py.cli"
OWN_DISTRIBUTION: Final = "mesos-py"
DEBUG_VARIABLE: Final = "MESOS_PY_DEBUG"

# The commands that scripts call in loops. They are found without reading the entry points, keep
# garbage collection paused until they open a client, and end with `process.exit_now`. A command
# that runs a user's Python code in this process must not be listed.
FREQUENT: Final = {
    "agents": "mesos_py.cli.commands.cluster.agents:command",
    "queue": "mesos_py.cli.commands.cluster.queue:command",
    "explain": "mesos_py.cli.commands.cluster.explain:command",
    "frameworks": "mesos_py.cli.commands.cluster.frameworks:command",
    "job": "frameworks.jobs.cli.group:command",
    "kill": "mesos_py.cli.commands.tasks.kill:command",
    "logs": "mesos_py.cli.commands.tasks.logs:command",
    "offers": "mesos_py.cli.commands.cluster.offers:command",
    "roles": "mesos_py.cli.commands.resources.roles:command",
    "run": "frameworks.jobs.cli.run.command:command",
    "signal": "mesos_py.cli.commands.tasks.signal:command",
    "tasks": "mesos_py.cli.commands.tasks.tasks:command",
    "teardown": "mesos_py.cli.commands.cluster.teardown:command",
    "usage": "mesos_py.cli.commands.tasks.usage:command",
}


class Commands(click.Group):
    """A click group that imports subcommands lazily from entry points."""

    # Whether the invoked subcommand is in FREQUENT.
    is_frequent = False

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted({entry.name for entry in entry_points(group=GROUP)})

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        found = []
        if cmd_name not in FREQUENT:
            found = [each for each in entry_points(group=GROUP) if each.name == cmd_name]
            if not found:
                return None
        try:
            return _load(cmd_name, found)
        except InvalidValue as error:
            return _broken_command(cmd_name, error)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            found = super().resolve_command(ctx, args)
            self.is_frequent = found[0] in FREQUENT
            if not self.is_frequent:
                process.resume_gc()
            # The daemons log this warning themselves, in their log format.
            if found[0] not in ("master", "agent") and any(map(has_password, args)):
                click.echo(f"mesos-py: warning: {PASSWORD_WARNING}", err=True)
            return found
        except click.UsageError as error:
            hint = did_you_mean(args[0], self.list_commands(ctx))
            if args[0] in getattr(self.get_command(ctx, "job"), "commands", ()):
                hint = f"; did you mean 'job {args[0]}'?"
            if not hint or error.message.startswith("No such option"):
                raise
            raise click.UsageError(f"no such command {args[0]!r}{hint}", ctx) from None

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        from click.shell_completion import CompletionItem

        found = [
            CompletionItem(name, help=SUMMARIES.get(name))
            for name in self.list_commands(ctx)
            if name.startswith(incomplete)
        ]
        return found + click.Command.shell_complete(self, ctx, incomplete)

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except BrokenPipeError:
            from mesos_py.cli.output import discard_stdout

            discard_stdout()
            raise click.exceptions.Exit(Exit.NO_READER) from None

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        available = self.list_commands(ctx)
        for title, part in SECTIONS.items():
            built_in = [(name, text) for name, text in part.items() if name in available]
            if built_in:
                with formatter.section(title):
                    formatter.write_dl(built_in)
        plugins = [(name, self._summary(ctx, name)) for name in available if name not in SUMMARIES]
        if plugins:
            with formatter.section("Plug-ins"):
                formatter.write_dl(plugins)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Exit codes"):
            formatter.write_dl([(str(int(code)), text) for code, text in MEANING.items()])

    def _summary(self, ctx: click.Context, name: str) -> str:
        command = self.get_command(ctx, name)
        return command.get_short_help_str(60) if command is not None else ""


def _load(name: str, found: list[EntryPoint]) -> click.Command:
    # Finding an entry point's distribution reads files, so do it only on a name conflict.
    own = FREQUENT | {
        each.name: each.value
        for each in found
        if len(found) == 1 or (each.dist is not None and each.dist.name == OWN_DISTRIBUTION)
    }
    import_own_package(own.get(name, "").partition(".")[0])
    command: object = resolve(GROUP, own, name)
    if not isinstance(command, click.Command):
        raise InvalidValue(GROUP, name, "is not a click command")
    return command


def import_own_package(name: str) -> None:
    """Import one of our top-level packages even if PYTHONPATH has a module of that name."""
    if name not in ("agent", "master", "frameworks") or name in sys.modules:
        return
    spec = PathFinder.find_spec(name, [str(Path(__file__).parents[2])])
    if spec is not None and spec.loader is not None:
        module = sys.modules[name] = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)


def _broken_command(name: str, error: InvalidValue) -> click.Command:
    def callback(**_: object) -> NoReturn:
        raise MesosPyError(f"the command {name!r} is broken: {error.reason}") from error

    return click.Command(
        name,
        callback=callback,
        params=[click.Argument(["args"], nargs=-1, type=click.UNPROCESSED)],
        add_help_option=False,
        short_help=f"(broken: {error.reason})",
        context_settings={"ignore_unknown_options": True},
    )


@click.command(cls=Commands, context_settings={"help_option_names": ["-h", "--help"]})
@click.version_option(VERSION, message="mesos-py %(version)s")
@click.option(
    "--identity",
    metavar="DIR",
    help="Credentials and defaults for a secure cluster.  [environment: MESOS_PY_IDENTITY]",
)
def group(identity: str | None = None) -> None:
    """Share a research group's GPU servers, and run services and Mesos frameworks.

    \b
    Examples:
      mesos-py local --port 5060          # start a cluster on this machine
      mesos-py run -n 3 hostname          # run a command three times
      mesos-py shell --gpus 1             # open a shell with a GPU
      mesos-py queue                      # see what runs and what waits
      mesos-py job apply web.toml --wait  # deploy a service

    Clients find the master through --master or MESOS_PY_MASTER: host:port, a comma-separated list,
    or zk://host:port,.../path. The default is the identity's master, or 127.0.0.1:5060.
    """
    if identity is not None:
        # Frameworks start further clients in child processes.
        os.environ["MESOS_PY_IDENTITY"] = str(Path(identity).expanduser().absolute())


def main(args: Sequence[str] | None = None) -> NoReturn:
    """Run the command line and exit the process."""
    # Silence gRPC's native logging; failures are raised as exceptions anyway.
    os.environ.setdefault("GRPC_VERBOSITY", "NONE")
    process.pause_gc()
    # Names in the cluster may not be representable in the terminal's encoding.
    if isinstance(sys.stdout, io.TextIOWrapper) and sys.stdout.encoding.lower() != "utf-8":
        sys.stdout.reconfigure(errors="backslashreplace")
    _buffer_stdout()
    code = run(args)
    # Garbage collection is still paused after --help or --version.
    process.resume_gc()
    sys.exit(code)


def script() -> NoReturn:
    """Run `main` as the `mesos-py` console script.

    No caller needs to catch SystemExit here, so frequent commands can skip interpreter shutdown.
    """
    try:
        main()
    except SystemExit as ended:
        # Use `exit_now` only if no other non-daemon thread runs, because it does not join threads.
        is_alone = sum(not each.daemon for each in threading.enumerate()) == 1
        if group.is_frequent and is_alone and isinstance(ended.code, int):
            process.exit_now(ended.code)
        raise


def run(args: Sequence[str] | None = None) -> int:
    """Run one command and return its exit code, printing any error as a single line."""
    _reopen_closed_streams()
    try:
        result = group.main(args, prog_name="mesos-py", standalone_mode=False)
        sys.stdout.flush()
        return result if isinstance(result, int) else Exit.OK
    except click.Abort, KeyboardInterrupt:
        return Exit.INTERRUPTED
    except click.exceptions.NoArgsIsHelpError as error:
        error.show()
        return Exit.USAGE
    except click.ClickException as error:
        return _fail(error, error.format_message().rstrip(".") + _hint(error), error.exit_code)
    except MesosPyError as error:
        return _fail(error, error.message, of_error(error))
    except OSError as error:
        from mesos_py.cli.output import drop_unwritable_output

        drop_unwritable_output()
        where = f"{error.filename}: " if error.filename else ""
        return _fail(error, f"{where}{error.strerror or error}", Exit.NEGATIVE)
    except Exception as error:
        wrong = _find_non_utf8(sys.argv[1:] if args is None else args)
        if wrong is not None and isinstance(error, UnicodeEncodeError):
            return _fail(error, f"argument: {wrong!a}: must be UTF-8", Exit.USAGE)
        variable = next(
            (name for name, value in os.environ.items() if _find_non_utf8([value])), None
        )
        if variable is not None and isinstance(error, UnicodeEncodeError):
            return _fail(error, f"environment variable {variable}: must be UTF-8", Exit.USAGE)
        text = (
            f"internal error: {type(error).__name__}: {error} (set {DEBUG_VARIABLE}=1 for a "
            "traceback)"
        )
        return _fail(error, text, Exit.INTERNAL)


def _buffer_stdout() -> None:
    """Undo PYTHONUNBUFFERED, with which Python silently drops the rest of a partial write."""
    out = sys.stdout
    if isinstance(out, io.TextIOWrapper) and isinstance(out.buffer, io.FileIO):
        sys.stdout = os.fdopen(
            out.fileno(), "w", buffering=1, encoding=out.encoding, errors=out.errors, closefd=False
        )


def _reopen_closed_streams() -> None:
    """Replace closed standard streams (such as after `<&-`) with /dev/null."""
    for name, mode in {"stdin": "r", "stdout": "w", "stderr": "w"}.items():
        if getattr(sys, name) is None:
            setattr(sys, name, os.fdopen(os.open(os.devnull, os.O_RDWR), mode))


def _find_non_utf8(args: Sequence[str]) -> str | None:
    """Return the first argument that is not valid UTF-8, or None."""
    return next((each for each in args if any("\ud800" <= c <= "\udfff" for c in each)), None)


def _fail(error: Exception, text: str, code: int) -> int:
    if os.environ.get(DEBUG_VARIABLE, "") not in ("", "0"):
        import traceback

        traceback.print_exception(error)
    click.echo(f"mesos-py: error: {' '.join(text.split())}", err=True)
    return code


def _hint(error: click.ClickException) -> str:
    context = getattr(error, "ctx", None)
    if not isinstance(context, click.Context):
        return ""
    return f" (see {context.command_path} --help)"
