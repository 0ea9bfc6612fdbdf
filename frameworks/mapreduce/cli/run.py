"""The `mesos-py mapreduce run` command, which submits a job and waits for it."""

from __future__ import annotations

import os
import time
from typing import Any, Final

import click

from frameworks.mapreduce.cli.options import target_of, target_options
from frameworks.mapreduce.client import streaming_options
from frameworks.mapreduce.client.streaming_options import HelpRequested
from mesos_py.base.master_address import MASTER_VARIABLE
from mesos_py.errors import InvalidValue

# mesos-py options that take a value. Other "--" arguments may be Hadoop options.
_VALUE_OPTIONS: Final = ("--local", "--master", "--tracker", "--state", "--role")
_FLAGS: Final = ("--quiet", "--help")


class _Command(click.Command):
    """A command that hides Hadoop options from click, which would read -help as -h -e -l -p."""

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        ours, hadoop_args = split_args(args)
        ctx.meta["hadoop"] = hadoop_args
        return super().parse_args(ctx, ours)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        formatter.write("\n" + streaming_options.usage() + "\n")
        formatter.write("\nProperties for -D: see -info.\n")


def split_args(args: list[str]) -> tuple[list[str], list[str]]:
    """Split interleaved arguments into mesos-py options and Hadoop options."""
    ours: list[str] = []
    hadoop_args: list[str] = []
    rest = list(args)
    while rest:
        arg = rest.pop(0)
        name, equals, _ = arg.partition("=")
        if name in _FLAGS or arg == "-h":
            ours.append(arg)
        elif name in _VALUE_OPTIONS:
            ours.append(arg)
            if not equals and rest:
                ours.append(rest.pop(0))
        else:
            hadoop_args.append(arg)
            option = streaming_options.OPTIONS.get(arg) or streaming_options.OPTIONS.get(arg[1:])
            if option is not None and option.value and rest:
                hadoop_args.append(rest.pop(0))
    return ours, hadoop_args


@click.command(
    cls=_Command,
    short_help="Run a job and wait for it.",
    options_metavar="[OPTIONS] -input PATH -output PATH -mapper COMMAND [-reducer COMMAND] ...",
)
@target_options
@click.option("--quiet", is_flag=True, help="Print only warnings and failures.")
@click.pass_context
def command(ctx: click.Context, /, quiet: bool, **where: Any) -> int:
    """Run a job and show its progress until it finishes.

    Exits with 0 on success, 1 on failure and 2 for invalid arguments. Ctrl-C kills the job (exit
    code 130); a second Ctrl-C exits without waiting.
    """
    try:
        options = streaming_options.parse(ctx.meta["hadoop"])
    except HelpRequested as wanted:
        click.echo(str(wanted))
        return 0
    from frameworks.mapreduce import api, conf
    from frameworks.mapreduce.cli.display import choose_display
    from frameworks.mapreduce.client import submission
    from frameworks.mapreduce.client.watch import interrupts, watch
    from mesos_py.cli.options import naming_the_default
    from mesos_py.telemetry import logs

    logs.setup("info" if options.verbose else "error")
    for warning in options.warnings:
        click.echo(f"mesos-py: warning: {warning}", err=True)
    given = where["master"] or os.environ.get(MASTER_VARIABLE)
    target = target_of(where)
    if options.background and target.tracker is None:
        raise InvalidValue(
            "-background", "", "needs --tracker: the job would stop when this process exits"
        )
    for name in options.conf if target.local is not None else ():
        if name == conf.SLOTS.name or name.startswith("mesos.opportunistic."):
            click.echo(f"mesos-py: warning: {name} has no effect with --local", err=True)
    programs = submission.commands(options)
    display = choose_display(quiet=quiet, now_s=time.time)
    with interrupts() as signals:
        with naming_the_default(given), api.start(options, programs, target) as job:
            if options.background:
                click.echo(job.job_id)
                return 0
            if job.resumed_by and not quiet:
                display.note(f"if this process dies, resume with: {job.resumed_by}")
            view = watch(job, display, signals)
    if signals.numbers and (view is None or view.state != "succeeded"):
        return 128 + signals.numbers[0]
    return 0 if view is not None and view.state == "succeeded" else 1
