"""Input and output of `mesos-py job import`."""

from __future__ import annotations

import os
import time
from collections.abc import Sequence
from pathlib import Path
from shlex import quote
from typing import Final

import click

from frameworks.jobs.cli import display, job_file, toml_output
from frameworks.jobs.marathon.convert.documents import Conversion
from frameworks.jobs.marathon.convert.report import Report, without_indices
from frameworks.jobs.protocol import Json
from mesos_py.base.atomic_files import write_atomically
from mesos_py.base.exit_codes import Exit
from mesos_py.base.human_units import counted
from mesos_py.cli.output import printable
from mesos_py.config import textfiles
from mesos_py.errors import InvalidValue, shown

MAX_INPUT_BYTES: Final = 64 << 20
_MAX_NAMES: Final = 3


def run(file: str, source: str | None, drop: Sequence[str], output: str | None, force: bool) -> int:
    """Convert a file, and return the exit code. Raises InvalidValue."""
    text = job_file.read_text(file, MAX_INPUT_BYTES)
    content, repeated = textfiles.parse_json_with_repeats("FILE", text, source=file)
    result = Conversion(content, now_s=time.time(), source=source, drop=drop)
    for key in repeated:
        display.say(f"warning: an object repeats the key {shown(key)}; using the last value")
    _show_warnings(result, drop)
    if any(report.refusals for _, report in result.reports):
        _show_refusals(result)
        return Exit.USAGE
    if not result.jobs:
        raise InvalidValue("FILE", file, "has no apps or jobs")
    if output is None:
        texts = (_as_toml(*each, listed=len(result.jobs) > 1) for each in result.jobs)
        # TOML is UTF-8 in every locale.
        click.echo("\n".join(texts).encode(), nl=False)
    else:
        _write_files(result, Path(output), force)
        files = counted(len(result.jobs), "job file")
        display.echo(f"wrote {files}; to apply: mesos-py job apply {quote(output)}")
    return Exit.OK


def _show_warnings(result: Conversion, drop: Sequence[str]) -> None:
    subjects: dict[str, list[str]] = {}
    for name, report in result.reports:
        for warning in dict.fromkeys(report.warnings):
            subjects.setdefault(warning, []).append(name)
    for warning, names in subjects.items():
        more = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
        display.say(f"warning: {', '.join(names[:_MAX_NAMES])}{more}: {warning}")
    for field in drop:
        if not any(field in report.dropped for _, report in result.reports):
            display.say(
                f"warning: --drop {shown(field)}: overrides no refusal, so it has no effect"
            )


def _show_refusals(result: Conversion) -> None:
    lines = [f"{name}: {each}" for name, report in result.reports for each in report.refusals]
    for line in lines:
        display.say(f"refused: {line}")
    display.say(f"nothing was converted because of {counted(len(lines), 'refusal')}")
    fields = {without_indices(each) for _, report in result.reports for each in report.droppable}
    if options := " ".join(f"--drop {quote(each)}" for each in sorted(fields)):
        display.say(f"edit the input, or leave out what was refused with {options}")


def _as_toml(job: Json, report: Report, *, listed: bool = False) -> str:
    comments = "".join(f"# warning: {printable(each)}\n" for each in report.warnings)
    return comments + toml_output.as_toml(job, listed=listed)


def _write_files(result: Conversion, directory: Path, force: bool) -> None:
    # Job names cannot contain "+", so replacing "/" with it cannot cause a collision.
    files = {
        directory / f"{job['name'].replace('/', '+')}.toml": _as_toml(job, report)
        for job, report in result.jobs
    }
    existing = set(filter(os.path.lexists, files))
    if existing and not force:
        reason = f"exists ({len(existing)} of {len(files)} files do); use --force to overwrite"
        raise InvalidValue("--output-dir", str(min(existing)), reason)
    written: set[Path] = set()
    for path, text in files.items():
        try:
            # Keep the file private, because environment variables often hold passwords.
            write_atomically(path, text.encode(), mode=0o600)
        except OSError as error:
            for each in written - existing:
                each.unlink()
            reason = f"cannot be written: {error.strerror}"
            raise InvalidValue("--output-dir", str(path), reason) from None
        written.add(path)
