"""The `mapreduce` command group, which imports subcommands lazily."""

from __future__ import annotations

import importlib
from typing import Any, Final

import click

from frameworks.mapreduce.extra import explain_missing_extra
from mesos_py.base.spelling import did_you_mean
from mesos_py.cli.summaries import SUMMARIES

# Command name -> (module, short help).
_COMMANDS: Final = {
    "run": ("run", "Run a job and wait for it."),
    "resume": ("resume", "Resume a job whose tracker has stopped."),
    "jobs": ("jobs", "List a tracker's jobs."),
    "status": ("status", "Show a job and its tasks."),
    "kill": ("kill", "Kill a job."),
    "history": ("history", "List finished jobs from a state directory."),
    "tracker": ("tracker", "Run a standalone job tracker."),
    "hadoop-home": ("home", "Create a HADOOP_HOME for tools that call `hadoop`."),
}


class _Group(click.Group):
    def list_commands(self, ctx: click.Context) -> list[str]:
        return list(_COMMANDS)

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in _COMMANDS:
            return None
        with explain_missing_extra():
            module = importlib.import_module(f"frameworks.mapreduce.cli.{_COMMANDS[cmd_name][0]}")
        found: click.Command = module.command
        return found

    def invoke(self, ctx: click.Context) -> Any:
        with explain_missing_extra():
            return super().invoke(ctx)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        hint = did_you_mean(args[0], _COMMANDS)
        if args[0] not in _COMMANDS and not args[0].startswith("-") and hint:
            raise click.UsageError(f"no such command {args[0]!r}{hint}", ctx)
        return super().resolve_command(ctx, args)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        with formatter.section("Commands"):
            formatter.write_dl([(name, text) for name, (_, text) in _COMMANDS.items()])


@click.command(cls=_Group, short_help=SUMMARIES["mapreduce"])
def command() -> None:
    """Run MapReduce jobs with programs that read lines and write key-TAB-value.

    Jobs take Hadoop Streaming options:

    \b
    mesos-py mapreduce run --local 2 -input books -output counts \\
        -mapper words.py -reducer sum.py -file words.py -file sum.py
    """
