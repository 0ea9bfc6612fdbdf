"""The progress bar of a `map`."""

from __future__ import annotations

import threading
from concurrent.futures import Future
from typing import Any

from rich import progress
from rich.console import Console


class MapProgress:
    """A progress bar on stderr that counts the items of a `map` as their calls finish."""

    def __init__(self, label: str) -> None:
        console = Console(stderr=True)
        self._display = progress.Progress(
            progress.TextColumn("{task.description}", markup=False),
            progress.BarColumn(),
            progress.MofNCompleteColumn(),
            progress.TimeElapsedColumn(),
            progress.TimeRemainingColumn(),
            console=console,
            # Redirect stdout so that printed text appears above the bar. Skip this if stdout is a
            # file or pipe, which would lose the text.
            redirect_stdout=Console().is_terminal,
        )
        self._label = label
        self._task = self._display.add_task(label, total=None)
        self._lock = threading.RLock()
        self._total = self._ended = self._failed = 0
        self._complete = False
        self._display.start()

    def add(self, future: Future[Any], items: int) -> None:
        self._total += items
        future.add_done_callback(lambda _: self._count(future, items))

    def all_added(self) -> None:
        """Show the total, and close the bar once that many items have ended."""
        with self._lock:
            self._complete = True
            self._display.update(self._task, total=self._total)
            if self._ended == self._total:
                self._display.stop()

    def _count(self, future: Future[Any], items: int) -> None:
        with self._lock:
            self._ended += items
            if not future.cancelled():
                self._failed += items * (future.exception() is not None)
                failed = f" ({self._failed} failed)" if self._failed else ""
                self._display.update(self._task, advance=items, description=self._label + failed)
            if self._complete and self._ended == self._total:
                self._display.stop()
