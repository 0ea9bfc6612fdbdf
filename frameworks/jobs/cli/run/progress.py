"""The terminal progress bar for runs with several instances."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mesos_py.output.lines import last_frames

if TYPE_CHECKING:
    from frameworks.jobs.cli.run.tracker import Tracker


class Bar:
    """A progress bar on stderr. `show` prints task output above it."""

    def __init__(self, tasks: Tracker) -> None:
        from rich.console import Console
        from rich.progress import (
            BarColumn,
            MofNCompleteColumn,
            Progress,
            TextColumn,
            TimeElapsedColumn,
        )

        self._tasks = tasks
        self._progress = Progress(
            BarColumn(bar_width=30),
            MofNCompleteColumn(),
            TextColumn("{task.description}", markup=False),
            TimeElapsedColumn(),
            console=Console(stderr=True),
            transient=True,
        )
        self._task = self._progress.add_task("", total=tasks.instances)
        self.update()

    def start(self) -> None:
        self._progress.start()

    def stop(self) -> None:
        self._progress.stop()

    def update(self) -> None:
        parts = [f"{count} {state}" for state, count in self._tasks.counts().items() if count]
        ended = self._tasks.instances - self._tasks.unfinished
        self._progress.update(self._task, completed=ended, description=", ".join(parts))

    def show(self, data: bytes) -> None:
        text = last_frames(data).decode(errors="replace")
        self._progress.console.out(text, end="", highlight=False)
