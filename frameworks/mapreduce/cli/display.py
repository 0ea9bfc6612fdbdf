"""Job progress on stderr: progress bars on a terminal, plain lines otherwise."""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, Final

import click

from frameworks.mapreduce.client import report
from frameworks.mapreduce.client.watch import Display
from frameworks.mapreduce.core.views import JobView, PhaseView, TaskView
from mesos_py.base.human_units import format_duration

if TYPE_CHECKING:
    from rich.progress import TaskID

_LINE_EVERY_S: Final = 5.0
_TROUBLE_EVERY_S: Final = 60.0
_PREFIX: Final = "mapreduce: "


def choose_display(*, quiet: bool, now_s: Callable[[], float]) -> Display:
    """Return the display to use, based on `quiet` and whether stderr is a terminal."""
    if quiet:
        return QuietDisplay()
    return BarDisplay(now_s) if sys.stderr.isatty() else LineDisplay(now_s)


class QuietDisplay(Display):
    """A display that prints only warnings and failures."""

    def begin(self, job_id: str) -> None:
        """Print nothing when the job starts."""

    def update(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        """Ignore progress updates."""

    def note(self, text: str) -> None:
        click.echo(f"{_PREFIX}{text}", err=True)

    def end(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        if view.state == "failed":
            _show(report.failure_lines(view, tasks))
        elif view.state == "killed":
            _show([f"{view.job_id} was killed: {view.why}"])


class LineDisplay(QuietDisplay):
    """A display that prints a rate-limited line when progress changes."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        self._now_s = now_s
        self._last = ""
        self._last_at = 0.0
        self._waiting_for = ""
        self._failed: set[str] = set()
        self._trouble = _OutputErrorReporter(self.note, now_s)

    def begin(self, job_id: str) -> None:
        self.note(f"submitted {job_id}")

    def update(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        for text in new_failures(tasks, self._failed):
            self.note(text)
        self._trouble.update(view)
        # Waiting for busy resources is normal and not worth a line.
        if view.waiting_for not in ("", "room", self._waiting_for):
            self.note(f"waiting: {view.waiting_for}")
        self._waiting_for = view.waiting_for
        label = format_progress(view)
        if label != self._last and self._now_s() - self._last_at >= _LINE_EVERY_S:
            self._last, self._last_at = label, self._now_s()
            self.note(label)

    def end(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        for text in new_failures(tasks, self._failed):
            self.note(text)
        super().end(view, tasks)
        _show(end_lines(view))


class _OutputErrorReporter:
    """A reporter that prints each output error once and repeats it while it persists."""

    def __init__(self, note: Callable[[str], None], now_s: Callable[[], float]) -> None:
        self._note = note
        self._now_s = now_s
        self._last = ("", "")
        self._last_at = 0.0

    def update(self, view: JobView) -> None:
        trouble = view.trouble
        if trouble is None:
            return
        now_s = self._now_s()
        current = (trouble.what, trouble.why)
        if current != self._last or now_s - self._last_at >= _TROUBLE_EVERY_S:
            self._last, self._last_at = current, now_s
            self._note(f"output {view.output}: {report.format_trouble(trouble, now_s)}")


class BarDisplay(QuietDisplay):
    """A display with progress bars for maps and reduces, and messages above them."""

    def __init__(self, now_s: Callable[[], float]) -> None:
        from rich.console import Console
        from rich.progress import BarColumn, Progress, TextColumn, TimeElapsedColumn

        self._progress = Progress(
            TextColumn("{task.description:<6}"),
            BarColumn(bar_width=30),
            TextColumn("{task.percentage:>3.0f}%"),
            TextColumn("{task.fields[words]}", markup=False),
            TimeElapsedColumn(),
            console=Console(stderr=True),
            transient=True,
        )
        self._now_s = now_s
        self._rates: dict[str, Rate] = {}
        self._bars: dict[str, TaskID] = {}
        self._failed: set[str] = set()
        self._trouble = _OutputErrorReporter(self.note, now_s)

    def begin(self, job_id: str) -> None:
        self._progress.start()

    def update(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        for text in new_failures(tasks, self._failed):
            self.note(text)
        self._trouble.update(view)
        for name, phase in (("map", view.maps), ("reduce", view.reduces)):
            if phase.total:
                rate = self._rates.setdefault(name, Rate(_RECORDS[name]))
                label = format_bar_label(view, phase, rate.format(view, self._now_s()))
                self._bar(name).update(completed=phase.progress * 100, words=label)

    def _bar(self, name: str) -> _Bar:
        if name not in self._bars:
            self._bars[name] = self._progress.add_task(name, total=100, words="")
        return _Bar(self._progress, self._bars[name])

    def note(self, text: str) -> None:
        self._progress.console.print(f"{_PREFIX}{text}", markup=False, highlight=False)

    def end(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        self._progress.stop()
        super().end(view, tasks)
        _show(end_lines(view))


class _Bar:
    def __init__(self, progress: Any, task: TaskID) -> None:
        self._progress = progress
        self._task = task

    def update(self, **what: Any) -> None:
        self._progress.update(self._task, **what)


def new_failures(tasks: Sequence[TaskView], seen: set[str]) -> list[str]:
    """Return a line for each failed attempt not yet in `seen`, and add it to `seen`."""
    lines = []
    for _, attempt in report.failed_attempts(tasks):
        if attempt.attempt not in seen and attempt.failure is not None:
            seen.add(attempt.attempt)
            place = f" on {attempt.hostname}" if attempt.hostname else ""
            lines.append(f"{attempt.attempt}{place} failed: {attempt.failure.message}")
    return lines


def format_progress(view: JobView) -> str:
    """Format map and reduce progress on one line."""
    parts = []
    for name, phase in (("map", view.maps), ("reduce", view.reduces)):
        if phase.total:
            done = f"{report.percent(phase.progress)}% ({report.format_phase(phase)})"
            parts.append(f"{name} {done}")
    return "; ".join(parts) or "planning"


class Rate:
    """The average rate of a record counter since it was last zero."""

    def __init__(self, counter: str) -> None:
        self._counter = counter
        self._begun_s = 0.0

    def format(self, view: JobView, now_s: float) -> str:
        """Return the rate, such as "1,200 records/s", or "" if it is not known yet."""
        count = view.counters.get(_TASKS, {}).get(self._counter, 0)
        if not count:
            self._begun_s = now_s
            return ""
        seconds = now_s - self._begun_s
        return f"{count / seconds:,.0f} records/s" if seconds >= 0.5 else ""


def format_bar_label(view: JobView, phase: PhaseView, rate: str = "") -> str:
    """Format the task counts, rate and remaining time shown next to a progress bar."""
    parts = [report.format_phase(phase)]
    if rate and phase.running:
        parts.append(rate)
    if phase.eta_s is not None and phase.done < phase.total:
        parts.append(f"{format_duration(phase.eta_s)} left")
    if view.waiting_for and not phase.running and phase.done < phase.total:
        parts.append(view.waiting_for)
    return ", ".join(parts)


def end_lines(view: JobView) -> list[str]:
    """Format the outcome and counters of a finished job."""
    took = max(0.0, view.ended_s - view.submitted_s)
    lines = [f"{_PREFIX}{view.job_id} {_OUTCOMES[view.state]} after {format_duration(took)}"]
    rate = _rate(view, took)
    if rate:
        lines[0] += f" ({rate})"
    if view.state == "succeeded":
        lines[0] += f": {view.output}"
    counters = report.counter_lines(view.counters)
    return [*lines, *(["Counters:", *counters] if counters else [])]


_OUTCOMES: Final = {"succeeded": "succeeded", "failed": "failed", "killed": "was killed"}
_RECORDS: Final = {"map": "MAP_INPUT_RECORDS", "reduce": "REDUCE_INPUT_RECORDS"}
_TASKS: Final = "org.apache.hadoop.mapreduce.TaskCounter"


def _rate(view: JobView, seconds: float) -> str:
    records = view.counters.get(_TASKS, {}).get("MAP_INPUT_RECORDS", 0)
    return f"{records / seconds:,.0f} records/s" if records and seconds >= 0.1 else ""


def _show(lines: Sequence[str]) -> None:
    for line in lines:
        click.echo(line, err=True)
