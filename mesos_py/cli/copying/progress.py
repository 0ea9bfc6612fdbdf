"""The progress bar of `mesos-py cp`."""

from __future__ import annotations

from collections.abc import Generator, Iterator

from rich import console, progress

from mesos_py.model.sandbox_archive import Kind, Record


def with_progress(records: Iterator[Record]) -> Generator[Record]:
    """Yield the archive's records while showing a progress bar on stderr.

    The total size is known only when a single file is copied.
    """
    size = progress.DownloadColumn(binary_units=True)
    columns = "{task.description}", progress.BarColumn(), size, progress.TransferSpeedColumn()
    with progress.Progress(
        *columns, console=console.Console(stderr=True), transient=True, redirect_stdout=False
    ) as bar:
        task, files = bar.add_task("copying", total=None), 0
        for position, record in enumerate(records):
            if record.kind is Kind.DATA:
                bar.advance(task, len(record.data))
            elif record.kind is Kind.FILE and position == 0:
                bar.update(task, total=record.size)
            elif record.kind is Kind.FILE:
                files += 1
                bar.update(task, description=f"copying file {files:,}")
            yield record
