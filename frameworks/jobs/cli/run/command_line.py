"""The help of `mesos-py run`, and the checks that need its words as they were typed."""

from __future__ import annotations

from typing import Any, Final

import click

from frameworks.jobs.cli.run import help as layout
from mesos_py.config import fields
from mesos_py.config.help_sections import SectionedCommand
from mesos_py.model import argument_size

# Options such as --name and --output are left out, because many programs have them too.
_RARE_IN_PROGRAMS: Final = frozenset(
    {"--cpus", "--mem", "--disk", "--gpus", "--instances", "--time-limit", "--detach", "--grid"}
)


class RunCommand(SectionedCommand):
    """A command whose options end at the first word of the program to run."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, sections=layout.SECTIONS, **kwargs)
        self.params.append(
            click.Option(
                ["--help-all"],
                is_flag=True,
                is_eager=True,
                expose_value=False,
                callback=self._show_all,
                help="Show all options and exit.",
            )
        )

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(layout.BRIEF)
        with formatter.section("Options"):
            formatter.write_dl(list(layout.EVERYDAY.items()))

    def full_help(self, ctx: click.Context) -> str:
        """Return the text of --help-all."""
        formatter = ctx.make_formatter()
        super().format_help(ctx, formatter)
        return formatter.getvalue().rstrip("\n")

    def _show_all(self, ctx: click.Context, _: click.Parameter, is_given: bool) -> None:
        if is_given and not ctx.resilient_parsing:
            click.echo(self.full_help(ctx))
            ctx.exit()

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        typed = list(args)
        rest = super().parse_args(ctx, args)
        if ctx.resilient_parsing:
            return rest
        options, words = ctx.params, ctx.params["command"]
        if name := (options["name"] or "").strip():
            fields.new_name("--name", name)
        if options["shell"]:
            argument_size.check("COMMAND", " ".join(words))
        before = typed[: len(typed) - len(words)]
        if "--" not in before and not options["quiet"]:
            _note_late_options(before, words)
        return rest


def _note_late_options(before: list[str], words: tuple[str, ...]) -> None:
    given = {word.partition("=")[0] for word in before}
    late = dict.fromkeys(word.partition("=")[0] for word in words[1:])
    if names := ", ".join(name for name in late if name in _RARE_IN_PROGRAMS - given):
        advice = "put run's own options before the program, or write -- before it to hide this note"
        click.echo(f"mesos-py: note: passing {names} to the program; {advice}", err=True)
