"""The `--upload` option and its progress display."""

from __future__ import annotations

import contextlib
import sys
import time
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, Final

import click

from mesos_py.base.human_units import format_duration, format_size
from mesos_py.errors import InvalidValue

if TYPE_CHECKING:
    from mesos_py.uploads.client import Progress


# Interval between progress lines if stderr is not a terminal.
_LINE_S: Final = 5.0


def upload_options[F: Callable[..., Any]](command: F) -> F:
    """Add `--upload` and `--upload-exclude` to a command.

    The command receives the values in its `uploads` and `upload_exclude` parameters.
    """
    exclude = click.option(
        "--upload-exclude",
        multiple=True,
        metavar="PATTERN",
        help="Leave matching names, such as .git or '*.log', out of uploaded folders. Repeatable.",
    )
    upload = click.option(
        "--upload",
        "uploads",
        multiple=True,
        type=click.Path(readable=False),
        metavar="PATH",
        help="Copy a local file or folder into each sandbox; '.' copies the current folder's "
        "contents. At most 1 GB in total on a default master. Repeatable.",
    )
    return upload(exclude(command))


@contextlib.contextmanager
def uploaded(
    paths: Sequence[str],
    exclude: Sequence[str],
    master: str | None,
    *,
    user: str | None,
    program: str,
    quiet: bool = False,
    durable: bool = False,
    project: Path | None = None,
    outputs: Sequence[str] = (),
    mounted: Sequence[str] = (),
    secrets: Sequence[str] = (),
) -> Iterator[list[str]]:
    """Upload `paths` and a project, and yield a list with the upload's URI, if there are files.

    The URI is valid inside the `with` block. Raises MesosPyError.
    """
    if not paths and project is None:
        if exclude:
            raise InvalidValue("--upload-exclude", exclude[0], "requires --upload")
        yield []
        return
    from mesos_py.uploads import Upload, packing

    def say(text: str) -> None:
        click.echo(f"{program}: {text}", err=True)

    began_s = time.monotonic()
    try:
        upload = Upload(
            paths,
            master,
            user=user,
            exclude=exclude,
            warn=say,
            durable=durable,
            project=project,
            outputs=outputs,
            mounted=mounted,
            secrets=secrets,
        )
        with contextlib.nullcontext() if quiet else progress_display(say) as progress:
            upload.open(progress)
    except InvalidValue as error:
        if not error.field.startswith((packing.FIELD, "project")):
            raise
        field = "project" if error.field == packing.FIELD and not paths else error.field
        raise InvalidValue(f"--{field.replace('_', '-')}", error.value, error.reason) from None
    with upload:
        if not quiet:
            took = format_duration(time.monotonic() - began_s)
            where = f" to {upload.copies} masters"
            say(
                f"uploaded {format_size(upload.size)} in {took}{where if upload.copies > 1 else ''}"
            )
        yield [upload.uri]


@contextlib.contextmanager
def progress_display(say: Callable[[str], None]) -> Iterator[Progress]:
    """Yield a callback that shows a progress bar, or occasional lines without a terminal."""
    said_s = time.monotonic()

    def line(step: str, done: int, total: int) -> None:
        nonlocal said_s
        if time.monotonic() - said_s >= _LINE_S:
            said_s = time.monotonic()
            say(f"{step} the upload: {format_size(done)} of {format_size(total)}")

    if not sys.stderr.isatty():
        yield line
        return
    from rich import console, progress

    size = progress.DownloadColumn(binary_units=True)
    columns = "{task.description}", progress.BarColumn(), size, progress.TransferSpeedColumn()
    with progress.Progress(*columns, console=console.Console(stderr=True), transient=True) as bar:
        task = bar.add_task("listing files", total=None)
        yield lambda step, done, total: bar.update(
            task, description=step, completed=done, total=total
        )
