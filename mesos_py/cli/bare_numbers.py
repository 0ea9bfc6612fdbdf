"""Notes about option values without a unit that were probably meant in another unit.

Each function returns the value unchanged, so that it can be the callback of an option.
"""

from __future__ import annotations

import re
from typing import Final

import click

# People ask for 8 or 64 gigabytes far more often than for as many megabytes.
MAX_DOUBTFUL_MB: Final = 64
_BARE: Final = re.compile(r" *[0-9]+(\.[0-9]+)? *")


def note_size(ctx: click.Context, param: click.Parameter, given: object) -> object:
    """Say that a small number without a unit means megabytes."""
    if 0 < (number := _bare_number(given)) <= MAX_DOUBTFUL_MB:
        _note(ctx, param, f"{number:g} means {number:g} MB; for gigabytes, write {number:g}GB")
    return given


def note_time_limit(ctx: click.Context, param: click.Parameter, given: object) -> object:
    """Say that a time limit without a unit means seconds, because Slurm reads it as minutes."""
    if _bare_number(given):
        text = str(given).strip()
        _note(ctx, param, f"{text} means {text} seconds; for minutes, write {text}m")
    return given


def _bare_number(given: object) -> float:
    return float(given) if isinstance(given, str) and _BARE.fullmatch(given) else 0.0


def _note(ctx: click.Context, param: click.Parameter, text: str) -> None:
    source = ctx.get_parameter_source(param.name or "")
    if source is click.core.ParameterSource.DEFAULT or ctx.resilient_parsing:
        return
    if not ctx.params.get("quiet"):
        name = param.opts[-1] if isinstance(param, click.Option) else param.human_readable_name
        click.echo(f"mesos-py: note: {name} {text}", err=True)
