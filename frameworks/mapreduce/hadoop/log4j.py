"""Job progress in the log4j format of `hadoop jar`, which tools such as mrjob parse."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from typing import Final

from frameworks.mapreduce.client import report
from frameworks.mapreduce.client.watch import Display
from frameworks.mapreduce.core.views import AttemptView, JobView, TaskView
from frameworks.mapreduce.hadoop.tasklogs import TaskLogs
from frameworks.mapreduce.model.work import Counters

_GROUPS: Final = {
    "org.apache.hadoop.mapreduce.TaskCounter": "Map-Reduce Framework",
    "org.apache.hadoop.mapreduce.JobCounter": "Job Counters ",
    "org.apache.hadoop.mapreduce.FileSystemCounter": "File System Counters",
}
# Matches text anywhere in a line that log parsers would read as the start of a record.
_RECORD: Final = re.compile(r"(?<=\s)(?=[A-Z]+(?:\s+\[.*?\])?\s+\S+(?:\s+\(.*?\))?(?: - |: ))")
_ZERO_WIDTH_SPACE: Final = "\u200b"
_CONSTANT: Final = re.compile(r"[A-Z][A-Z0-9_]*")


def application_id(job_id: str) -> str:
    """Return the YARN application id for a job id."""
    return f"application_{job_id.removeprefix('job_')}"


class Log(Display):
    """A display that logs lines like `26/11/28 14:15:00 INFO mapreduce.Job: Running job: ...`.

    `output` is the output path to print. `logs`, if given, stores the logs of failed attempts.
    """

    def __init__(self, write: Callable[[str], None], output: str, logs: TaskLogs | None) -> None:
        self._write = write
        self._output = output
        self._logs = logs
        self._last_progress = (-1, -1)
        self._splits = False
        self._failed: set[str] = set()

    def line(self, level: str, logger: str, message: str) -> None:
        """Write one log record, whose message may span several lines."""
        now = time.strftime("%y/%m/%d %H:%M:%S")
        first, *more = message.split("\n")
        text = "\n".join([f"{now} {level} {logger}: {first}", *map(escape_continuation, more)])
        self._write(f"{text}\n")

    def begin(self, job_id: str) -> None:
        application = application_id(job_id)
        self.line("INFO", "impl.YarnClientImpl", f"Submitted application {application}")
        self.line("INFO", "mapreduce.Job", f"Running job: {job_id}")

    def update(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        if not self._splits and view.maps.total:
            self._splits = True
            self.line("INFO", "mapreduce.JobSubmitter", f"number of splits:{view.maps.total}")
        self._log_failures(view, tasks)
        progress = (report.percent(view.maps.progress), report.percent(view.reduces.progress))
        if progress != self._last_progress:
            self._last_progress = progress
            self.line("INFO", "mapreduce.Job", f" map {progress[0]}% reduce {progress[1]}%")

    def note(self, text: str) -> None:
        self.line("WARN", "mapreduce.Job", text)

    def end(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        self._log_failures(view, tasks)
        if view.state == "succeeded":
            self.line("INFO", "mapreduce.Job", f"Job {view.job_id} completed successfully")
        else:
            self._log_end(view, tasks)
        self._log_counters(view.counters)
        if view.state == "succeeded":
            self.line("INFO", "streaming.StreamJob", f"Output directory: {self._output}")
        else:
            self.failed("Job not successful!")

    def failed(self, why: str) -> None:
        """Log an error followed by Hadoop Streaming's final failure line."""
        self.line("ERROR", "streaming.StreamJob", why)
        self._write("Streaming Command Failed!\n")

    def _log_end(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        state = "KILLED" if view.state == "killed" else "FAILED"
        why = "\n".join(report.failure_lines(view, tasks)) if view.failure else view.why
        text = f"Job {view.job_id} failed with state {state} due to: {why}"
        self.line("INFO", "mapreduce.Job", text)

    def _log_failures(self, view: JobView, tasks: Sequence[TaskView]) -> None:
        for task, attempt in report.failed_attempts(tasks):
            if attempt.attempt not in self._failed:
                self._failed.add(attempt.attempt)
                self._log_failure(task, attempt)
                if self._logs is not None:
                    self._logs.write(application_id(view.job_id), task, attempt)

    def _log_failure(self, task: TaskView, attempt: AttemptView) -> None:
        failure = attempt.failure
        if failure is None:
            return
        lines = [f"Task Id : {attempt.attempt}, Status : FAILED", f"Error: {failure.message}"]
        if failure.details.strip():
            lines += failure.details.rstrip().splitlines()
        where = failure.where or task.where
        lines += [
            f"{word}: {text}" for word, text in (("input", where), ("log", failure.log)) if text
        ]
        self.line("INFO", "mapreduce.Job", "\n".join(lines))

    def _log_counters(self, counters: Counters) -> None:
        shown = display_names(counters)
        if shown:
            lines = [f"Counters: {report.counter_total(shown)}", *report.counter_lines(shown, "\t")]
            self.line("INFO", "mapreduce.Job", "\n".join(lines))


def escape_continuation(line: str) -> str:
    """Insert zero-width spaces so that a continuation line is not parsed as a new record."""
    return _RECORD.sub(_ZERO_WIDTH_SPACE, line)


def display_names(counters: Counters) -> Counters:
    """Convert counter names to Hadoop's display names, such as "Map input records"."""
    found: dict[str, dict[str, int]] = {}
    for group, counts in counters.items():
        ours = group in _GROUPS
        shown = found.setdefault(_GROUPS.get(group, group), {})
        for name, count in counts.items():
            words = ours and _CONSTANT.fullmatch(name)
            shown[name.replace("_", " ").capitalize() if words else name] = count
    return found
