"""The `mesos-py job exec` command."""

from __future__ import annotations

from typing import Any

import click

from frameworks.jobs.cli.connection import complete_name, connect
from frameworks.jobs.cli.submissions import targets
from mesos_py.cli.commands.tasks.exec import execute, session_options
from mesos_py.cli.options import master_option, open_master, timeout_option
from mesos_py.errors import InvalidValue


class _OptionsAroundName(click.Command):
    """A click command that accepts options between NAME and `--`, and leaves COMMAND unparsed."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ctx.allow_interspersed_args = False
        rest = self.make_parser(ctx).parse_args(list(args))[0].get("command")
        if isinstance(rest, tuple) and rest and rest[0].startswith("-"):
            if "--" not in rest and rest != ("--help",) and not ctx.resilient_parsing:
                raise click.UsageError("put -- between the options and COMMAND", ctx)
            ctx.allow_interspersed_args = True
        return super().parse_args(ctx, args)


@click.command("exec", cls=_OptionsAroundName)
@session_options
@click.argument("name", shell_complete=complete_name)
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED)
@master_option
@timeout_option
def command(
    master: str | None, timeout_s: float, name: str, index: int | None, **options: Any
) -> int:
    """Run COMMAND in the container of an instance.

    \b
    Examples:
      mesos-py job exec web --index 2 -- cat app.conf
      mesos-py job exec db -it -- sh

    During an update, the command runs in the instance's ready task. Otherwise this works like
    `mesos-py exec`, and exits with the command's exit code.
    """
    from mesos_py.cli import instances

    if options["interactive"] and (word := options["command"][0]).isdecimal():
        raise InvalidValue("COMMAND", word, f"is not a program; write --index {word} instead of -i")
    with connect(master, timeout_s) as client:
        found = targets.resolve(client, name, live=True)
    with open_master(master, timeout_s) as operator:
        if found.match == "task":
            # Keep to this task, although its instance may have a second task during an update.
            found = found._replace(task_prefix=name)
        return execute(operator, lambda: instances.live_task(operator, found, index), **options)
