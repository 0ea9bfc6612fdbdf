"""Click commands whose --help lists options or subcommands under several headings."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import click

# Maps each heading to the space-separated names of the options or subcommands under it.
Sections = Mapping[str, str]
_Row = tuple[str, str]


class SectionedCommand(click.Command):
    """A command whose --help groups options by section. Options without a section come last."""

    def __init__(self, *args: Any, sections: Sections, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.sections = sections

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows = {
            max(param.opts, key=len): row
            for param in self.get_params(ctx)
            if isinstance(param, click.Option) and (row := param.get_help_record(ctx))
        }
        write_sections(formatter, _arrange(rows, self.sections, "Other options"))


class SectionedGroup(click.Group):
    """A group whose --help lists subcommands by section. Unassigned subcommands come last."""

    def __init__(self, *args: Any, sections: Sections, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.sections = sections

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        rows = {
            name: (name, command.get_short_help_str(formatter.width))
            for name, command in self.commands.items()
            if not command.hidden
        }
        write_sections(formatter, _arrange(rows, self.sections, "Other commands"))


def write_sections(formatter: click.HelpFormatter, sections: Mapping[str, Iterable[_Row]]) -> None:
    """Write each heading with its rows, and skip headings that have no rows."""
    for heading, rows in sections.items():
        if listed := list(rows):
            with formatter.section(heading):
                formatter.write_dl(listed)


def _arrange(rows: Mapping[str, _Row], sections: Sections, last: str) -> dict[str, list[_Row]]:
    remaining = dict(rows)
    arranged = {
        heading: [remaining.pop(name) for name in names.split() if name in remaining]
        for heading, names in sections.items()
    }
    return {**arranged, last: list(remaining.values())}
