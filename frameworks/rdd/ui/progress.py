"""Progress of stages on a terminal."""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Sequence
from typing import Final

from rich.console import Console
from rich.progress import BarColumn, Progress, TaskID, TextColumn, TimeElapsedColumn

from frameworks.rdd.core.views import StageView
from mesos_py.errors import MesosPyError
from mesos_py.telemetry import logs

log = logs.get("rdd.bars")

PERIOD_S: Final = 0.2
# Shorter stages need no bar.
INITIAL_DELAY_S: Final = 0.5


class ProgressBars:
    """Shows a transient progress bar for each active stage, on stderr unless `console` is given."""

    def __init__(self, console: Console | None = None) -> None:
        self._console = console or Console(stderr=True)
        self._stopping = threading.Event()
        self._thread: threading.Thread | None = None
        self._progress: Progress | None = None
        self._lines: dict[int, TaskID] = {}
        # Guards the display state. The count of ended jobs identifies stale snapshots.
        self._lock = threading.Lock()
        self._ended = 0

    def start(self, stages: Callable[[], Sequence[StageView]]) -> None:
        """Poll `stages` on a thread until `stop` is called or it raises MesosPyError."""

        def run() -> None:
            pause_s = INITIAL_DELAY_S
            try:
                while not self._stopping.wait(pause_s):
                    ended = self._ended
                    found = stages()
                    with self._lock:
                        if ended == self._ended:
                            self.show(found)
                    pause_s = PERIOD_S if self._lines else INITIAL_DELAY_S
            except MesosPyError:
                pass
            except Exception:
                # A closed terminal must not fail the job.
                log.warning("cannot show progress", exc_info=True)
            finally:
                with self._lock:
                    self.show(())

        self._thread = threading.Thread(target=run, name="rdd progress", daemon=True)
        self._thread.start()

    def stop(self) -> None:
        """Remove the bars and stop the thread. Idempotent."""
        self._stopping.set()
        if self._thread is not None:
            self._thread.join()

    def job_ended(self) -> None:
        """Clear the bars before a job's caller resumes printing. The next poll redraws other
        jobs.
        """
        with self._lock:
            self._ended += 1
            self.show(())

    def show(self, stages: Sequence[StageView]) -> None:
        """Update the display to show exactly `stages`."""
        progress = self._progress
        if progress is None:
            if not stages:
                return
            progress = self._progress = self._begin()
        for gone in self._lines.keys() - {stage.id for stage in stages}:
            progress.remove_task(self._lines.pop(gone))
        for stage in stages:
            if stage.id not in self._lines:
                line = progress.add_task(_title(stage), total=stage.total, running=0, failed="")
                self._lines[stage.id] = line
            progress.update(
                self._lines[stage.id],
                completed=stage.done,
                total=stage.total,
                running=stage.running,
                failed=f"{stage.failed} failed" if stage.failed else "",
            )
        progress.refresh()
        if not stages:
            progress.stop()
            self._progress = None

    def _begin(self) -> Progress:
        progress = Progress(
            TextColumn("{task.description}", markup=False),
            BarColumn(bar_width=30),
            TextColumn("{task.completed}/{task.total} (+{task.fields[running]})"),
            TextColumn("{task.fields[failed]}", style="red"),
            TimeElapsedColumn(),
            console=self._console,
            transient=True,
            auto_refresh=False,
            # Print the program's terminal output above the bars.
            redirect_stdout=sys.stdout is not None and sys.stdout.isatty(),
            redirect_stderr=sys.stderr is not None and sys.stderr.isatty(),
        )
        progress.start()
        return progress


def _title(stage: StageView) -> str:
    name = f" {stage.name}" if stage.name else ""
    return f"stage {stage.id}{name}"
